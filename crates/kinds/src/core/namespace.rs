//! Namespace (v1).

use crate::check::JsonField;
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::metadata;
use crate::rules::NameRule;
use crate::strategy::{Strategy, reset};
use crate::table::{AGE, NAME, TableColumn, column, literal};
use crate::{cells, json};
use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;
use trireme_machinery::{meta, names};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "Namespace", "namespaces")
        .has_terminating_phase()
        .cluster_scoped()
        .short_names(&["ns"])
        .only_verbs(&["create", "delete", "get", "list", "patch", "update", "watch"])
        .update_subresource("finalize", &["update"], Strategy::with_validation(validate_finalize).resets(&["status"]))
        .status(Strategy::with_validation(validate_status))
        .name_rule(NameRule::Label)
        .hooks(Namespace)
}

#[derive(Debug)]
struct Namespace;

impl Hooks for Namespace {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec!["status.phase"]
    }

    fn prepare_create(&self, namespace: &mut Value, _: &Context<'_>) {
        // A generated name was not known when the defaults were set.
        let name = meta::name(namespace).to_owned();
        if !meta::generate_name(namespace).is_empty() && names::is_dns1123_label(&name).is_empty() {
            meta::set_label(namespace, "kubernetes.io/metadata.name", &name);
        }
        namespace["status"] = json!({"phase": "Active"});
        let mut finalizers = json::list(namespace, "spec.finalizers").to_vec();
        if !finalizers.iter().any(|f| f == "kubernetes") {
            finalizers.push("kubernetes".into());
        }
        namespace["spec"]["finalizers"] = finalizers.into();
    }

    fn prepare_update(&self, new: &mut Value, old: &Value, _: &Context<'_>) {
        reset(new, old, &["spec", "finalizers"]);
    }

    fn prepare_termination(&self, new: &mut Value, _: &Value, _: Timestamp) {
        new["status"]["phase"] = json!("Terminating");
    }

    fn is_held(&self, namespace: &Value) -> bool {
        !json::list(namespace, "spec.finalizers").is_empty()
    }

    fn validate(&self, namespace: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        let path = Path::new("spec").child("finalizers");
        for finalizer in JsonField::field(namespace, "spec").list("finalizers") {
            errors.extend(metadata::validate_finalizer_name(finalizer.text(), &path));
        }
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Status", "string", literal("The status of the namespace"), |o, _| cells::text(o, "status.phase")),
    AGE,
];

fn validate_finalize(new: &Value, _: &Value, errors: &mut ErrorList) {
    for finalizer in JsonField::field(new, "spec").list("finalizers") {
        errors.extend(metadata::validate_finalizer_name(finalizer.text(), &finalizer.path));
    }
}

/// The phase must reflect exactly whether the namespace is being deleted.
fn validate_status(new: &Value, _: &Value, errors: &mut ErrorList) {
    let (expected, state) = if meta::is_deleting(new) { ("Terminating", "not empty") } else { ("Active", "empty") };
    let phase = json::str(new, "status.phase");
    if phase != expected {
        let detail = format!("may only be '{expected}' if `deletionTimestamp` is {state}");
        errors.push(field::invalid(&Path::new("status").child("Phase"), phase, detail));
    }
}
