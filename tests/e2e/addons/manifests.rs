//! `up --manifests`.

use std::fs;

use serde_json::json;
use trireme_testkit::Cluster;

use crate::support::without_add_ons;

const WIDGET: &str = "{apiVersion: example.com/v1, kind: Widget, metadata: {name: a, namespace: shop}, size: 1}";
const POD: &str =
    "{apiVersion: v1, kind: Pod, metadata: {name: a, namespace: shop}, spec: {containers: [{name: a, image: a}]}}";

#[test]
fn manifests_are_applied_at_every_start_with_definitions_first() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text);
    let cluster = Cluster::up(without_add_ons(&format!("--nodes=0 --manifests={}", directory.path().display())))?;

    // The description exceeds the 256 KiB that an object's annotations may hold.
    let schema =
        json!({"type": "object", "description": "x".repeat(300_000), "properties": {"size": {"type": "integer"}}});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"kind": "Widget", "plural": "widgets"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    });
    write("a.yaml", &format!("{WIDGET}\n---\n{POD}"))?;
    write("b.json", &definition.to_string())?;
    write("c.yml", "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")?;
    cluster.start()?;
    let size = || cluster.kubectl("get widget a --namespace=shop --output=jsonpath={.size}")?.ok();
    assert_eq!(size()?, "1");
    cluster.kubectl("get pod a --namespace=shop")?.ok()?;

    cluster.kubectl(r#"patch widget a --namespace=shop --type=merge --patch={"size":2}"#)?.ok()?;
    cluster.start()?;
    assert_eq!(size()?, "1");

    write("a.yaml", &WIDGET.replace("size: 1", "size: large"))?;
    let error = format!("{:#}", cluster.start().unwrap_err());
    assert!(error.contains("--manifests: failed to apply widget/a"), "{error}");
    assert_eq!(size()?, "1");
    cluster.kubectl("get pod a --namespace=shop")?.ok().map(drop)
}
