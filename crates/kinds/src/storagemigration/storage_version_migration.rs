//! StorageVersionMigration (v1 of storagemigration.k8s.io).

use serde_json::Value;
use trireme_machinery::conditions;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::cells;
use crate::check::{IMMUTABLE, Node, immutable_whole};
use crate::definition::Definition;
use crate::strategy::Strategy;
use crate::table::{TableColumn, column, field, words};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("storagemigration.k8s.io", "v1", "StorageVersionMigration", "storageversionmigrations")
        .cluster()
        .status(Strategy::checked(validate_status).resets(&["metadata"]))
        .conditional_update()
        .table(TABLE)
        .check(validate)
        .check_update(validate_update)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    column("Name", "string", field("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta", "name"), |o, _| {
        cells::text(o, "metadata.name")
    }),
    column("Resource", "string", words("GroupResource to migrate"), |o, _| resource(o).into()),
    column("Status", "string", words("Status of the migration"), |o, _| status(o).into()),
];

fn resource(migration: &Value) -> String {
    let (group, resource) =
        (cells::str(migration, "spec.resource.group"), cells::str(migration, "spec.resource.resource"));
    if group.is_empty() { resource.to_owned() } else { format!("{resource}.{group}") }
}

fn status(migration: &Value) -> &'static str {
    let states = ["Succeeded", "Failed", "Running"];
    states.into_iter().find(|s| conditions::holds(migration, s)).unwrap_or("Pending")
}

fn validate(migration: &Value, errors: &mut ErrorList) {
    let resource = Node::of(migration, "spec").get("resource");
    resource.required_as("resource", "resource is required to be set", errors);
    for (key, wrong) in [
        ("resource", names::is_dns1035_label(resource.str("resource"))),
        ("group", names::is_dns1123_subdomain(resource.str("group"))),
    ] {
        if !resource.is_empty(key) && !wrong.is_empty() {
            resource.invalid(key, wrong.join(","), errors);
        }
    }
}

fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    validate(new, errors);
    immutable_whole(
        &Node::root(new),
        &Node::root(old),
        "spec",
        "storagemigration.v1.StorageVersionMigrationSpec",
        errors,
    );
}

/// A migration has one starting version and one outcome.
fn validate_status(new: &Value, old: &Value, errors: &mut ErrorList) {
    let (is, was) = (Node::of(new, "status"), Node::of(old, "status"));
    let version = is.str("resourceVersion");
    if version.starts_with('0') || !version.chars().all(|c| c.is_ascii_digit()) {
        is.invalid("resourceVersion", format!("resource version is not well formed: {version}"), errors);
    }
    crate::conditions::validate(&is, errors);
    if !was.is_empty("resourceVersion") && version != was.str("resourceVersion") {
        errors.push(field::invalid(&is.path.child("resourceVersion"), version, IMMUTABLE));
    }
    if conditions::holds(new, "Succeeded") && conditions::holds(new, "Failed") {
        is.invalid("conditions", "Both success and failed conditions cannot be true at the same time", errors);
    }
    for (ty, called) in [("Succeeded", "Success"), ("Failed", "Failed")] {
        if conditions::holds(old, ty) && !conditions::holds(new, ty) {
            is.invalid("conditions", format!("{called} condition cannot be set to false once it is true"), errors);
        }
    }
}
