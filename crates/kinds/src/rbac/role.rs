//! Role (v1 of rbac.authorization.k8s.io).

use crate::check::JsonField;
use crate::definition::Definition;
use crate::rules::NameRule;
use serde_json::Value;
use trireme_machinery::field::ErrorList;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("rbac.authorization.k8s.io", "v1", "Role", "roles")
        .create_on_update()
        .name_rule(NameRule::PathSegment)
        .validator(validate)
}

fn validate(obj: &Value, errors: &mut ErrorList) {
    for rule in JsonField::root(obj).list("rules") {
        super::validate::rule(&rule, true, errors);
    }
}
