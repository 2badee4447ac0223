//! Expected usage, from Kubernetes' evaluators and a recorded cluster.

use serde_json::{Value, json};

use super::*;

/// A cluster at noon, with one device class that has an extended resource, and one Pod.
struct FakeCluster(Value);

impl EvaluatorContext for FakeCluster {
    fn now(&self) -> Timestamp {
        "2026-01-01T12:00:00Z".parse().unwrap()
    }
    fn extended_resource(&self, device_class: &str) -> Option<String> {
        (device_class == "gpu").then(|| "example.com/gpu".to_owned())
    }
    fn pod(&self, _: &str, name: &str) -> Option<Value> {
        Some(self.0.clone()).filter(|pod| pod["metadata"]["name"] == name)
    }
}

fn evaluator(resource: &str) -> Evaluator {
    let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
    Evaluator::of(&GroupResource::new(group, plural)).unwrap()
}

fn formatted(amounts: &Resources) -> String {
    amounts.iter().map(|(limit, amount)| format!("{limit}={amount}")).collect::<Vec<_>>().join(" ")
}

fn usage(resource: &str, object: &Value) -> String {
    formatted(&evaluator(resource).usage(object, &FakeCluster(Value::Null)))
}

/// The usage of Pods under a quota with this spec.
fn used(spec: Value, pods: &[Value]) -> String {
    formatted(&evaluator("pods").used(&json!({"spec": spec}), pods.to_vec(), &FakeCluster(Value::Null)))
}

fn pod(spec: Value, phase: &str) -> Value {
    json!({"metadata": {"name": "p"}, "spec": spec, "status": {"phase": phase}})
}

fn spec_with_resources(requests: Value, limits: Value) -> Value {
    json!({"containers": [{"name": "c", "resources": {"requests": requests, "limits": limits}}]})
}

#[test]
fn limits_map_to_counted_resources() {
    let counted = |limit: &str| counted_resources(limit).iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    assert_eq!(counted("count/deployments.apps"), "deployments.apps");
    assert_eq!(counted("count/widgets.shop.example.com"), "widgets.shop.example.com");
    for name in ["pods", "services", "configmaps", "secrets", "resourcequotas", "replicationcontrollers"] {
        assert_eq!((counted(name), counted(&format!("count/{name}"))), (name.to_owned(), name.to_owned()));
    }
    for limit in ["cpu", "requests.memory", "limits.ephemeral-storage", "hugepages-2Mi", "requests.hugepages-2Mi"] {
        assert_eq!(counted(limit), "pods", "{limit}");
    }
    for limit in ["services.nodeports", "services.loadbalancers"] {
        assert_eq!(counted(limit), "services");
    }
    for limit in ["persistentvolumeclaims", "requests.storage", "gold.storageclass.storage.k8s.io/requests.storage"] {
        assert_eq!(counted(limit), "persistentvolumeclaims", "{limit}");
    }
    assert_eq!(counted("gpu.deviceclass.resource.k8s.io/devices"), "resourceclaims.resource.k8s.io");
    assert_eq!(counted("requests.example.com/gpu"), "pods resourceclaims.resource.k8s.io");
    for limit in ["count/events", "count/events.events.k8s.io", "limits.hugepages-2Mi", "deployments", "nonsense"] {
        assert_eq!(counted(limit), "", "{limit}");
    }
}

#[test]
fn a_pod_is_charged_until_it_terminates() {
    let spec = spec_with_resources(
        json!({"cpu": "500m", "memory": "252Mi", "example.com/dongle": "2", "hugepages-2Mi": "4Mi"}),
        json!({"cpu": "1"}),
    );
    let running = pod(spec, "Running");
    assert_eq!(
        usage("pods", &running),
        "count/pods=1 cpu=500m hugepages-2Mi=4Mi limits.cpu=1 memory=252Mi pods=1 requests.cpu=500m \
         requests.example.com/dongle=2 requests.hugepages-2Mi=4Mi requests.memory=252Mi"
    );
    let mut terminated = running.clone();
    terminated["status"]["phase"] = json!("Succeeded");
    assert_eq!(usage("pods", &terminated), "count/pods=1");
    // A lost node cannot confirm that its Pod is gone.
    for (deleted, is_charged) in [("2026-01-01T11:59:40Z", true), ("2026-01-01T11:59:20Z", false)] {
        let mut stuck = running.clone();
        stuck["metadata"] = json!({"deletionTimestamp": deleted, "deletionGracePeriodSeconds": 30});
        assert_eq!(usage("pods", &stuck) != "count/pods=1", is_charged, "{deleted}");
    }
}

