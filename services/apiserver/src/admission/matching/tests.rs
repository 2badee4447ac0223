use serde_json::json;

use super::super::testing::FakeStore;
use super::super::{Reinvocation, Versions};
use super::*;
use crate::contract::{Context, RequestInfo, UserInfo};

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

/// The resource version as which a write matches, in a namespace labelled `env=test`.
async fn meant(criteria: Value, mut write: Write) -> Option<String> {
    let namespace =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a", "labels": {"env": "test"}}});
    let kind =
        |group: &str, version: &str, resource: &str| Registry::builtin().by_resource(group, version, resource).unwrap();
    let store = FakeStore::seen(vec![namespace]);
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
    let criteria = Criteria::of_webhook(&criteria).unwrap();
    matcher.find(&criteria, &attributes).await.unwrap().map(|matched| matched.kind.api_version())
}

fn rule(group: &str, version: &str, resource: &str) -> Value {
    json!({"apiGroups": [group], "apiVersions": [version], "resources": [resource], "operations": ["*"]})
}

#[tokio::test]
async fn matches_equivalent_resources() {
    let scalers = || create("autoscaling", "v1", "horizontalpodautoscalers");
    let criteria =
        |policy: &str| json!({"matchPolicy": policy, "rules": [rule("autoscaling", "v2", "horizontalpodautoscalers")]});
    assert_eq!(meant(criteria("Exact"), scalers()).await, None);
    assert_eq!(meant(criteria("Equivalent"), scalers()).await.unwrap(), "autoscaling/v2");
    // An exact match takes precedence over an equivalent one, regardless of rule order.
    let both = [rule("autoscaling", "v2", "*"), rule("autoscaling", "v1", "*")];
    let criteria = json!({"matchPolicy": "Equivalent", "rules": both});
    assert_eq!(meant(criteria, scalers()).await.unwrap(), "autoscaling/v1");
    // Events are served by two groups.
    let criteria = json!({"matchPolicy": "Equivalent", "rules": [rule("events.k8s.io", "v1", "events")]});
    assert_eq!(meant(criteria, create("", "v1", "events")).await.unwrap(), "events.k8s.io/v1");
}

#[tokio::test]
async fn distinguishes_cluster_and_namespaced_scope() {
    let scoped = |scope: &str| {
        let mut rule = rule("*", "*", "*");
        rule["scope"] = json!(scope);
        json!({"rules": [rule]})
    };
    for (scope, resource, is_meant) in [
        ("Namespaced", "pods", true),
        ("Namespaced", "nodes", false),
        ("Namespaced", "namespaces", false),
        ("Cluster", "pods", false),
        ("Cluster", "namespaces", true),
        ("*", "nodes", true),
    ] {
        assert_eq!(meant(scoped(scope), create("", "v1", resource)).await.is_some(), is_meant, "{scope} {resource}");
    }
}

#[tokio::test]
async fn matches_label_selectors() {
    let selects = |key: &str, label: &str, value: &str| json!({"rules": [rule("", "v1", "*")], key: {"matchLabels": {label: value}}});
    let pod = || create("", "v1", "pods");
    assert!(meant(selects("namespaceSelector", "env", "test"), pod()).await.is_some());
    assert!(meant(selects("namespaceSelector", "env", "live"), pod()).await.is_none());
    // Cluster-scoped objects always match. A Namespace is matched by its new labels.
    assert!(meant(selects("namespaceSelector", "env", "live"), create("", "v1", "nodes")).await.is_some());
    assert!(meant(selects("namespaceSelector", "app", "web"), create("", "v1", "namespaces")).await.is_some());
    assert!(meant(selects("objectSelector", "app", "web"), pod()).await.is_some());
    assert!(meant(selects("objectSelector", "app", "db"), pod()).await.is_none());
    let old = Some(json!({"metadata": {"labels": {"app": "db"}}}));
    assert!(meant(selects("objectSelector", "app", "db"), Write { old, ..pod() }).await.is_some());
}

#[tokio::test]
async fn policy_without_rules_matches_all_but_exclusions() {
    let everything = Criteria::of_policy(&json!({})).unwrap();
    assert!(everything.all_without_rules && !Criteria::of_webhook(&json!({})).unwrap().all_without_rules);
    assert!(meant(json!({}), create("", "v1", "pods")).await.is_none(), "a webhook without rules means nothing");
    let criteria = json!({"rules": [rule("", "v1", "*")], "excludeResourceRules": [rule("", "v1", "pods")]});
    assert!(meant(criteria.clone(), create("", "v1", "pods")).await.is_none());
    assert!(meant(criteria, create("", "v1", "services")).await.is_some());
}
