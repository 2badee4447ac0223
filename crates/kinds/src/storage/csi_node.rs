//! CSINode (v1 of storage.k8s.io).

use std::collections::HashSet;

use crate::cells;
use crate::check::{IMMUTABLE, JsonField};
use crate::definition::Definition;
use crate::internal;
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, literal};
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("storage.k8s.io", "v1", "CSINode", "csinodes")
        .returns_deleted_object()
        .cluster_scoped()
        .status(Strategy::metadata_validation_only().resets(&["metadata"]))
        .requires_resource_version()
        .table(TABLE)
        .validator(validate)
        .update_validator(validate_update)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column(
        "Drivers",
        "integer",
        literal("Drivers indicates the number of CSI drivers registered on the node"),
        |o, _| cells::count(o, "spec.drivers"),
    ),
    AGE,
];

const MAX_NODE_ID_LEN: usize = 256;

fn validate(obj: &Value, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for driver in JsonField::field(obj, "spec").list("drivers") {
        driver.validate_csi_driver("name", errors);
        driver.required("nodeID", errors);
        if driver.str("nodeID").len() > MAX_NODE_ID_LEN {
            driver.invalid("nodeID", format!("must be {MAX_NODE_ID_LEN} characters or less"), errors);
        }
        driver.get("allocatable").validate_nonnegative("count", errors);
        let name = driver.str("name");
        if seen.contains(&name) {
            errors.push(field::duplicate(&driver.path.child("name"), name));
        }
        seen.insert(name);
        let mut keys = HashSet::new();
        for key in driver.list("topologyKeys") {
            let text = key.text();
            if text.is_empty() {
                errors.push(field::required(&driver.path, ""));
            }
            if keys.contains(&text) {
                errors.push(field::duplicate(&driver.path, text));
            }
            keys.insert(text);
            errors.extend(names::is_qualified_name(text).into_iter().map(|m| field::invalid(&driver.path, text, m)));
        }
    }
}

fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    validate(new, errors);
    let without_allocatable = |driver: &JsonField<'_>| {
        let mut copy = driver.value.clone();
        if let Some(map) = copy.as_object_mut() {
            map.remove("allocatable");
        }
        copy
    };
    let (spec, old_spec) = (JsonField::field(new, "spec"), JsonField::field(old, "spec"));
    for driver in spec.list("drivers") {
        let old_driver = old_spec.list("drivers").into_iter().find(|d| d.str("name") == driver.str("name"));
        if old_driver.is_some_and(|old_driver| without_allocatable(&old_driver) != without_allocatable(&driver)) {
            errors.push(
                field::invalid(&spec.path.child("drivers"), driver.value, IMMUTABLE)
                    .with_formatted_value(internal::format("storage.v1.CSINodeDriver", &without_allocatable(&driver))),
            );
        }
    }
}
