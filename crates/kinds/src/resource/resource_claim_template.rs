//! ResourceClaimTemplate (v1 of resource.k8s.io).

use serde_json::Value;
use trireme_machinery::field::ErrorList;

use super::claim;
use crate::check::{Node, immutable_struct};
use crate::definition::Definition;
use crate::metadata;
use crate::table::NAME_AND_AGE;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("resource.k8s.io", "v1", "ResourceClaimTemplate", "resourceclaimtemplates")
        .returns_deleted()
        .table(NAME_AND_AGE)
        .check(validate)
        .check_update(|new, old, errors| {
            validate(new, errors);
            let ty = "resource.v1.ResourceClaimTemplateSpec";
            immutable_struct(&Node::root(new), &Node::root(old), "spec", ty, errors);
        })
}

fn validate(template: &Value, errors: &mut ErrorList) {
    let spec = Node::field(template, "spec");
    metadata::validate_template(&spec.get("metadata"), errors);
    claim::validate(&spec.get("spec"), errors);
}
