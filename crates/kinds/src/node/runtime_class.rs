//! RuntimeClass (v1 of node.k8s.io).

use std::collections::HashSet;

use crate::cells;
use crate::check::JsonField;
use crate::core::pod_spec;
use crate::core::pod_warnings;
use crate::declarative::validate_immutable;
use crate::definition::Definition;
use crate::metadata;
use crate::table::{AGE, NAME, TableColumn, column, literal};
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("node.k8s.io", "v1", "RuntimeClass", "runtimeclasses")
        .cluster_scoped()
        .requires_resource_version()
        .create_on_update()
        .table(TABLE)
        .validator(validate)
        .update_validator(validate_update)
        .warn(warnings)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[NAME, column("Handler", "string", literal(""), |o, _| cells::text(o, "handler")), AGE];

fn validate(obj: &Value, errors: &mut ErrorList) {
    let root = JsonField::root(obj);
    root.required_name("handler", names::is_dns1123_label, errors);
    pod_spec::validate_overhead(
        &JsonField { value: &obj["overhead"]["podFixed"], path: Path::new("overhead") },
        errors,
    );
    let Some(scheduling) = root.get_opt("scheduling") else { return };
    let selector = scheduling.get("nodeSelector");
    errors.extend(metadata::labels(selector.value, &selector.path));
    pod_spec::validate_tolerations(&scheduling, errors);
    let mut seen = HashSet::new();
    for toleration in scheduling.list("tolerations") {
        let key = ["key", "operator", "value", "effect"].map(|key| toleration.str(key));
        if seen.contains(&key) {
            errors.push(field::duplicate(&toleration.path, toleration.value));
        } else {
            seen.insert(key);
        }
    }
}

fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    validate(new, errors);
    validate_immutable(&JsonField::root(new), &JsonField::root(old), "handler", errors);
}

/// Warns about deprecated Node labels.
fn warnings(class: &Value) -> Vec<String> {
    let labels = JsonField::field(class, "scheduling").entries("nodeSelector");
    let deprecations = labels.iter().filter_map(|(key, _)| pod_warnings::label_deprecation(key));
    deprecations.map(|message| format!("scheduling.nodeSelector: {message}")).collect()
}