#[test]
fn usage_sums_objects_in_scope() {
    // As recorded in the scenario `quota-scopes`.
    let small = spec_with_resources(json!({"cpu": "10m"}), json!({}));
    let mut with_deadline = small.clone();
    with_deadline["activeDeadlineSeconds"] = json!(3600);
    let pods = [json!({"containers": [{"name": "c"}]}), small, with_deadline].map(|spec| pod(spec, "Running"));
    let scoped = |scope: &str| used(json!({"hard": {"pods": "5", "cpu": "1"}, "scopes": [scope]}), &pods);
    assert_eq!(scoped("BestEffort"), "cpu=0 pods=1");
    assert_eq!(scoped("NotBestEffort"), "cpu=20m pods=2");
    assert_eq!(scoped("Terminating"), "cpu=10m pods=1");
    assert_eq!(scoped("NotTerminating"), "cpu=10m pods=2");
    assert_eq!(used(json!({"hard": {"count/pods": "5", "secrets": "1"}}), &pods), "count/pods=3");
    // Objects to which the scope does not apply are not counted.
    let quota = json!({"spec": {"hard": {"services": "1"}, "scopes": ["BestEffort"]}});
    assert_eq!(formatted(&evaluator("services").used(&quota, [json!({})], &FakeCluster(Value::Null))), "services=0");
}

#[test]
fn scopes_select_by_class_and_by_affinity() {
    let classes = ["high", "low", ""].map(|class| pod(json!({"priorityClassName": class}), "Running"));
    let by_class = |operator: &str, values: &[&str]| {
        let expression = json!({"scopeName": "PriorityClass", "operator": operator, "values": values});
        used(json!({"hard": {"pods": "9"}, "scopeSelector": {"matchExpressions": [expression]}}), &classes)
    };
    assert_eq!(by_class("In", &["high"]), "pods=1");
    assert_eq!(by_class("NotIn", &["high"]), "pods=2");
    assert_eq!(by_class("Exists", &[]), "pods=2");
    assert_eq!(by_class("DoesNotExist", &[]), "pods=1");

    let term = json!({"topologyKey": "zone", "namespaceSelector": {}});
    let by_selector = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    let by_name = json!({"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
        {"weight": 1, "podAffinityTerm": {"topologyKey": "zone", "namespaces": ["other"]}}]}});
    let same_namespace =
        json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "zone"}]}});
    let pods = [by_selector, by_name, same_namespace].map(|affinity| pod(json!({"affinity": affinity}), "Running"));
    assert_eq!(used(json!({"hard": {"pods": "9"}, "scopes": ["CrossNamespacePodAffinity"]}), &pods), "pods=2");
}

#[test]
fn missing_resources_message_matches_upstream() {
    let missing = |limits: &[&str], spec: Value| evaluator("pods").missing(limits, &json!({"spec": spec}));
    let bare = || json!({"containers": [{"name": "c"}]});
    assert_eq!(
        missing(&["requests.cpu", "limits.memory", "pods"], bare()).unwrap(),
        "limits.memory for: c; requests.cpu for: c"
    );
    assert_eq!(missing(&["requests.ephemeral-storage"], bare()), None);
    assert_eq!(missing(&["cpu"], spec_with_resources(json!({"cpu": "1"}), json!({}))), None);
    let pod_level = json!({"containers": [{"name": "c"}], "resources": {"requests": {"cpu": "1"}}});
    assert_eq!(missing(&["cpu", "memory"], pod_level), None);
}

#[test]
fn services_count_node_ports_and_load_balancers() {
    let service = |overrides: Value| {
        let mut spec = json!({"ports": [{"port": 1, "nodePort": 30001}, {"port": 2}]});
        spec.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
        let usage = evaluator("services").usage(&json!({"spec": spec}), &FakeCluster(Value::Null));
        ["services", "services.loadbalancers", "services.nodeports"].map(|limit| usage[limit].value())
    };
    assert_eq!(service(json!({"type": "ClusterIP"})), [1, 0, 0]);
    assert_eq!(service(json!({"type": "NodePort"})), [1, 0, 2]);
    assert_eq!(service(json!({"type": "LoadBalancer"})), [1, 1, 2]);
    assert_eq!(service(json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false})), [1, 1, 1]);
}

