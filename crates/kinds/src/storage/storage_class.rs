//! StorageClass (v1 of storage.k8s.io).

use crate::cells;
use crate::check::JsonField;
use crate::core::pod_warnings;
use crate::declarative::validate_immutable;
use crate::definition::Definition;
use crate::table::{AGE, NAME, TableColumn, column, field};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("storage.k8s.io", "v1", "StorageClass", "storageclasses")
        .returns_deleted_object()
        .cluster_scoped()
        .short_names(&["sc"])
        .table(TABLE)
        .validator(validate)
        .update_validator(validate_update)
        .warn(warnings)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Provisioner", "string", field("storage.v1.StorageClass", "provisioner"), |o, _| {
        cells::text(o, "provisioner")
    }),
    column("ReclaimPolicy", "string", field("storage.v1.StorageClass", "reclaimPolicy"), |o, _| {
        cells::text_or(o, "reclaimPolicy", "Delete")
    }),
    column("VolumeBindingMode", "string", field("storage.v1.StorageClass", "volumeBindingMode"), |o, _| {
        cells::text_or(o, "volumeBindingMode", "Immediate")
    }),
    column("AllowVolumeExpansion", "string", field("storage.v1.StorageClass", "allowVolumeExpansion"), |o, _| {
        cells::boolean(o, "allowVolumeExpansion", false)
    }),
    AGE,
];

fn validate(obj: &Value, errors: &mut ErrorList) {
    let root = JsonField::root(obj);
    super::validate::driver(&root, "provisioner", errors);
    super::validate::parameters(&root, errors);
    if !root.is_empty("reclaimPolicy") {
        root.one_of("reclaimPolicy", &["Delete", "Retain"], errors);
    }
    let mode = root.get("volumeBindingMode");
    match mode.value.as_str() {
        None => errors.push(field::required(&mode.path, "")),
        Some(_) => root.one_of("volumeBindingMode", &["Immediate", "WaitForFirstConsumer"], errors),
    }
    validate_topologies(&root, errors);
}

/// Terms must be distinct. Kubernetes treats an empty term as a duplicate.
fn validate_topologies(root: &JsonField<'_>, errors: &mut ErrorList) {
    let mut seen = vec![BTreeMap::new()];
    for term in root.list("allowedTopologies") {
        let mut requirements: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        let expressions = term.get("matchLabelExpressions");
        for expression in expressions.items() {
            let mut values = BTreeSet::new();
            expression.required("values", errors);
            for value in expression.list("values") {
                if !values.insert(value.text()) {
                    errors.push(field::duplicate(&value.path, value.text()));
                }
            }
            let key = expression.str("key");
            expression.validate_name("key", names::is_qualified_name, errors);
            if requirements.insert(key, values).is_some() {
                errors.push(field::duplicate(&expression.path.child("key"), key));
            }
        }
        if seen.contains(&requirements) {
            errors.push(field::duplicate(&expressions.path, ""));
        }
        seen.push(requirements);
    }
}

fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    validate(new, errors);
    let (new, old) = (JsonField::root(new), JsonField::root(old));
    validate_immutable(&new, &old, "parameters", errors);
    validate_immutable(&new, &old, "provisioner", errors);
    validate_immutable(&new, &old, "reclaimPolicy", errors);
    validate_immutable(&new, &old, "volumeBindingMode", errors);
}

/// Warns about deprecated Node labels.
fn warnings(class: &Value) -> Vec<String> {
    let terms = JsonField::root(class).list("allowedTopologies");
    let keys = terms.iter().flat_map(|term| term.list("matchLabelExpressions")).map(|expression| expression.get("key"));
    keys.filter_map(|key| Some(format!("{}: {}", key.path, pod_warnings::label_deprecation(key.text())?))).collect()
}
