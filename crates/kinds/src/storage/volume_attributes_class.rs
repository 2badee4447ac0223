//! VolumeAttributesClass (v1 of storage.k8s.io).

use crate::cells;
use crate::check::JsonField;
use crate::definition::Definition;
use crate::table::{AGE, NAME, TableColumn, column, field};
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("storage.k8s.io", "v1", "VolumeAttributesClass", "volumeattributesclasses")
        .returns_deleted_object()
        .cluster_scoped()
        .short_names(&["vac"])
        .table(TABLE)
        .validator(validate)
        .update_validator(validate_update)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("DriverName", "string", field("storage.v1.VolumeAttributesClass", "driverName"), |o, _| {
        cells::text(o, "driverName")
    }),
    AGE,
];

fn validate(obj: &Value, errors: &mut ErrorList) {
    let root = JsonField::root(obj);
    super::validate::driver(&root, "driverName", errors);
    super::validate::parameters(&root, errors);
    root.required_with_detail("parameters", "must contain at least one key/value pair", errors);
}

fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    for key in ["driverName", "parameters"] {
        if new[key] != old[key] {
            errors.push(field::forbidden(&Path::new(key), format!("updates to {key} are forbidden.")));
        }
    }
    validate(new, errors);
}
