//! Equal values in different notations. The expected results are those of kube-apiserver 1.37.2.

use serde_json::{Value, json};

use crate::harness::Cluster;
use crate::ownership::{V2, apply_crd, apply_ok, crd_version, managers, widget};

const GIB_IN_BYTES: &str = "1073741824";

fn pod_spec(memory: &str, argument: &str) -> Value {
    let container =
        json!({"name": "c", "image": "i:1", "args": [argument], "resources": {"limits": {"memory": memory}}});
    json!({"containers": [container]})
}

fn workload(pod_spec: &Value) -> Value {
    let labels = json!({"app": "a"});
    let template = json!({"metadata": {"labels": labels}, "spec": pod_spec});
    json!({"metadata": {"name": "a"}, "spec": {"selector": {"matchLabels": labels}, "template": template}})
}

#[tokio::test]
async fn an_equal_quantity_is_stored_without_a_new_generation() {
    let cluster = Cluster::shared().await;
    cluster.namespace("equal-generation").await;
    let deployments = "/apis/apps/v1/namespaces/equal-generation/deployments";
    cluster.post(deployments, &workload(&pod_spec("1Gi", "1Gi"))).await;

    // An argument is not a quantity, although it looks like one.
    for (memory, argument, generation) in [(GIB_IN_BYTES, "1Gi", 1), ("1Gi", GIB_IN_BYTES, 2), ("1G", GIB_IN_BYTES, 3)]
    {
        let response = cluster.merge_patch(&format!("{deployments}/a"), &workload(&pod_spec(memory, argument))).await;
        let patched = response.json();
        assert_eq!(patched["metadata"]["generation"], generation, "{}", response.text);
        assert_eq!(patched["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"]["memory"], memory);
    }
}

#[tokio::test]
async fn an_immutable_quantity_can_change_its_notation() {
    let cluster = Cluster::shared().await;
    cluster.namespace("equal-immutable").await;
    let sets = "/apis/apps/v1/namespaces/equal-immutable/statefulsets";
    let set = |storage: &str| {
        let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": storage}}});
        let mut set = workload(&pod_spec("1Gi", "a"));
        set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);
        set
    };
    cluster.post(sets, &set("1Gi")).await;

    for (storage, status) in [(GIB_IN_BYTES, 200), ("1G", 422)] {
        let response = cluster.merge_patch(&format!("{sets}/a"), &set(storage)).await;
        assert_eq!(response.status, status, "{}", response.text);
    }
}

#[tokio::test]
async fn a_resize_can_change_the_notation_of_a_resource_that_it_cannot_resize() {
    let cluster = Cluster::shared().await;
    cluster.namespace("equal-resize").await;
    let pods = "/api/v1/namespaces/equal-resize/pods";
    let pod = |storage: &str| {
        let amounts = json!({"ephemeral-storage": storage});
        let container = json!({"name": "c", "image": "i:1", "resources": {"limits": amounts, "requests": amounts}});
        json!({"metadata": {"name": "a"}, "spec": {"containers": [container]}})
    };
    cluster.post("/api/v1/namespaces/equal-resize/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let created = cluster.post(pods, &pod("1Gi")).await;
    assert_eq!(created.status, 201, "{}", created.text);

    let equal = cluster.merge_patch(&format!("{pods}/a/resize"), &pod(GIB_IN_BYTES)).await;
    assert_eq!(equal.json()["metadata"]["generation"], 1, "{}", equal.text);
    let different = cluster.merge_patch(&format!("{pods}/a/resize"), &pod("1G")).await;
    assert_eq!(different.status, 422, "{}", different.text);
}

#[tokio::test]
async fn two_managers_share_a_whole_number_with_a_decimal_point() {
    let cluster = Cluster::start().await;
    apply_crd(&cluster, &[crd_version("v2", &["a"])]).await;
    let config = widget("v2", json!({"a": 1.0}));

    apply_ok(&cluster, V2, "first", &config).await;
    assert_eq!(managers(&apply_ok(&cluster, V2, "second", &config).await), ["first", "second"]);
}
