//! Defaults of networking.

use serde_json::{Value, json};
use trireme_machinery::schema::DefaultFn;

use crate::defaults::{Object, ensure_object, object_mut, set_if_absent, set_if_empty};

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] = &[
    ("networking.v1.NetworkPolicyPort", |o| set_if_absent(o, "protocol", "TCP")),
    ("networking.v1.NetworkPolicy", network_policy),
    ("networking.v1.IngressClass", ingress_class),
];

fn network_policy(policy: &mut Object) {
    let Some(spec) = ensure_object(policy, "spec") else { return };
    let has_egress = spec.get("egress").and_then(Value::as_array).is_some_and(|e| !e.is_empty());
    set_if_empty(spec, "policyTypes", if has_egress { json!(["Ingress", "Egress"]) } else { json!(["Ingress"]) });
}

fn ingress_class(class: &mut Object) {
    if let Some(parameters) = object_mut(class, "spec").and_then(|s| object_mut(s, "parameters")) {
        set_if_absent(parameters, "scope", "Cluster");
    }
}