#[test]
fn claims_count_storage_per_class() {
    let claim = |storage: &str, allocated: Option<&str>| {
        let status = allocated.map(|allocated| json!({"allocatedResources": {"storage": allocated}}));
        json!({"spec": {"storageClassName": "gold", "resources": {"requests": {"storage": storage}}}, "status": status})
    };
    assert_eq!(
        usage("persistentvolumeclaims", &claim("1Gi", None)),
        "count/persistentvolumeclaims=1 gold.storageclass.storage.k8s.io/persistentvolumeclaims=1 \
         gold.storageclass.storage.k8s.io/requests.storage=1Gi persistentvolumeclaims=1 requests.storage=1Gi"
    );
    let storage = |claim: &Value| {
        let usage = evaluator("persistentvolumeclaims").usage(claim, &FakeCluster(Value::Null));
        usage["requests.storage"].to_string()
    };
    assert_eq!(storage(&claim("1Gi", Some("2Gi"))), "2Gi");
    assert_eq!(storage(&claim("2Gi", Some("1Gi"))), "2Gi");
    assert_eq!(storage(&claim("1500m", None)), "2");
}

#[test]
fn claims_match_desired_and_current_attributes_class() {
    let claim = json!({
        "spec": {"volumeAttributesClassName": "gold"}, "status": {"currentVolumeAttributesClassName": "silver"},
    });
    let is_in_scope = |operator: &str, values: &[&str], claim: &Value| {
        let expression = json!({"scopeName": "VolumeAttributesClass", "operator": operator, "values": values});
        let quota = json!({"spec": {"scopeSelector": {"matchExpressions": [expression]}}});
        evaluator("persistentvolumeclaims").is_in_scope(&quota, claim)
    };
    assert!(is_in_scope("In", &["gold"], &claim) && is_in_scope("In", &["silver"], &claim));
    assert!(!is_in_scope("In", &["tin"], &claim) && is_in_scope("NotIn", &["gold"], &claim));
    assert!(is_in_scope("Exists", &[], &claim) && !is_in_scope("DoesNotExist", &[], &claim));
    assert!(is_in_scope("DoesNotExist", &[], &json!({})) && is_in_scope("NotIn", &["gold"], &json!({})));
}

#[test]
fn device_claims_count_their_maximum_allocation() {
    let devices = |requests: Value| {
        let claim = json!({"spec": {"devices": {"requests": requests}}});
        let usage = evaluator("resourceclaims.resource.k8s.io").usage(&claim, &FakeCluster(Value::Null));
        formatted(&usage.into_iter().filter(|(limit, _)| limit.ends_with("/devices")).collect())
    };
    let exactly =
        |class: &str, count: i32| json!({"deviceClassName": class, "allocationMode": "ExactCount", "count": count});
    let all = json!({"deviceClassName": "gpu", "allocationMode": "All"});
    assert_eq!(devices(json!([{"exactly": exactly("gpu", 2)}])), "gpu.deviceclass.resource.k8s.io/devices=2");
    assert_eq!(devices(json!([{"exactly": all}])), "gpu.deviceclass.resource.k8s.io/devices=32");
    assert_eq!(
        devices(
            json!([{"firstAvailable": [exactly("gpu", 2), exactly("gpu", 3), exactly("tpu", 1)]}, {"exactly": exactly("gpu", 1)}])
        ),
        "gpu.deviceclass.resource.k8s.io/devices=4 tpu.deviceclass.resource.k8s.io/devices=1"
    );
}

#[test]
fn extended_resources_charged_to_a_pod_are_not_counted_twice() {
    let mut pod = pod(spec_with_resources(json!({"example.com/gpu": "2"}), json!({})), "Pending");
    pod["metadata"] = json!({"name": "p", "uid": "u"});
    let cluster = FakeCluster(pod);
    let request = json!({"exactly": {"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 2}});
    let mut claim = json!({"metadata": {"name": "c"}, "spec": {"devices": {"requests": [request]}}});
    let requested = |claim: &Value| {
        let usage = evaluator("resourceclaims.resource.k8s.io").usage(claim, &cluster);
        formatted(&usage.into_iter().filter(|(limit, _)| limit.starts_with("requests.")).collect())
    };
    let implicit = "requests.deviceclass.resource.kubernetes.io/gpu=2";
    assert_eq!(requested(&claim), format!("{implicit} requests.example.com/gpu=2"));
    claim["metadata"] = json!({
        "name": "c", "annotations": {"resource.kubernetes.io/extended-resource-claim": "true"},
        "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u", "controller": true}],
    });
    assert_eq!(requested(&claim), implicit);
}
