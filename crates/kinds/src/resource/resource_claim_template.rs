//! ResourceClaimTemplate (v1 of resource.k8s.io).

use serde_json::Value;
use trireme_machinery::field::ErrorList;

use super::claim;
use crate::check::{JsonField, validate_immutable_struct};
use crate::definition::Definition;
use crate::metadata;
use crate::table::NAME_AND_AGE;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("resource.k8s.io", "v1", "ResourceClaimTemplate", "resourceclaimtemplates")
        .returns_deleted_object()
        .table(NAME_AND_AGE)
        .validator(validate)
        .update_validator(|new, old, errors| {
            validate(new, errors);
            let ty = "resource.v1.ResourceClaimTemplateSpec";
            validate_immutable_struct(&JsonField::root(new), &JsonField::root(old), "spec", ty, errors);
        })
}

fn validate(template: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(template, "spec");
    metadata::validate_template(&spec.get("metadata"), errors);
    claim::validate(&spec.get("spec"), errors);
}
