//! Tests of admission policies, from their API objects to the outcome of a write.

mod mutating;
mod validating;

use std::sync::Arc;

use serde_json::{Value, json};
use trireme_kinds::{Kind, Registry};

use super::PolicyEvaluator;
use crate::admission::matching::Matcher;
use crate::admission::namespace::Namespaces;
use crate::admission::testing::{FakeStore, authorizer};
use crate::conversion::Converter;
use crate::types::Objects;
use crate::webhooks::Clients;

const GROUP: &str = "admissionregistration.k8s.io";

fn kind(group: &str, plural: &str) -> Arc<Kind> {
    Registry::builtin().by_resource(group, "v1", plural).unwrap()
}

/// An evaluator over these objects and the namespace `a`.
fn evaluator(mut objects: Vec<Value>) -> PolicyEvaluator {
    objects
        .push(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a", "labels": {"env": "test"}}}));
    let store = FakeStore::cached(objects);
    let authorizer = authorizer(&store);
    let matcher = Matcher::new(store.clone(), Namespaces::new(store.clone(), kind("", "namespaces")));
    let converter = Converter::new(Clients::new(Arc::new(crate::auth::testing::Objects::default())));
    PolicyEvaluator { objects: store as Arc<dyn Objects>, matcher, converter, authorizer }
}

/// A policy that matches every write, and its binding. `spec` and `binding_spec` add fields to them.
fn policy(prefix: &str, name: &str, spec: Value, binding_spec: Value) -> [Value; 2] {
    let object = |kind: String, mut base: Value, overrides: Value| {
        base.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
        json!({"apiVersion": format!("{GROUP}/v1"), "kind": kind, "metadata": {"name": name}, "spec": base})
    };
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"]});
    [
        object(format!("{prefix}AdmissionPolicy"), json!({"matchConstraints": {"resourceRules": [rule]}}), spec),
        object(
            format!("{prefix}AdmissionPolicyBinding"),
            json!({"policyName": name, "validationActions": ["Deny"]}),
            binding_spec,
        ),
    ]
}

fn config_map(name: &str, data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "a"}, "data": data})
}
