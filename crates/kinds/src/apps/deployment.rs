//! Deployment (v1 of apps).

use crate::check::{JsonField, validate_immutable};
use crate::core::pod_warnings;
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, containers, field, images, literal, wide};
use crate::workload;
use crate::{cells, json};
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("apps", "v1", "Deployment", "deployments")
        .short_names(&["deploy"])
        .category("all")
        .tracks_generation()
        .scale()
        .status(Strategy::with_validation(validate_status).resets(&["metadata", "labels"]))
        .hooks(Deployment)
}

#[derive(Debug)]
struct Deployment;

impl Hooks for Deployment {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn bumps_generation(&self, new: &Value, old: &Value) -> bool {
        // Annotations are copied to the ReplicaSets.
        new["spec"] != old["spec"] || new["metadata"]["annotations"] != old["metadata"]["annotations"]
    }

    fn warnings(&self, deployment: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let name = pod_warnings::for_name(deployment, old, "Pod names and hostnames");
        name.into_iter().chain(pod_warnings::for_workload(deployment, old, &["spec", "template"])).collect()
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
    column("Ready", "string", literal("Number of the pod with ready state"), |o, _| {
        format!("{}/{}", json::int(o, "status.readyReplicas"), json::int(o, "spec.replicas")).into()
    }),
    column("Up-to-date", "string", field("apps.v1.DeploymentStatus", "updatedReplicas"), |o, _| {
        cells::number(o, "status.updatedReplicas")
    }),
    column("Available", "string", field("apps.v1.DeploymentStatus", "availableReplicas"), |o, _| {
        cells::number(o, "status.availableReplicas")
    }),
    AGE,
    containers(|o, _| cells::container_names(o, "spec.template.spec.containers")),
    images(|o, _| cells::images(o, "spec.template.spec.containers")),
    wide("Selector", "string", field("apps.v1.DeploymentSpec", "selector"), |o, _| cells::selector(o, "spec.selector")),
];

fn validate(deployment: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(deployment, "spec");
    spec.validate_nonnegative("replicas", errors);
    workload::validate_selector(&spec, "deployment", errors);
    workload::validate_template_labels(&spec, false, Some("invalid label selector"), errors);
    workload::validate_template(&spec, errors);
    workload::validate_restart_policy_always(&spec.get("template"), "ReplicaSet", errors);
    validate_strategy(&spec.get("strategy"), errors);
    for key in ["minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds"] {
        spec.validate_nonnegative(key, errors);
    }
    if spec.opt_int("progressDeadlineSeconds").is_some_and(|deadline| deadline <= spec.int("minReadySeconds")) {
        spec.invalid("progressDeadlineSeconds", "must be greater than minReadySeconds", errors);
    }
}

fn validate_strategy(strategy: &JsonField<'_>, errors: &mut ErrorList) {
    match strategy.str("type") {
        "Recreate" => {
            strategy.forbidden("rollingUpdate", "may not be specified when strategy `type` is 'Recreate'", errors)
        }
        "RollingUpdate" => {
            let rolling = strategy.get("rollingUpdate");
            let (unavailable, surge) = (rolling.get("maxUnavailable"), rolling.get("maxSurge"));
            workload::validate_int_or_percent(&unavailable, errors);
            workload::validate_int_or_percent(&surge, errors);
            if workload::int_or_percent_value(&unavailable) == 0 && workload::int_or_percent_value(&surge) == 0 {
                rolling.invalid("maxUnavailable", "may not be 0 when `maxSurge` is 0", errors);
            }
            workload::validate_at_most_100_percent(&unavailable, errors);
        }
        _ => errors.push(field::not_supported(&strategy.path, strategy.value, ["Recreate", "RollingUpdate"])),
    }
}

fn validate_status(new: &Value, old: &Value, errors: &mut ErrorList) {
    let counts = ["updatedReplicas", "readyReplicas", "availableReplicas", "unavailableReplicas"];
    workload::validate_status_counts(new, &counts, "readyReplicas", errors);
    workload::validate_collision_count(new, old, errors);
}
