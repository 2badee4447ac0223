//! Custom resources with several versions and a conversion webhook.

use serde_json::{Value, json};

use crate::harness::Cluster;
use crate::hook::Hook;
use crate::ownership::{applied, conflict, managers};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const NAME: &str = "endpoints.stable.example.com";

/// The definition from the conformance tests: `hostPort` in v1 is `host` and `port` in v2. All are selectable fields.
fn definition(hook: &Hook, stored: &str) -> Value {
    let version = |name: &str, fields: &[&str]| {
        let properties: serde_json::Map<String, Value> =
            fields.iter().map(|field| ((*field).to_owned(), json!({"type": "string"}))).collect();
        let schema = json!({"openAPIV3Schema": {"type": "object", "properties": properties}});
        let selectable: Vec<Value> = fields.iter().map(|field| json!({"jsonPath": format!(".{field}")})).collect();
        json!({
            "name": name, "served": true, "storage": name == stored, "schema": schema, "selectableFields": selectable,
        })
    };
    let webhook = json!({"clientConfig": hook.at("/crdconvert"), "conversionReviewVersions": ["v1", "v1beta1"]});
    json!({
        "metadata": {"name": NAME},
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
            let both = fields.remove("hostPort").unwrap_or_default();
            let (host, port) = both.as_str().and_then(|both| both.split_once(':')).unwrap_or_default();
            fields.extend([("host".to_owned(), json!(host)), ("port".to_owned(), json!(port))]);
        } else {
            let (host, port) = (fields.remove("host").unwrap_or_default(), fields.remove("port").unwrap_or_default());
            let both = format!("{}:{}", host.as_str().unwrap_or_default(), port.as_str().unwrap_or_default());
            fields.insert("hostPort".to_owned(), json!(both));
        }
        object["apiVersion"] = to.clone();
        object
    };
    let converted: Vec<Value> = request["objects"].as_array().unwrap().iter().map(convert).collect();
    Some(json!({"result": {"status": "Success"}, "convertedObjects": converted}))
}

fn at(version: &str) -> String {
    format!("/apis/stable.example.com/{version}/namespaces/a/endpoints")
}

/// The parts of a v2 object.
fn parts(object: &Value) -> (&Value, &Value, &Value) {
    (&object["apiVersion"], &object["host"], &object["port"])
}

#[tokio::test]
async fn every_version_serves_every_stored_object() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let hook = Hook::start(convert).await;
    let created = cluster.post(DEFINITIONS, &definition(&hook, "v1")).await;
    assert_eq!(created.status, 201, "{}", created.text);
    cluster.wait_for("v2 is served", || async { (cluster.get(&at("v2")).await.status == 200).then_some(()) }).await;
    let second = (&json!("stable.example.com/v2"), &json!("localhost"), &json!("8080"));

    let mut watch = cluster.watch(&format!("{}?watch=true", at("v2"))).await;
    let created = cluster.post(&at("v1"), &json!({"metadata": {"name": "one"}, "hostPort": "localhost:8080"})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let read = cluster.get(&format!("{}/one", at("v2"))).await.json();
    assert_eq!(parts(&read), second);
    assert_eq!(read["hostPort"], Value::Null);
    assert_eq!(parts(&watch.next().await.unwrap()["object"]), second);

    // Existing objects keep their stored version when the storage version changes.
    let versions = &definition(&hook, "v2")["spec"]["versions"];
    let changed = cluster.merge(&format!("{DEFINITIONS}/{NAME}"), &json!({"spec": {"versions": versions}})).await;
    assert_eq!(changed.status, 200, "{}", changed.text);
    let created = cluster.post(&at("v1"), &json!({"metadata": {"name": "two"}, "hostPort": "localhost:8080"})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(created.json()["hostPort"], "localhost:8080");
    let list = cluster.get(&at("v2")).await.json();
    assert_eq!(list["items"].as_array().unwrap().iter().map(parts).collect::<Vec<_>>(), [second, second]);
    let list = cluster.get(&at("v1")).await.json();
    let all: Vec<&Value> = list["items"].as_array().unwrap().iter().map(|item| &item["hostPort"]).collect();
    assert_eq!(all, ["localhost:8080", "localhost:8080"]);

    // They are converted when they are next written, even without changes.
    let one = format!("{}/one", at("v1"));
    assert!(cluster.rewrite(&one).await && !cluster.rewrite(&one).await);
    let stored = cluster.stored("/registry/stable.example.com/endpoints/a/one").await;
    assert_eq!(parts(&serde_json::from_slice(&stored).unwrap()), second);

    let moved = cluster.merge(&format!("{}/one", at("v2")), &json!({"port": "9090"})).await;
    assert_eq!((moved.status, &moved.json()["port"]), (200, &json!("9090")));
    assert_eq!(cluster.get(&format!("{}/one", at("v1"))).await.json()["hostPort"], "localhost:9090");
}

#[tokio::test]
async fn conversion_errors_match_upstream() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let hook = Hook::start(|_, _| Some(json!({"result": {"status": "Failure", "message": "no idea"}}))).await;
    cluster.post(DEFINITIONS, &definition(&hook, "v1")).await;
    cluster.wait_for("v2 is served", || async { (cluster.get(&at("v2")).await.status == 200).then_some(()) }).await;
    cluster.post(&at("v1"), &json!({"metadata": {"name": "one"}, "hostPort": "localhost:8080"})).await;
    let rejected = cluster.get(&format!("{}/one", at("v2"))).await;
    assert_eq!(rejected.status, 500);
    let reason = "conversion webhook for stable.example.com/v1, Kind=Endpoint failed: no idea";
    assert_eq!(rejected.message(), reason);
}

