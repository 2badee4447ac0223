//! DeviceClass (v1 of resource.k8s.io).

use serde_json::Value;
use trireme_machinery::field::ErrorList;

use super::common::{check_max_items, validate_configuration};
use super::selector::validate_selectors;
use crate::check::JsonField;
use crate::declarative::validate_extended_resource_name;
use crate::definition::Definition;
use crate::rules::NameRule;
use crate::table::NAME_AND_AGE;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("resource.k8s.io", "v1", "DeviceClass", "deviceclasses")
        .returns_deleted_object()
        .cluster_scoped()
        .name_rule(NameRule::DeclaredSubdomain)
        .tracks_generation()
        .table(NAME_AND_AGE)
        .validator(validate)
}

fn validate(class: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(class, "spec");
    validate_selectors(&spec, errors);
    if check_max_items(&spec, "config", 32, errors) {
        spec.list("config").iter().for_each(|config| validate_configuration(config, errors));
    }
    if let Some(name) = spec.get_opt("extendedResourceName") {
        name.validate_value(validate_extended_resource_name, errors);
    }
}
