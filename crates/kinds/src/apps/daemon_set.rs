//! DaemonSet (v1 of apps).

use crate::cells;
use crate::check::{JsonField, validate_immutable};
use crate::core::pod_warnings;
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, containers, field, images, wide};
use crate::workload;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};

use trireme_machinery::meta;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("apps", "v1", "DaemonSet", "daemonsets")
        .short_names(&["ds"])
        .category("all")
        .tracks_generation()
        .status(Strategy::with_validation(validate_status))
        .hooks(DaemonSet)
}

#[derive(Debug)]
struct DaemonSet;

impl Hooks for DaemonSet {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn default(&self, set: &mut Value) {
        // Upstream stores the template generation in an internal field, so every DaemonSet has this annotation.
        if meta::annotation(set, TEMPLATE_GENERATION).is_none_or(|number| number.parse::<i64>().is_err()) {
            meta::set_annotation(set, TEMPLATE_GENERATION, "0");
        }
    }

    fn prepare_create(&self, set: &mut Value, _: &Context<'_>) {
        let requested =
            meta::annotation(set, TEMPLATE_GENERATION).and_then(|g| g.parse::<i64>().ok()).unwrap_or_default();
        meta::set_annotation(set, TEMPLATE_GENERATION, &requested.max(1).to_string());
    }

    fn prepare_update(&self, new: &mut Value, old: &Value, _: &Context<'_>) {
        let previous =
            meta::annotation(old, TEMPLATE_GENERATION).and_then(|g| g.parse::<i64>().ok()).unwrap_or_default();
        let changed = new["spec"]["template"] != old["spec"]["template"];
        meta::set_annotation(new, TEMPLATE_GENERATION, &(previous + i64::from(changed)).to_string());
    }

    fn warnings(&self, set: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        match old {
            Some(old) if old["spec"]["template"] == set["spec"]["template"] => Vec::new(),
            _ => pod_warnings::for_template(set, &["spec", "template"]),
        }
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let mut errors = self.validate(new, ctx);
        let (new, old) = (JsonField::field(new, "spec"), JsonField::field(old, "spec"));
        validate_immutable(&new, &old, "selector", &mut errors);
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Desired", "integer", field("apps.v1.DaemonSetStatus", "desiredNumberScheduled"), |o, _| {
        cells::number(o, "status.desiredNumberScheduled")
    }),
    column("Current", "integer", field("apps.v1.DaemonSetStatus", "currentNumberScheduled"), |o, _| {
        cells::number(o, "status.currentNumberScheduled")
    }),
    column("Ready", "integer", field("apps.v1.DaemonSetStatus", "numberReady"), |o, _| {
        cells::number(o, "status.numberReady")
    }),
    column("Up-to-date", "integer", field("apps.v1.DaemonSetStatus", "updatedNumberScheduled"), |o, _| {
        cells::number(o, "status.updatedNumberScheduled")
    }),
    column("Available", "integer", field("apps.v1.DaemonSetStatus", "numberAvailable"), |o, _| {
        cells::number(o, "status.numberAvailable")
    }),
    column("Node Selector", "string", field("core.v1.PodSpec", "nodeSelector"), |o, _| {
        cells::labels(o, "spec.template.spec.nodeSelector")
    }),
    AGE,
    containers(|o, _| cells::container_names(o, "spec.template.spec.containers")),
    images(|o, _| cells::images(o, "spec.template.spec.containers")),
    wide("Selector", "string", field("apps.v1.DaemonSetSpec", "selector"), |o, _| cells::selector(o, "spec.selector")),
];

/// The annotation that counts a DaemonSet's template generations.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

fn validate(set: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(set, "spec");
    spec.validate_selector("selector", errors);
    workload::validate_template_labels(&spec, true, None, errors);
    if let Some(selector) = spec.get_opt("selector")
        && selector.is_empty("matchLabels")
        && selector.is_empty("matchExpressions")
    {
        errors.push(field::invalid(&selector.path, selector.value, "empty selector is invalid for daemonset"));
    }
    workload::validate_template(&spec, errors);
    workload::validate_restart_policy_always(&spec.get("template"), "DaemonSet", errors);
    spec.validate_nonnegative("minReadySeconds", errors);
    strategy(&spec.get("updateStrategy"), errors);
    spec.validate_nonnegative("revisionHistoryLimit", errors);
}

fn strategy(strategy: &JsonField<'_>, errors: &mut ErrorList) {
    match strategy.str("type") {
        "OnDelete" => {}
        "RollingUpdate" => {
            let rolling = strategy.get("rollingUpdate");
            let (unavailable, surge) = (rolling.get("maxUnavailable"), rolling.get("maxSurge"));
            for node in [&unavailable, &surge] {
                workload::validate_int_or_percent(node, errors);
                workload::validate_at_most_100_percent(node, errors);
            }
            match (workload::int_or_percent_value(&unavailable) != 0, workload::int_or_percent_value(&surge) != 0) {
                (true, true) => rolling.invalid("maxSurge", "may not be set when maxUnavailable is non-zero", errors),
                (false, false) => errors.push(field::required(&unavailable.path, "cannot be 0 when maxSurge is 0")),
                _ => {}
            }
        }
        _ => errors.push(field::not_supported(&strategy.path, strategy.value, ["RollingUpdate", "OnDelete"])),
    }
}

fn validate_status(new: &Value, old: &Value, errors: &mut ErrorList) {
    let status = JsonField::field(new, "status");
    for key in [
        "currentNumberScheduled",
        "numberMisscheduled",
        "desiredNumberScheduled",
        "numberReady",
        "observedGeneration",
        "updatedNumberScheduled",
        "numberAvailable",
        "numberUnavailable",
        "collisionCount",
    ] {
        status.validate_nonnegative(key, errors);
    }
    workload::validate_collision_count(new, old, errors);
}