#[tokio::test]
async fn managed_fields_convert_through_the_webhook() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let hook = Hook::start(convert).await;
    cluster.post(DEFINITIONS, &definition(&hook, "v1")).await;
    cluster.wait_for("v2 is served", || async { (cluster.get(&at("v2")).await.status == 200).then_some(()) }).await;
    let endpoint = |version: &str, field: &str, value: &str| {
        let api_version = format!("stable.example.com/{version}");
        json!({"apiVersion": api_version, "kind": "Endpoint", "metadata": {"name": "e"}, field: value})
    };
    let [v1, v2] = ["v1", "v2"].map(|version| format!("{}/e", at(version)));
    applied(&cluster, &v1, "old", &endpoint("v1", "hostPort", "h:1")).await;
    assert!(hook.requests("/crdconvert").is_empty());
    assert_eq!(conflict(&cluster, &v2, "new", &endpoint("v2", "port", "2")).await, r#""old": .hostPort"#);

    applied(&cluster, &v2, "new", &endpoint("v2", "port", "1")).await;
    let omitted = applied(&cluster, &v2, "new", &endpoint("v2", "host", "h")).await;
    assert_eq!(omitted["port"], "1");
    let updated = cluster.merge(&format!("{v2}?fieldManager=third"), &json!({"port": "3"})).await;
    assert_eq!(managers(&updated.json()), ["new", "third"]);
}

