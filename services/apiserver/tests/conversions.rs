//! Custom resources with several versions and a conversion webhook.

use serde_json::{Value, json};

use crate::harness::Cluster;
use crate::hook::Hook;
use crate::ownership::{apply_conflict, apply_ok, managers};

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const CRD_NAME: &str = "endpoints.stable.example.com";

/// The definition from the conformance tests: `hostPort` in v1 is `host` and `port` in v2. All are selectable fields.
fn crd(hook: &Hook, storage_version: &str) -> Value {
    let version = |name: &str, fields: &[&str]| {
        let properties: serde_json::Map<String, Value> =
            fields.iter().map(|field| ((*field).to_owned(), json!({"type": "string"}))).collect();
        let schema = json!({"openAPIV3Schema": {"type": "object", "properties": properties}});
        let selectable: Vec<Value> = fields.iter().map(|field| json!({"jsonPath": format!(".{field}")})).collect();
        json!({
            "name": name, "served": true, "storage": name == storage_version, "schema": schema, "selectableFields": selectable,
        })
    };
    let webhook =
        json!({"clientConfig": hook.url_config("/crdconvert"), "conversionReviewVersions": ["v1", "v1beta1"]});
    json!({
        "metadata": {"name": CRD_NAME},
        "spec": {
            "group": "stable.example.com", "scope": "Namespaced",
            "names": {"plural": "endpoints", "singular": "endpoint", "kind": "Endpoint"},
            "versions": [version("v1", &["hostPort"]), version("v2", &["host", "port"])],
            "conversion": {"strategy": "Webhook", "webhook": webhook},
        },
    })
}

/// The conversion that the conformance tests' webhook performs.
fn convert(_: &str, request: &Value) -> Option<Value> {
    let to = &request["desiredAPIVersion"];
    let convert = |object: &Value| {
        let mut object = object.clone();
        let fields = object.as_object_mut().unwrap();
        if to == "stable.example.com/v2" {
            let host_port = fields.remove("hostPort").unwrap_or_default();
            let (host, port) = host_port.as_str().and_then(|host_port| host_port.split_once(':')).unwrap_or_default();
            fields.extend([("host".to_owned(), json!(host)), ("port".to_owned(), json!(port))]);
        } else {
            let (host, port) = (fields.remove("host").unwrap_or_default(), fields.remove("port").unwrap_or_default());
            let host_port = format!("{}:{}", host.as_str().unwrap_or_default(), port.as_str().unwrap_or_default());
            fields.insert("hostPort".to_owned(), json!(host_port));
        }
        object["apiVersion"] = to.clone();
        object
    };
    let converted: Vec<Value> = request["objects"].as_array().unwrap().iter().map(convert).collect();
    Some(json!({"result": {"status": "Success"}, "convertedObjects": converted}))
}

fn collection_path(version: &str) -> String {
    format!("/apis/stable.example.com/{version}/namespaces/a/endpoints")
}

/// The `apiVersion`, `host` and `port` of a v2 object.
fn v2_fields(object: &Value) -> (&Value, &Value, &Value) {
    (&object["apiVersion"], &object["host"], &object["port"])
}

