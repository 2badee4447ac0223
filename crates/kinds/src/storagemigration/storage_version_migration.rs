//! StorageVersionMigration (v1 of storagemigration.k8s.io).

use serde_json::Value;
use trireme_machinery::conditions;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::check::{IMMUTABLE, JsonField, validate_immutable_struct};
use crate::definition::Definition;
use crate::strategy::Strategy;
use crate::table::{TableColumn, column, field, literal};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("storagemigration.k8s.io", "v1", "StorageVersionMigration", "storageversionmigrations")
        .cluster_scoped()
        .status(Strategy::with_validation(validate_status).resets(&["metadata"]))
        .requires_resource_version()
        .table(TABLE)
        .validator(validate)
        .update_validator(validate_update)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    column("Name", "string", field("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta", "name"), |o, _| {
        cells::text(o, "metadata.name")
    }),
    column("Resource", "string", literal("GroupResource to migrate"), |o, _| resource(o).into()),
    column("Status", "string", literal("Status of the migration"), |o, _| status(o).into()),
];

fn resource(migration: &Value) -> String {
    let (group, resource) =
        (json::str(migration, "spec.resource.group"), json::str(migration, "spec.resource.resource"));
    if group.is_empty() { resource.to_owned() } else { format!("{resource}.{group}") }
}

fn status(migration: &Value) -> &'static str {
    let states = ["Succeeded", "Failed", "Running"];
    states.into_iter().find(|s| conditions::is_true(migration, s)).unwrap_or("Pending")
}

fn validate(migration: &Value, errors: &mut ErrorList) {
    let resource = JsonField::field(migration, "spec").get("resource");
    resource.required_with_detail("resource", "resource is required to be set", errors);
    for (key, messages) in [
        ("resource", names::is_dns1035_label(resource.str("resource"))),
        ("group", names::is_dns1123_subdomain(resource.str("group"))),
    ] {
        if !resource.is_empty(key) && !messages.is_empty() {
            resource.invalid(key, messages.join(","), errors);
        }
    }
}

fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    validate(new, errors);
    validate_immutable_struct(
        &JsonField::root(new),
        &JsonField::root(old),
        "spec",
        "storagemigration.v1.StorageVersionMigrationSpec",
        errors,
    );
}

/// A migration has one starting version and one outcome.
fn validate_status(new: &Value, old: &Value, errors: &mut ErrorList) {
    let (status, old_status) = (JsonField::field(new, "status"), JsonField::field(old, "status"));
    let version = status.str("resourceVersion");
    if version.starts_with('0') || !version.chars().all(|c| c.is_ascii_digit()) {
        status.invalid("resourceVersion", format!("resource version is not well formed: {version}"), errors);
    }
    crate::conditions::validate(&status, errors);
    if !old_status.is_empty("resourceVersion") && version != old_status.str("resourceVersion") {
        errors.push(field::invalid(&status.path.child("resourceVersion"), version, IMMUTABLE));
    }
    if conditions::is_true(new, "Succeeded") && conditions::is_true(new, "Failed") {
        status.invalid("conditions", "Both success and failed conditions cannot be true at the same time", errors);
    }
    for (ty, label) in [("Succeeded", "Success"), ("Failed", "Failed")] {
        if conditions::is_true(old, ty) && !conditions::is_true(new, ty) {
            status.invalid("conditions", format!("{label} condition cannot be set to false once it is true"), errors);
        }
    }
}
