use super::standard::Policy;
use super::*;
use crate::admission::testing::{FakeStore, Write, validate_pod};
use serde_json::json;

fn restricted_violations(spec: Value) -> String {
    let policy = Policy { level: Level::Restricted, minor: None };
    policy.check(&Value::Null, &spec).unwrap_err()
}

#[test]
fn violations_match_upstream() {
    let spec = json!({"containers": [{"name": "c"}], "volumes": [{"name": "v", "hostPath": {"path": "/x"}}]});
    assert_eq!(
        restricted_violations(spec),
        "allowPrivilegeEscalation != false (container \"c\" must set securityContext.allowPrivilegeEscalation=false), \
         unrestricted capabilities (container \"c\" must set securityContext.capabilities.drop=[\"ALL\"]), \
         restricted volume types (volume \"v\" uses restricted volume type \"hostPath\"), \
         runAsNonRoot != true (pod or container \"c\" must set securityContext.runAsNonRoot=true), \
         seccompProfile (pod or container \"c\" must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\")"
    );
}

#[test]
fn compliant_pod_passes() {
    let policy = Policy { level: Level::Restricted, minor: None };
    let spec = json!({
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [{"name": "c", "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}],
    });
    assert_eq!(policy.check(&Value::Null, &spec), Ok(()));
}

fn plugin_with_store(objects: Arc<dyn Objects>) -> PodSecurity {
    let kind = |plural: &str| trireme_kinds::Registry::builtin().by_resource("", "v1", plural).unwrap();
    PodSecurity::new(objects.clone(), Namespaces::new(objects, kind("namespaces")), kind("pods"))
}

async fn create(objects: Arc<dyn Objects>) -> Result<(), Status> {
    let plugin = plugin_with_store(objects);
    let pod = json!({"metadata": {"name": "p"}, "spec": {"hostPID": true, "containers": [{"name": "c"}]}});
    validate_pod(&plugin, pod).await
}

#[tokio::test]
async fn uncached_namespace_is_read_from_the_store() {
    let namespace = json!({
        "apiVersion": "v1", "kind": "Namespace",
        "metadata": {"name": "new", "labels": {"pod-security.kubernetes.io/enforce": "baseline"}},
    });
    let rejected = create(FakeStore::uncached(vec![namespace])).await.unwrap_err();
    assert!(rejected.message.contains("violates PodSecurity \"baseline:latest\": host namespaces"), "{rejected:?}");
    let rejected = create(FakeStore::uncached(Vec::new())).await.unwrap_err();
    assert!(rejected.message.contains("failed to lookup namespace \"new\""), "{rejected:?}");
}

/// A plugin for which the namespace `new` has these levels.
fn plugin(levels: &[(&str, &str)]) -> PodSecurity {
    let label = |(mode, level): &(&str, &str)| (format!("pod-security.kubernetes.io/{mode}"), json!(level));
    let labels = Value::Object(levels.iter().map(label).collect());
    let metadata = json!({"name": "new", "labels": labels});
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
    plugin_with_store(FakeStore::cached(vec![namespace]))
}

/// As upstream's `isSignificantPodUpdate`.
#[tokio::test]
async fn updates_are_checked_only_when_images_change() {
    let plugin = plugin(&[("enforce", "baseline")]);
    let pod = |image: &str, seconds: Value| {
        let containers = json!([{"name": "c", "image": image}]);
        let spec = json!({"hostPID": true, "activeDeadlineSeconds": seconds, "containers": containers});
        json!({"metadata": {"name": "p"}, "spec": spec})
    };
    let old = || pod("a", Value::Null);
    let is_update_allowed = async |new: Value| Write::update("", "pods", old(), new).validate(&plugin).await.is_ok();
    assert!(is_update_allowed(pod("a", json!(5))).await);
    assert!(!is_update_allowed(pod("b", Value::Null)).await);
    let mut debugged = old();
    debugged["spec"]["ephemeralContainers"] = json!([{"name": "d", "image": "a"}]);
    assert!(!is_update_allowed(debugged).await);
}

#[tokio::test]
async fn warns_on_every_workload_update() {
    let template = json!({"metadata": {}, "spec": {"hostPID": true, "containers": [{"name": "c"}]}});
    let deployment = json!({"metadata": {"name": "d"}, "spec": {"template": template}});
    let mut write = Write::update("apps", "deployments", deployment.clone(), deployment);
    plugin(&[("warn", "baseline")]).validate(&write.attributes()).await.unwrap();
    assert_eq!(
        write.context.warnings(),
        ["would violate PodSecurity \"baseline:latest\": host namespaces (hostPID=true)"]
    );
}

#[tokio::test]
async fn audit_annotations_record_policy_and_violations() {
    let plugin = plugin(&[("enforce", "baseline"), ("audit", "baseline")]);
    let pod = json!({"metadata": {"name": "p"}, "spec": {"hostPID": true, "containers": [{"name": "c"}]}});
    let mut write = Write::create("", "pods", pod);
    assert!(plugin.validate(&write.attributes()).await.is_err());
    let annotations = write.context.audit_annotations();
    let annotations: Vec<(&str, &str)> =
        annotations.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    let reason = "would violate PodSecurity \"baseline:latest\": host namespaces (hostPID=true)";
    let expected = [
        ("pod-security.kubernetes.io/enforce-policy", "baseline:latest"),
        ("pod-security.kubernetes.io/audit-violations", reason),
    ];
    assert_eq!(annotations, expected);
}

/// As upstream's `EvaluatePodsInNamespace`.
#[tokio::test]
async fn tightening_a_namespace_warns_about_existing_pods() {
    let pod = |name: &str, field: &str| {
        let spec = json!({field: true, "containers": [{"name": "c"}]});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "a"}, "spec": spec})
    };
    let good = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "g", "namespace": "a"}, "spec": {}});
    let pods = vec![pod("z", "hostPID"), pod("y", "hostIPC"), pod("b", "hostPID"), good];
    let plugin = plugin_with_store(FakeStore::cached(pods));
    let namespace =
        |level: &str| json!({"metadata": {"name": "a", "labels": {"pod-security.kubernetes.io/enforce": level}}});
    let warnings_for = async |old: &str, new: &str| {
        let mut write = Write::update("", "namespaces", namespace(old), namespace(new));
        plugin.validate(&write.attributes()).await.unwrap();
        write.context.warnings()
    };
    let warnings = [
        "existing pods in namespace \"a\" violate the new PodSecurity enforce level \"baseline:latest\"",
        "b (and 2 other pods): host namespaces",
    ];
    assert_eq!(warnings_for("privileged", "baseline").await, warnings);
    for (old, new) in [("baseline", "baseline"), ("restricted", "baseline"), ("baseline", "privileged")] {
        assert!(warnings_for(old, new).await.is_empty(), "{old} to {new}");
    }
}

#[tokio::test]
async fn configuration_sets_defaults_and_exemptions() {
    let mut plugin = plugin(&[]);
    let pod = || json!({"metadata": {"name": "p"}, "spec": {"hostPID": true, "containers": [{"name": "c"}]}});
    assert!(validate_pod(&plugin, pod()).await.is_ok());
    let configuration = json!({
        "apiVersion": "pod-security.admission.config.k8s.io/v1",
        "kind": "PodSecurityConfiguration",
        "defaults": {"enforce": "baseline"},
        "exemptions": {"usernames": ["alice"], "runtimeClasses": ["sandboxed"]},
    });
    plugin.configure(Some(configuration)).unwrap();
    assert!(validate_pod(&plugin, pod()).await.is_err());
    let create_as = |name: &str| Write::create("", "pods", pod()).with_user(crate::types::UserInfo::new(name, &[]));
    assert!(create_as("alice").validate(&plugin).await.is_ok());
    assert!(create_as("bob").validate(&plugin).await.is_err());
    let mut sandboxed = pod();
    sandboxed["spec"]["runtimeClassName"] = json!("sandboxed");
    assert!(validate_pod(&plugin, sandboxed).await.is_ok());
}
