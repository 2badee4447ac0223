//! PodTemplate (v1).

use crate::cells;
use crate::check::JsonField;
use crate::core::{pod_spec, pod_warnings};
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::table::{NAME, TableColumn, column, literal};
use serde_json::Value;
use trireme_machinery::field::ErrorList;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "PodTemplate", "podtemplates")
        .returns_deleted_object()
        .tracks_generation()
        .hooks(PodTemplate)
}

#[derive(Debug)]
struct PodTemplate;

impl Hooks for PodTemplate {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn warnings(&self, template: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        pod_warnings::for_workload(template, old, &["template"])
    }

    fn validate(&self, template: &Value, _: &Context<'_>) -> ErrorList {
        pod_spec::validate_template(&JsonField::field(template, "template"))
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Containers", "string", literal("Names of each container in the template."), |o, _| {
        cells::container_names(o, "template.spec.containers")
    }),
    column("Images", "string", literal("Images referenced by each container in the template."), |o, _| {
        cells::images(o, "template.spec.containers")
    }),
    column("Pod Labels", "string", literal("The labels for the pod template."), |o, _| {
        cells::labels(o, "template.metadata.labels")
    }),
];
