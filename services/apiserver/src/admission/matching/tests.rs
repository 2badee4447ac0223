use serde_json::json;

use super::super::testing::FakeStore;
use super::super::{Reinvocation, Versions};
use super::*;
use crate::types::{Context, RequestInfo, UserInfo};

/// A write under test.
struct Write {
    group: &'static str,
    version: &'static str,
    resource: &'static str,
    subresource: &'static str,
    operation: Operation,
    object: Value,
    old: Option<Value>,
}

fn create(group: &'static str, version: &'static str, resource: &'static str) -> Write {
    let object = json!({"metadata": {"name": "x", "labels": {"app": "web"}}});
    Write { group, version, resource, subresource: "", operation: Operation::Create, object, old: None }
}

/// The API version that a write matches, in a namespace labelled `env=test`.
async fn matched_version(criteria: Value, mut write: Write) -> Option<String> {
    let namespace =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a", "labels": {"env": "test"}}});
    let kind =
        |group: &str, version: &str, resource: &str| Registry::builtin().by_resource(group, version, resource).unwrap();
    let store = FakeStore::cached(vec![namespace]);
    let matcher = Matcher::new(store.clone(), Namespaces::new(store, kind("", "v1", "namespaces")));
    let context = Context::new(RequestInfo::default(), UserInfo::default());
    let kind = kind(write.group, write.version, write.resource);
    let attributes = Attributes {
        context: &context,
        namespace: if kind.namespaced { "a" } else { "" },
        kind: &kind,
        operation: write.operation,
        subresource: write.subresource,
        name: "",
        object: (write.operation != Operation::Delete).then_some(&mut write.object),
        old: write.old.as_ref(),
        options: &Value::Null,
        dry_run: false,
        reinvocation: Reinvocation::default(),
        versions: Versions::default(),
    };
    let criteria = Criteria::from_webhook(&criteria).unwrap();
    matcher.find(&criteria, &attributes).await.unwrap().map(|matched| matched.kind.api_version())
}

fn rule(group: &str, version: &str, resource: &str) -> Value {
    json!({"apiGroups": [group], "apiVersions": [version], "resources": [resource], "operations": ["*"]})
}

#[tokio::test]
async fn matches_equivalent_resources() {
    let hpa = || create("autoscaling", "v1", "horizontalpodautoscalers");
    let criteria =
        |policy: &str| json!({"matchPolicy": policy, "rules": [rule("autoscaling", "v2", "horizontalpodautoscalers")]});
    assert_eq!(matched_version(criteria("Exact"), hpa()).await, None);
    assert_eq!(matched_version(criteria("Equivalent"), hpa()).await.unwrap(), "autoscaling/v2");
    // An exact match takes precedence over an equivalent one, regardless of rule order.
    let both = [rule("autoscaling", "v2", "*"), rule("autoscaling", "v1", "*")];
    let criteria = json!({"matchPolicy": "Equivalent", "rules": both});
    assert_eq!(matched_version(criteria, hpa()).await.unwrap(), "autoscaling/v1");
    // Events are served by two groups.
    let criteria = json!({"matchPolicy": "Equivalent", "rules": [rule("events.k8s.io", "v1", "events")]});
    assert_eq!(matched_version(criteria, create("", "v1", "events")).await.unwrap(), "events.k8s.io/v1");
}

#[tokio::test]
async fn distinguishes_cluster_and_namespaced_scope() {
    let scoped = |scope: &str| {
        let mut rule = rule("*", "*", "*");
        rule["scope"] = json!(scope);
        json!({"rules": [rule]})
    };
    for (scope, resource, should_match) in [
        ("Namespaced", "pods", true),
        ("Namespaced", "nodes", false),
        ("Namespaced", "namespaces", false),
        ("Cluster", "pods", false),
        ("Cluster", "namespaces", true),
        ("*", "nodes", true),
    ] {
        assert_eq!(
            matched_version(scoped(scope), create("", "v1", resource)).await.is_some(),
            should_match,
            "{scope} {resource}"
        );
    }
}

#[tokio::test]
async fn matches_label_selectors() {
    let selects = |key: &str, label: &str, value: &str| json!({"rules": [rule("", "v1", "*")], key: {"matchLabels": {label: value}}});
    let pod = || create("", "v1", "pods");
    assert!(matched_version(selects("namespaceSelector", "env", "test"), pod()).await.is_some());
    assert!(matched_version(selects("namespaceSelector", "env", "live"), pod()).await.is_none());
    // Cluster-scoped objects always match. A Namespace is matched by its new labels.
    assert!(matched_version(selects("namespaceSelector", "env", "live"), create("", "v1", "nodes")).await.is_some());
    assert!(
        matched_version(selects("namespaceSelector", "app", "web"), create("", "v1", "namespaces")).await.is_some()
    );
    assert!(matched_version(selects("objectSelector", "app", "web"), pod()).await.is_some());
    assert!(matched_version(selects("objectSelector", "app", "db"), pod()).await.is_none());
    let old = Some(json!({"metadata": {"labels": {"app": "db"}}}));
    assert!(matched_version(selects("objectSelector", "app", "db"), Write { old, ..pod() }).await.is_some());
}

#[tokio::test]
async fn policy_without_rules_matches_all_but_exclusions() {
    let everything = Criteria::from_policy(&json!({})).unwrap();
    assert!(everything.empty_matches_all && !Criteria::from_webhook(&json!({})).unwrap().empty_matches_all);
    assert!(
        matched_version(json!({}), create("", "v1", "pods")).await.is_none(),
        "a webhook without rules matches nothing"
    );
    let criteria = json!({"rules": [rule("", "v1", "*")], "excludeResourceRules": [rule("", "v1", "pods")]});
    assert!(matched_version(criteria.clone(), create("", "v1", "pods")).await.is_none());
    assert!(matched_version(criteria, create("", "v1", "services")).await.is_some());
}
