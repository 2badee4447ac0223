//! ReplicaSet (v1 of apps).

use crate::cells;
use crate::check::{JsonField, validate_immutable};
use crate::core::pod_warnings;
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, containers, field, images, wide};
use crate::workload;
use serde_json::Value;
use trireme_machinery::field::ErrorList;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("apps", "v1", "ReplicaSet", "replicasets")
        .short_names(&["rs"])
        .category("all")
        .tracks_generation()
        .scale()
        .status(Strategy::with_validation(workload::validate_replicas_status))
        .hooks(ReplicaSet)
}

#[derive(Debug)]
struct ReplicaSet;

impl Hooks for ReplicaSet {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec!["status.replicas"]
    }

    fn warnings(&self, set: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let name = pod_warnings::for_name(set, old, "Pod names and hostnames");
        name.into_iter().chain(pod_warnings::for_workload(set, old, &["spec", "template"])).collect()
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
    column("Desired", "integer", field("apps.v1.ReplicaSetSpec", "replicas"), |o, _| cells::number(o, "spec.replicas")),
    column("Current", "integer", field("apps.v1.ReplicaSetStatus", "replicas"), |o, _| {
        cells::number(o, "status.replicas")
    }),
    column("Ready", "integer", field("apps.v1.ReplicaSetStatus", "readyReplicas"), |o, _| {
        cells::number(o, "status.readyReplicas")
    }),
    AGE,
    containers(|o, _| cells::container_names(o, "spec.template.spec.containers")),
    images(|o, _| cells::images(o, "spec.template.spec.containers")),
    wide("Selector", "string", field("apps.v1.ReplicaSetSpec", "selector"), |o, _| cells::selector(o, "spec.selector")),
];

fn validate(set: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(set, "spec");
    spec.validate_nonnegative("replicas", errors);
    spec.validate_nonnegative("minReadySeconds", errors);
    workload::validate_selector(&spec, "deployment", errors);
    workload::validate_template_labels(&spec, false, Some("invalid label selector"), errors);
    workload::validate_template(&spec, errors);
    workload::validate_restart_policy_always(&spec.get("template"), "ReplicaSet", errors);
}