#[tokio::test]
async fn every_version_serves_every_stored_object() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let hook = Hook::start(convert).await;
    let created = cluster.post(CRDS, &crd(&hook, "v1")).await;
    assert_eq!(created.status, 201, "{}", created.text);
    cluster
        .wait_for("v2 is served", || async { (cluster.get(&collection_path("v2")).await.status == 200).then_some(()) })
        .await;
    let expected = (&json!("stable.example.com/v2"), &json!("localhost"), &json!("8080"));

    let mut watch = cluster.watch(&format!("{}?watch=true", collection_path("v2"))).await;
    let created =
        cluster.post(&collection_path("v1"), &json!({"metadata": {"name": "one"}, "hostPort": "localhost:8080"})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let fetched = cluster.get(&format!("{}/one", collection_path("v2"))).await.json();
    assert_eq!(v2_fields(&fetched), expected);
    assert_eq!(fetched["hostPort"], Value::Null);
    assert_eq!(v2_fields(&watch.next().await.unwrap()["object"]), expected);

    // Existing objects keep their stored version when the storage version changes.
    let versions = &crd(&hook, "v2")["spec"]["versions"];
    let changed = cluster.merge_patch(&format!("{CRDS}/{CRD_NAME}"), &json!({"spec": {"versions": versions}})).await;
    assert_eq!(changed.status, 200, "{}", changed.text);
    let created =
        cluster.post(&collection_path("v1"), &json!({"metadata": {"name": "two"}, "hostPort": "localhost:8080"})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(created.json()["hostPort"], "localhost:8080");
    let list = cluster.get(&collection_path("v2")).await.json();
    assert_eq!(list["items"].as_array().unwrap().iter().map(v2_fields).collect::<Vec<_>>(), [expected, expected]);
    let list = cluster.get(&collection_path("v1")).await.json();
    let host_ports: Vec<&Value> = list["items"].as_array().unwrap().iter().map(|item| &item["hostPort"]).collect();
    assert_eq!(host_ports, ["localhost:8080", "localhost:8080"]);

    // They are converted when they are next written, even without changes.
    let path = format!("{}/one", collection_path("v1"));
    assert!(cluster.noop_update_writes(&path).await && !cluster.noop_update_writes(&path).await);
    let stored = cluster.stored_value("/registry/stable.example.com/endpoints/a/one").await;
    assert_eq!(v2_fields(&serde_json::from_slice(&stored).unwrap()), expected);

    let patched = cluster.merge_patch(&format!("{}/one", collection_path("v2")), &json!({"port": "9090"})).await;
    assert_eq!((patched.status, &patched.json()["port"]), (200, &json!("9090")));
    assert_eq!(cluster.get(&format!("{}/one", collection_path("v1"))).await.json()["hostPort"], "localhost:9090");
}

#[tokio::test]
async fn conversion_errors_match_upstream() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let hook = Hook::start(|_, _| Some(json!({"result": {"status": "Failure", "message": "no idea"}}))).await;
    cluster.post(CRDS, &crd(&hook, "v1")).await;
    cluster
        .wait_for("v2 is served", || async { (cluster.get(&collection_path("v2")).await.status == 200).then_some(()) })
        .await;
    cluster.post(&collection_path("v1"), &json!({"metadata": {"name": "one"}, "hostPort": "localhost:8080"})).await;
    let rejected = cluster.get(&format!("{}/one", collection_path("v2"))).await;
    assert_eq!(rejected.status, 500);
    let reason = "conversion webhook for stable.example.com/v1, Kind=Endpoint failed: no idea";
    assert_eq!(rejected.message(), reason);
}

#[tokio::test]
async fn managed_fields_convert_through_the_webhook() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let hook = Hook::start(convert).await;
    cluster.post(CRDS, &crd(&hook, "v1")).await;
    cluster
        .wait_for("v2 is served", || async { (cluster.get(&collection_path("v2")).await.status == 200).then_some(()) })
        .await;
    let endpoint = |version: &str, field: &str, value: &str| {
        let api_version = format!("stable.example.com/{version}");
        json!({"apiVersion": api_version, "kind": "Endpoint", "metadata": {"name": "e"}, field: value})
    };
    let [v1, v2] = ["v1", "v2"].map(|version| format!("{}/e", collection_path(version)));
    apply_ok(&cluster, &v1, "old", &endpoint("v1", "hostPort", "h:1")).await;
    assert!(hook.requests("/crdconvert").is_empty());
    assert_eq!(apply_conflict(&cluster, &v2, "new", &endpoint("v2", "port", "2")).await, r#""old": .hostPort"#);

    apply_ok(&cluster, &v2, "new", &endpoint("v2", "port", "1")).await;
    let omitted = apply_ok(&cluster, &v2, "new", &endpoint("v2", "host", "h")).await;
    assert_eq!(omitted["port"], "1");
    let updated = cluster.merge_patch(&format!("{v2}?fieldManager=third"), &json!({"port": "3"})).await;
    assert_eq!(managers(&updated.json()), ["new", "third"]);
}

