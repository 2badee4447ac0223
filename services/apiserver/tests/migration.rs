//! An update that changes nothing rewrites an object with the current encryption key, storage version and defaults,
//! once.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::crds::{CRD, CRDS, CRONTABS, crd, wait_until_served};
use crate::harness::Cluster;

/// Restarts the API server with these providers for Secrets.
async fn restart(cluster: &mut Cluster, providers: &[&Value]) {
    let rules = json!([{"resources": ["secrets"], "providers": providers}]);
    let file =
        json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": rules});
    cluster.kill_api();
    std::fs::write(cluster.pki_path("encryption.yaml"), file.to_string()).unwrap();
    cluster.start_api(&[]);
    cluster.wait_until_ready().await;
}

/// The steps of "Encrypting Confidential Data at Rest". Each round drops the key that the previous round replaced.
#[tokio::test]
async fn rotates_secret_encryption_keys() {
    const SECRET: &str = "/api/v1/namespaces/a/secrets/s";
    let key = |number: u8| json!({"name": format!("key{number}"), "secret": STANDARD.encode([number; 32])});
    let mut previous = json!({"identity": {}});
    let mut cluster = Cluster::new();
    cluster.start_store();
    restart(&mut cluster, &[&previous]).await;
    cluster.namespace("a").await;
    let secret = json!({"metadata": {"name": "s"}, "data": {"word": "aGlkZGVu"}});
    cluster.post("/api/v1/namespaces/a/secrets", &secret).await;
    for (provider, prefix) in [
        (json!({"aescbc": {"keys": [key(1)]}}), "k8s:enc:aescbc:v1:key1:"),
        (json!({"aescbc": {"keys": [key(2), key(1)]}}), "k8s:enc:aescbc:v1:key2:"),
        (json!({"secretbox": {"keys": [key(3)]}}), "k8s:enc:secretbox:v1:key3:"),
        (json!({"identity": {}}), "{"),
        (json!({"aesgcm": {"keys": [key(4)]}}), "k8s:enc:aesgcm:v1:key4:"),
    ] {
        restart(&mut cluster, &[&provider, &previous]).await;
        assert!(!cluster.noop_update_writes(&format!("{SECRET}?dryRun=All")).await);
        assert!(cluster.noop_update_writes(SECRET).await && !cluster.noop_update_writes(SECRET).await, "{prefix}");
        assert!(cluster.stored_value("/registry/secrets/a/s").await.starts_with(prefix.as_bytes()), "{prefix}");
        previous = provider;
    }
    restart(&mut cluster, &[&previous]).await;
    assert_eq!(cluster.get(SECRET).await.json()["data"], secret["data"]);
}

/// The scenario from KEP-3926.
#[tokio::test]
async fn undecryptable_secret_needs_unsafe_delete_permission() {
    const SECRETS: &str = "/api/v1/namespaces/a/secrets";
    let mut cluster = Cluster::new();
    cluster.start_store();
    for name in ["lost", "kept"] {
        let key = json!({"name": name, "secret": STANDARD.encode(name.repeat(8))});
        restart(&mut cluster, &[&json!({"aesgcm": {"keys": [key]}})]).await;
        cluster.post("/api/v1/namespaces", &json!({"metadata": {"name": "a"}})).await;
        assert_eq!(cluster.post(SECRETS, &json!({"metadata": {"name": name}})).await.status, 201);
    }
    let rule = json!({"apiGroups": [""], "resources": ["secrets"], "verbs": ["delete"]});
    cluster.grant("alice", &rule).await;
    let unsafe_delete_path =
        |path: &str| format!("{SECRETS}{path}ignoreStoreReadErrorWithClusterBreakingPotential=true");
    let rejected = cluster.send("DELETE", &unsafe_delete_path("/lost?"), &[("impersonate-user", "alice")], "").await;
    assert!(
        rejected.message().contains(r#"not permitted to do "unsafe-delete-ignore-read-errors""#),
        "{}",
        rejected.text
    );
    assert_eq!(cluster.delete(&format!("{SECRETS}/lost")).await.status, 500);
    for (path, status) in [
        ("/kept?", 409),
        ("/none?", 404),
        ("?", 422),
        ("/lost?uid=u&", 422),
        ("/lost?dryRun=All&", 200),
        ("/lost?", 200),
    ] {
        assert_eq!(cluster.get(SECRETS).await.status, 500, "before {path}");
        assert_eq!(cluster.delete(&unsafe_delete_path(path)).await.status, status, "{path}");
    }
    assert_eq!(cluster.get(SECRETS).await.json()["items"][0]["metadata"]["name"], "kept");
}

/// The steps of "Upgrade existing objects to a new stored version".
#[tokio::test]
async fn custom_resources_move_to_new_defaults_and_a_new_storage_version() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    cluster.post(CRDS, &crd(&json!({"type": "integer"}))).await;
    wait_until_served(&cluster).await;
    cluster.post(CRONTABS, &json!({"metadata": {"name": "x"}, "spec": {"image": "i"}})).await;
    let object = format!("{CRONTABS}/x");
    assert!(!cluster.noop_update_writes(&object).await);

    let version = |name: &str, storage: bool| {
        let schema = &crd(&json!({"type": "integer", "default": 1}))["spec"]["versions"][0]["schema"];
        json!({"name": name, "served": true, "storage": storage, "schema": schema})
    };
    let set_versions =
        async |versions: Value| cluster.merge_patch(CRD, &json!({"spec": {"versions": versions}})).await.status;
    let migrate = async || -> Value {
        cluster.wait_for("a write", async || cluster.noop_update_writes(&object).await.then_some(())).await;
        assert!(!cluster.noop_update_writes(&object).await);
        serde_json::from_slice(&cluster.stored_value("/registry/stable.example.com/crontabs/a/x").await).unwrap()
    };
    assert_eq!(set_versions(json!([version("v1", true)])).await, 200);
    assert_eq!(migrate().await["spec"]["replicas"], 1);
    assert_eq!(set_versions(json!([version("v1", false), version("v2", true)])).await, 200);
    assert_eq!(migrate().await["apiVersion"], "stable.example.com/v2");

    assert_eq!(set_versions(json!([version("v2", true)])).await, 422);
    cluster.merge_patch(&format!("{CRD}/status"), &json!({"status": {"storedVersions": ["v2"]}})).await;
    assert_eq!(set_versions(json!([version("v2", true)])).await, 200);
}
