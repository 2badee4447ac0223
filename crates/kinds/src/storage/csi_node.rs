//! CSINode (v1 of storage.k8s.io).

use std::collections::HashSet;

use crate::cells;
use crate::check::{IMMUTABLE, Node};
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
        .returns_deleted()
        .cluster_scoped()
        .status(Strategy::unchecked().resets(&["metadata"]))
        .conditional_update()
        .table(TABLE)
        .check(validate)
        .check_update(validate_update)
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
    for driver in Node::field(obj, "spec").list("drivers") {
        driver.csi_driver("name", errors);
        driver.required("nodeID", errors);
        if driver.str("nodeID").len() > MAX_NODE_ID_LEN {
            driver.invalid("nodeID", format!("must be {MAX_NODE_ID_LEN} characters or less"), errors);
        }
        driver.get("allocatable").nonnegative("count", errors);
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
    let without_allocatable = |driver: &Node<'_>| {
        let mut copy = driver.value.clone();
        if let Some(map) = copy.as_object_mut() {
            map.remove("allocatable");
        }
        copy
    };
    let (spec, old_spec) = (Node::field(new, "spec"), Node::field(old, "spec"));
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