/// The steps and expectations are those of the conformance test "CustomResourceFieldSelectors".
#[tokio::test]
async fn selects_by_fields_known_only_after_conversion() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let hook = Hook::start(convert).await;
    let created = cluster.post(CRDS, &crd(&hook, "v1")).await;
    assert_eq!(created.status, 201, "{}", created.text);
    cluster
        .wait_for("v2 is served", || async { (cluster.get(&collection_path("v2")).await.status == 200).then_some(()) })
        .await;
    let [host, host_and_port, v1_host_port] =
        [("v2", "host%3Dhost1"), ("v2", "host%3Dhost1,port%3D80"), ("v1", "hostPort%3Dhost1:80")]
            .map(|(version, selector)| format!("{}?fieldSelector={selector}", collection_path(version)));
    let mut v2_watch = cluster.watch(&format!("{host}&watch=true")).await;
    for (name, host, port) in [("a", "host1", "80"), ("b", "host1", "8080"), ("c", "host2", "80")] {
        let created = cluster
            .post(&collection_path("v2"), &json!({"metadata": {"name": name}, "host": host, "port": port}))
            .await;
        assert_eq!(created.status, 201, "{}", created.text);
    }
    let names = async |path: &str| -> Vec<String> {
        let list = cluster.get(path).await.json();
        let items = list["items"].as_array().unwrap();
        items.iter().map(|item| item["metadata"]["name"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(names(&host).await, ["a", "b"]);
    assert_eq!(names(&host_and_port).await, ["a"]);
    assert_eq!(names(&v1_host_port).await, ["a"]);

    let mut v1_watch = cluster.watch(&format!("{v1_host_port}&watch=true")).await;
    let change = |kind: &str, name: &str| (kind.to_owned(), name.to_owned());
    assert_eq!(v1_watch.next_change().await, change("ADDED", "a"));
    let deleted = cluster.delete(&host_and_port).await;
    assert_eq!(deleted.status, 200, "{}", deleted.text);
    assert_eq!(v1_watch.next_change().await, change("DELETED", "a"));
    let patched = cluster.merge_patch(&format!("{}/b", collection_path("v2")), &json!({"host": "host2"})).await;
    assert_eq!(patched.status, 200, "{}", patched.text);
    assert_eq!(names(&host).await, Vec::<String>::new());
    for (kind, name) in [("ADDED", "a"), ("ADDED", "b"), ("DELETED", "a"), ("DELETED", "b")] {
        assert_eq!(v2_watch.next_change().await, change(kind, name));
    }
}

#[tokio::test]
async fn watchers_of_one_version_share_a_conversion() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let hook = Hook::start(convert).await;
    let validator = Hook::start(|_, _| Some(json!({"allowed": true}))).await;
    let created = cluster.post(CRDS, &crd(&hook, "v1")).await;
    assert_eq!(created.status, 201, "{}", created.text);
    cluster
        .wait_for("v2 is served", || async { (cluster.get(&collection_path("v2")).await.status == 200).then_some(()) })
        .await;
    let rule = json!({
        "apiGroups": ["stable.example.com"], "apiVersions": ["v2"], "operations": ["CREATE"], "resources": ["endpoints"],
    });
    for phase in ["mutating", "validating"] {
        let webhook = |name: &str| {
            json!({
                "name": format!("{name}.example.com"), "clientConfig": validator.url_config(&format!("/{phase}")), "rules": [rule],
                "matchPolicy": "Equivalent", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            })
        };
        let webhooks = ["a", "b", "c"].map(webhook);
        let path = format!("/apis/admissionregistration.k8s.io/v1/{phase}webhookconfigurations");
        let created = cluster.post(&path, &json!({"metadata": {"name": phase}, "webhooks": webhooks})).await;
        assert_eq!(created.status, 201, "{}", created.text);
    }
    let initial_calls = hook.requests("/crdconvert").len();
    let created =
        cluster.post(&collection_path("v1"), &json!({"metadata": {"name": "one"}, "hostPort": "localhost:8080"})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    for path in ["/mutating", "/validating"] {
        let hosts: Vec<Value> =
            validator.requests(path).iter().map(|request| request["object"]["host"].clone()).collect();
        assert_eq!(hosts, ["localhost"; 3], "{path}");
    }
    // One conversion for the object as received, and one for the version to store.
    assert_eq!(hook.requests("/crdconvert").len() - initial_calls, 2);
}

#[tokio::test]
async fn patch_is_not_repeated_if_its_response_fails_to_convert() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let failed = std::sync::atomic::AtomicBool::new(false);
    let hook = Hook::start(move |path, request| {
        let is_response = request["objects"][0]["hostPort"] == "h:2";
        if is_response && !failed.swap(true, std::sync::atomic::Ordering::Relaxed) {
            return Some(json!({"result": {"status": "Failure", "message": "once"}}));
        }
        convert(path, request)
    })
    .await;
    cluster.post(CRDS, &crd(&hook, "v1")).await;
    cluster
        .wait_for("v2 is served", || async { (cluster.get(&collection_path("v2")).await.status == 200).then_some(()) })
        .await;
    let object = json!({"metadata": {"name": "one", "finalizers": ["a/a", "a/b"]}, "host": "h", "port": "1"});
    assert_eq!(cluster.post(&collection_path("v2"), &object).await.status, 201);
    let patch =
        json!([{"op": "remove", "path": "/metadata/finalizers/0"}, {"op": "add", "path": "/port", "value": "2"}]);
    let (path, content_type) =
        (format!("{}/one", collection_path("v2")), [("content-type", "application/json-patch+json")]);
    assert_eq!(cluster.send("PATCH", &path, &content_type, patch.to_string()).await.status, 500);
    assert_eq!(cluster.get(&path).await.json()["metadata"]["finalizers"], json!(["a/b"]));
}
