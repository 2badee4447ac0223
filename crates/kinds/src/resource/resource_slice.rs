//! ResourceSlice (v1 of resource.k8s.io).

use serde_json::Value;
use trireme_machinery::field::ErrorList;

use super::slice;
use crate::check::JsonField;
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::table::{AGE, NAME, TableColumn, column, field};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("resource.k8s.io", "v1", "ResourceSlice", "resourceslices")
        .returns_deleted_object()
        .cluster_scoped()
        .tracks_generation()
        .hooks(ResourceSlice)
}

#[derive(Debug)]
struct ResourceSlice;

impl Hooks for ResourceSlice {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn validate(&self, slice: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        slice::validate(&JsonField::field(slice, "spec"), None, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        slice::validate(&JsonField::field(new, "spec"), Some(&JsonField::field(old, "spec")), &mut errors);
        errors
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec!["spec.nodeName", "spec.driver", "spec.pool.name"]
    }

    fn warnings(&self, slice: &Value, _: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let driver = json::str(slice, "spec.driver");
        let warning =
            || format!("spec.driver: driver names should be lowercase; {driver:?} contains uppercase characters");
        Vec::from_iter(driver.contains(char::is_uppercase).then(warning))
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Node", "string", field("resource.v1.ResourceSliceSpec", "nodeName"), |o, _| {
        cells::text(o, "spec.nodeName")
    }),
    column("Driver", "string", field("resource.v1.ResourceSliceSpec", "driver"), |o, _| cells::text(o, "spec.driver")),
    column("Pool", "string", field("resource.v1.ResourcePool", "name"), |o, _| cells::text(o, "spec.pool.name")),
    AGE,
];
