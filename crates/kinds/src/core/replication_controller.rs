//! ReplicationController (v1).

use crate::cells;
use crate::check::JsonField;
use crate::core::{pod_spec, pod_warnings};
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::rules::NameRule;
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, containers, field, images, wide};
use crate::workload;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "ReplicationController", "replicationcontrollers")
        .short_names(&["rc"])
        .category("all")
        .storage_prefix("controllers")
        .name_rule(NameRule::DeclaredSubdomain)
        .tracks_generation()
        .scale()
        .status(Strategy::with_validation(workload::validate_replicas_status))
        .orphans_by_default()
        .hooks(ReplicationController)
}

#[derive(Debug)]
struct ReplicationController;

impl Hooks for ReplicationController {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec!["status.replicas"]
    }

    fn warnings(&self, controller: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let name = pod_warnings::for_name(controller, old, "Pod names and hostnames");
        name.into_iter().chain(pod_warnings::for_workload(controller, old, &["spec", "template"])).collect()
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Desired", "integer", field("core.v1.ReplicationControllerSpec", "replicas"), |o, _| {
        cells::number(o, "spec.replicas")
    }),
    column("Current", "integer", field("core.v1.ReplicationControllerStatus", "replicas"), |o, _| {
        cells::number(o, "status.replicas")
    }),
    column("Ready", "integer", field("core.v1.ReplicationControllerStatus", "readyReplicas"), |o, _| {
        cells::number(o, "status.readyReplicas")
    }),
    AGE,
    containers(|o, _| cells::container_names(o, "spec.template.spec.containers")),
    images(|o, _| cells::images(o, "spec.template.spec.containers")),
    wide("Selector", "string", field("core.v1.ReplicationControllerSpec", "selector"), |o, _| {
        cells::labels(o, "spec.selector")
    }),
];

fn validate(controller: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(controller, "spec");
    spec.validate_nonnegative("minReadySeconds", errors);
    spec.required("selector", errors);
    spec.validate_nonnegative("replicas", errors);
    let Some(template) = spec.get_opt("template") else {
        errors.push(field::required(&spec.path.child("template"), ""));
        return;
    };
    let labels = template.get("metadata").get("labels");
    let matches_selector = spec.entries("selector").iter().all(|(key, value)| labels.get(key).value == value.value);
    if !spec.is_empty("selector") && !matches_selector {
        errors.push(field::invalid(&labels.path, labels.value, "`selector` does not match template `labels`"));
    }
    errors.extend(pod_spec::validate_template(&template));
    workload::validate_restart_policy_always(&template, "ReplicationController", errors);
}
