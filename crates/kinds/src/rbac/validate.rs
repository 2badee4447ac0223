//! Validates roles and bindings.

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::go;
use trireme_machinery::names;

use crate::check::{IMMUTABLE, JsonField, go_json_object};

const GROUP: &str = "rbac.authorization.k8s.io";

/// Validates a role's rule.
pub(super) fn rule(rule: &JsonField<'_>, namespaced: bool, errors: &mut ErrorList) {
    rule.required("verbs", errors);
    if !rule.is_empty("nonResourceURLs") {
        if namespaced {
            rule.invalid("nonResourceURLs", "namespaced rules cannot apply to non-resource URLs", errors);
        }
        if ["apiGroups", "resources", "resourceNames"].iter().any(|key| !rule.is_empty(key)) {
            let detail = "rules cannot apply to both regular resources and non-resource URLs";
            rule.invalid("nonResourceURLs", detail, errors);
        }
        return;
    }
    rule.required_with_detail("apiGroups", "resource rules must supply at least one api group", errors);
    rule.required_with_detail("resources", "resource rules must supply at least one resource", errors);
}

/// Validates a binding.
pub(super) fn binding(binding: &JsonField<'_>, namespaced: bool, errors: &mut ErrorList) {
    let role = binding.get("roleRef");
    role.one_of_even_if_empty("apiGroup", &[GROUP], errors);
    let kinds: &[&str] = if namespaced { &["Role", "ClusterRole"] } else { &["ClusterRole"] };
    role.one_of_even_if_empty("kind", kinds, errors);
    role.required_name("name", names::is_path_segment, errors);
    for subject in binding.list("subjects") {
        subject.required("name", errors);
        match subject.str("kind") {
            "ServiceAccount" => {
                if !subject.is_empty("name") {
                    subject.validate_name("name", names::is_dns1123_subdomain, errors);
                }
                subject.one_of_even_if_empty("apiGroup", &[""], errors);
                if !namespaced {
                    subject.required("namespace", errors);
                }
            }
            "User" | "Group" => subject.one_of_even_if_empty("apiGroup", &[GROUP], errors),
            _ => subject.one_of_even_if_empty("kind", &["ServiceAccount", "User", "Group"], errors),
        }
    }
}

/// A binding's role is immutable.
pub(super) fn immutable_role_ref(new: &Value, old: &Value, errors: &mut ErrorList) {
    if new["roleRef"] != old["roleRef"] {
        let role = JsonField::field(new, "roleRef");
        // Printed as Kubernetes' internal type.
        let json = |key: &str| go::json(&role.str(key).into());
        let formatted =
            go_json_object([("APIGroup", json("apiGroup")), ("Kind", json("kind")), ("Name", json("name"))]);
        errors.push(field::invalid(&role.path, role.value, IMMUTABLE).with_formatted_value(formatted));
    }
}