/// The steps and expectations are those of the conformance test "CustomResourceFieldSelectors".
#[tokio::test]
async fn selects_by_fields_known_only_after_conversion() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let hook = Hook::start(convert).await;
    let created = cluster.post(DEFINITIONS, &definition(&hook, "v1")).await;
    assert_eq!(created.status, 201, "{}", created.text);
    cluster.wait_for("v2 is served", || async { (cluster.get(&at("v2")).await.status == 200).then_some(()) }).await;
    let [host, both, joined] =
        [("v2", "host%3Dhost1"), ("v2", "host%3Dhost1,port%3D80"), ("v1", "hostPort%3Dhost1:80")]
            .map(|(version, selector)| format!("{}?fieldSelector={selector}", at(version)));
    let mut early = cluster.watch(&format!("{host}&watch=true")).await;
    for (name, host, port) in [("a", "host1", "80"), ("b", "host1", "8080"), ("c", "host2", "80")] {
        let created = cluster.post(&at("v2"), &json!({"metadata": {"name": name}, "host": host, "port": port})).await;
        assert_eq!(created.status, 201, "{}", created.text);
    }
    let names = async |path: &str| -> Vec<String> {
        let list = cluster.get(path).await.json();
        let items = list["items"].as_array().unwrap();
        items.iter().map(|item| item["metadata"]["name"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(names(&host).await, ["a", "b"]);
    assert_eq!(names(&both).await, ["a"]);
    assert_eq!(names(&joined).await, ["a"]);

    let mut late = cluster.watch(&format!("{joined}&watch=true")).await;
    let change = |kind: &str, name: &str| (kind.to_owned(), name.to_owned());
    assert_eq!(late.change().await, change("ADDED", "a"));
    let gone = cluster.delete(&both).await;
    assert_eq!(gone.status, 200, "{}", gone.text);
    assert_eq!(late.change().await, change("DELETED", "a"));
    let moved = cluster.merge(&format!("{}/b", at("v2")), &json!({"host": "host2"})).await;
    assert_eq!(moved.status, 200, "{}", moved.text);
    assert_eq!(names(&host).await, Vec::<String>::new());
    for (kind, name) in [("ADDED", "a"), ("ADDED", "b"), ("DELETED", "a"), ("DELETED", "b")] {
        assert_eq!(early.change().await, change(kind, name));
    }
}

#[tokio::test]
async fn watchers_of_one_version_share_a_conversion() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let hook = Hook::start(convert).await;
    let validator = Hook::start(|_, _| Some(json!({"allowed": true}))).await;
    let created = cluster.post(DEFINITIONS, &definition(&hook, "v1")).await;
    assert_eq!(created.status, 201, "{}", created.text);
    cluster.wait_for("v2 is served", || async { (cluster.get(&at("v2")).await.status == 200).then_some(()) }).await;
    let rule = json!({
        "apiGroups": ["stable.example.com"], "apiVersions": ["v2"], "operations": ["CREATE"], "resources": ["endpoints"],
    });
    for sort in ["mutating", "validating"] {
        let webhook = |name: &str| {
            json!({
                "name": format!("{name}.example.com"), "clientConfig": validator.at(&format!("/{sort}")), "rules": [rule],
                "matchPolicy": "Equivalent", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            })
        };
        let webhooks = ["a", "b", "c"].map(webhook);
        let path = format!("/apis/admissionregistration.k8s.io/v1/{sort}webhookconfigurations");
        let created = cluster.post(&path, &json!({"metadata": {"name": sort}, "webhooks": webhooks})).await;
        assert_eq!(created.status, 201, "{}", created.text);
    }
    let before = hook.requests("/crdconvert").len();
    let created = cluster.post(&at("v1"), &json!({"metadata": {"name": "one"}, "hostPort": "localhost:8080"})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    for path in ["/mutating", "/validating"] {
        let hosts: Vec<Value> =
            validator.requests(path).iter().map(|request| request["object"]["host"].clone()).collect();
        assert_eq!(hosts, ["localhost"; 3], "{path}");
    }
    // One conversion for the object as received, and one for the version to store.
    assert_eq!(hook.requests("/crdconvert").len() - before, 2);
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
    cluster.post(DEFINITIONS, &definition(&hook, "v1")).await;
    cluster.wait_for("v2 is served", || async { (cluster.get(&at("v2")).await.status == 200).then_some(()) }).await;
    let object = json!({"metadata": {"name": "one", "finalizers": ["a/a", "a/b"]}, "host": "h", "port": "1"});
    assert_eq!(cluster.post(&at("v2"), &object).await.status, 201);
    let patch =
        json!([{"op": "remove", "path": "/metadata/finalizers/0"}, {"op": "add", "path": "/port", "value": "2"}]);
    let (path, form) = (format!("{}/one", at("v2")), [("content-type", "application/json-patch+json")]);
    assert_eq!(cluster.send("PATCH", &path, &form, patch.to_string()).await.status, 500);
    assert_eq!(cluster.get(&path).await.json()["metadata"]["finalizers"], json!(["a/b"]));
}
