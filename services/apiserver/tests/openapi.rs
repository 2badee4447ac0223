//! OpenAPI for custom resources, as used by API clients and kubectl.

use prost::Message as _;
use serde_json::{Value, json};

use crate::harness::Cluster;

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const FOOS: &str = "foos.example.com";
const SWAGGER_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";

/// The definition of upstream's test "works for CRD with validation schema".
fn crd(versions: &[&str]) -> Value {
    let bar = json!({"type": "object", "required": ["name"], "properties": {
        "name": {"description": "Name of Bar.", "type": "string"},
        "age": {"description": "Age of Bar.", "type": "string"},
        "feeling": {"description": "Whether Bar is feeling great.", "type": "string", "enum": ["Great", "Down"]},
        "bazs": {"description": "List of Bazs.", "items": {"type": "string"}, "type": "array"},
    }});
    let bars = json!({"description": "List of Bars and their specs.", "type": "array", "items": bar});
    let schema = json!({"description": "Foo CRD for Testing", "type": "object", "properties": {
        "spec": {"type": "object", "description": "Specification of Foo", "properties": {"bars": bars}},
    }});
    let version = |(at, name): (usize, &&str)| json!({"name": name, "served": true, "storage": at == 0, "schema": {"openAPIV3Schema": schema}});
    json!({
        "metadata": {"name": FOOS},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": {"plural": "foos", "singular": "foo", "kind": "Foo"},
            "versions": versions.iter().enumerate().map(version).collect::<Vec<_>>(),
        },
    })
}

async fn swagger(cluster: &Cluster) -> Value {
    cluster.get("/openapi/v2").await.json()
}

async fn wait_for_definition(cluster: &Cluster, name: &str, should_exist: bool) -> Value {
    let poll = async || {
        let definition = swagger(cluster).await["definitions"][name].take();
        (definition.is_object() == should_exist).then_some(definition)
    };
    cluster.wait_for("the definition", poll).await
}

#[tokio::test]
async fn documents_track_crd_changes() {
    let cluster = Cluster::start().await;
    let before = swagger(&cluster).await;
    let created = cluster.post(CRDS, &crd(&["v1", "v2"])).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let mut published = wait_for_definition(&cluster, "com.example.v1.Foo", true).await;
    wait_for_definition(&cluster, "com.example.v2.Foo", true).await;
    // Compare as upstream's test does: apart from the common properties, the schema is as it was written.
    let properties = published["properties"].as_object_mut().unwrap();
    properties.retain(|name, _| !matches!(name.as_str(), "apiVersion" | "kind" | "metadata"));
    published.as_object_mut().unwrap().remove("x-kubernetes-group-version-kind");
    assert_eq!(published, crd(&["v1"])["spec"]["versions"][0]["schema"]["openAPIV3Schema"]);

    let index = cluster.get("/openapi/v3").await.json();
    let url = index["paths"]["apis/example.com/v1"]["serverRelativeURL"].as_str().unwrap();
    let document = cluster.get(url).await.json();
    let schema = &document["components"]["schemas"]["com.example.v1.Foo"];
    assert_eq!(
        schema["x-kubernetes-group-version-kind"],
        json!([{"group": "example.com", "kind": "Foo", "version": "v1"}])
    );
    let patch = &document["paths"]["/apis/example.com/v1/namespaces/{namespace}/foos/{name}"]["patch"];
    assert_eq!(patch["x-kubernetes-group-version-kind"]["kind"], "Foo");
    assert!(document["components"]["schemas"]["io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"].is_object());

    // A version that is no longer served disappears, and the other remains.
    let mut versions = crd(&["v1", "v2"])["spec"]["versions"].take();
    versions[1]["served"] = json!(false);
    cluster.merge_patch(&format!("{CRDS}/{FOOS}"), &json!({"spec": {"versions": versions}})).await;
    wait_for_definition(&cluster, "com.example.v2.Foo", false).await;
    wait_for_definition(&cluster, "com.example.v1.Foo", true).await;
    assert_eq!(cluster.get("/openapi/v3/apis/example.com/v2").await.status, 404);
    cluster.delete(&format!("{CRDS}/{FOOS}")).await;
    wait_for_definition(&cluster, "com.example.v1.Foo", false).await;
    assert!(swagger(&cluster).await == before, "the CRD's definitions should be removed");
}

/// The definition names in a protobuf document (gnostic's `OpenAPIv2.proto`).
#[derive(Clone, PartialEq, prost::Message)]
struct Document {
    #[prost(message, optional, tag = "9")]
    definitions: Option<Definitions>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Definitions {
    #[prost(message, repeated, tag = "1")]
    all: Vec<NamedSchema>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct NamedSchema {
    #[prost(string, tag = "1")]
    name: String,
}

#[tokio::test]
async fn protobuf_has_the_same_definitions() {
    let cluster = Cluster::start().await;
    cluster.post(CRDS, &crd(&["v1"])).await;
    wait_for_definition(&cluster, "com.example.v1.Foo", true).await;
    let encoded = cluster.get_bytes("/openapi/v2", &[("accept", SWAGGER_PROTOBUF)]).await;
    let document = Document::decode(&*encoded).unwrap();
    let mut names: Vec<String> = document.definitions.unwrap().all.into_iter().map(|entry| entry.name).collect();
    names.sort();
    let json = swagger(&cluster).await;
    let expected: Vec<&String> = json["definitions"].as_object().unwrap().keys().collect();
    assert_eq!(names.iter().collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn kubectl_explains_and_validates_custom_resources() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    cluster.post(CRDS, &crd(&["v1"])).await;
    wait_for_definition(&cluster, "com.example.v1.Foo", true).await;
    // The lines that upstream's test expects.
    for (field, lines) in [
        ("foos", ["Foo CRD for Testing", "apiVersion\t<string>", "Specification of Foo"]),
        (
            "foos.metadata",
            ["Standard object's metadata", "creationTimestamp\t<string>", "CreationTimestamp is a timestamp"],
        ),
        ("foos.spec.bars", ["List of Bars and their specs", "bazs\t<[]string>", "Name of Bar"]),
    ] {
        let output = cluster.kubectl(&["explain", field], "").ok().unwrap();
        assert!(lines.iter().all(|line| output.contains(line)), "{field}: {output}");
    }
    let stderr = cluster.kubectl(&["explain", "foos.spec.bars2"], "").stderr;
    assert!(stderr.contains("field \"bars2\" does not exist"), "{stderr}");
    let foo = |spec: Value| json!({"apiVersion": "example.com/v1", "kind": "Foo", "metadata": {"name": "f", "namespace": "a"}, "spec": spec});
    for verb in ["create", "apply"] {
        let rejected = cluster.kubectl(&[verb, "-f", "-"], &foo(json!({"foo": true})).to_string()).stderr;
        assert!(rejected.contains("unknown field \"spec.foo\""), "{verb}: {rejected}");
        let rejected = cluster.kubectl(&[verb, "-f", "-"], &foo(json!({"bars": [{"age": "10"}]})).to_string()).stderr;
        assert!(rejected.contains("spec.bars[0].name: Required value"), "{verb}: {rejected}");
    }
    cluster.kubectl(&["apply", "-f", "-"], &foo(json!({"bars": [{"name": "b"}]})).to_string()).ok().unwrap();
}
