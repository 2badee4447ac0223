//! Secrets encrypted with keys from a KMS plugin.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status};
use trireme_proto::kms::v2 as api;
use trireme_proto::kms::v2::key_management_service_server::{KeyManagementService, KeyManagementServiceServer};
use trireme_testkit::poll;

use crate::harness::{Cluster, TIMEOUT};

/// A plugin that only base64-encodes keys, like the one in upstream's tests.
#[derive(Clone, Default)]
struct Plugin {
    /// Its current key.
    key: Arc<AtomicUsize>,
    disabled: Arc<AtomicBool>,
}

impl Plugin {
    fn key_id(&self) -> String {
        self.key.load(Ordering::SeqCst).to_string()
    }

    fn check_enabled(&self) -> Result<(), Status> {
        if self.disabled.load(Ordering::SeqCst) {
            return Err(Status::failed_precondition("failed precondition - key disabled"));
        }
        Ok(())
    }

    async fn serve(self, socket: &Path) {
        let listener = UnixListenerStream::new(UnixListener::bind(socket).unwrap());
        let server = tonic::transport::Server::builder().add_service(KeyManagementServiceServer::new(self));
        tokio::spawn(server.serve_with_incoming(listener));
    }
}

#[tonic::async_trait]
impl KeyManagementService for Plugin {
    async fn status(&self, _: Request<api::StatusRequest>) -> Result<Response<api::StatusResponse>, Status> {
        self.check_enabled()?;
        let (version, healthz) = ("v2".to_owned(), "ok".to_owned());
        Ok(Response::new(api::StatusResponse { version, healthz, key_id: self.key_id() }))
    }

    async fn decrypt(&self, request: Request<api::DecryptRequest>) -> Result<Response<api::DecryptResponse>, Status> {
        self.check_enabled()?;
        let plaintext = STANDARD.decode(request.into_inner().ciphertext).map_err(|e| Status::unknown(e.to_string()))?;
        Ok(Response::new(api::DecryptResponse { plaintext: plaintext.into() }))
    }

    async fn encrypt(&self, request: Request<api::EncryptRequest>) -> Result<Response<api::EncryptResponse>, Status> {
        self.check_enabled()?;
        let ciphertext = STANDARD.encode(request.into_inner().plaintext).into();
        let annotations = [("local-kek.kms.kubernetes.io".to_owned(), "encrypted-local-kek".into())].into();
        Ok(Response::new(api::EncryptResponse { ciphertext, key_id: self.key_id(), annotations }))
    }
}

/// The plugin key with which a stored Secret is encrypted.
async fn stored_key_id(cluster: &Cluster, name: &str) -> String {
    let value = cluster.stored_value(&format!("/registry/secrets/a/{name}")).await;
    let encrypted = value.strip_prefix(b"k8s:enc:kms:v2:plugin:").expect("not encrypted by the plugin");
    assert!(!encrypted.windows(6).any(|window| window == b"hidden"));
    let object = <api::EncryptedObject as prost::Message>::decode(encrypted).unwrap();
    assert_eq!(object.encrypted_dek_source_type(), api::EncryptedDekSourceType::HkdfSha256XnonceAesGcmSeed);
    assert_eq!(object.annotations["local-kek.kms.kubernetes.io"], "encrypted-local-kek");
    object.key_id
}

async fn create_secret(cluster: &Cluster, name: &str) {
    let secret = json!({"metadata": {"name": name}, "stringData": {"word": "hidden"}});
    let created = cluster.post("/api/v1/namespaces/a/secrets", &secret).await;
    assert_eq!(created.status, 201, "{}", created.text);
}

#[tokio::test]
async fn kms_plugin_encrypts_secrets() {
    let mut cluster = Cluster::new();
    let socket = cluster.dir.path().join("kms.sock");
    let configuration = cluster.dir.path().join("kms.yaml");
    let text = format!(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n- resources: [secrets]\n  \
         providers:\n  - kms: {{apiVersion: v2, name: plugin, endpoint: \"unix://{}\"}}\n  - identity: {{}}\n",
        socket.display()
    );
    std::fs::write(&configuration, text).unwrap();
    let plugin = Plugin::default();
    plugin.clone().serve(&socket).await;
    let flag = format!("--encryption-provider-config={}", configuration.display());
    cluster.start_store();
    cluster.start_api(&[&flag]);
    cluster.wait_until_ready().await;
    assert!(cluster.get("/readyz?verbose").await.text.contains("[+]kms-providers ok\n"));
    cluster.namespace("a").await;
    create_secret(&cluster, "first").await;
    assert_eq!(stored_key_id(&cluster, "first").await, "0");

    // After a restart the server has a new seed, and the plugin has rotated its key. Existing data is still readable.
    cluster.kill_api();
    plugin.key.store(1, Ordering::SeqCst);
    cluster.start_api(&[&flag]);
    cluster.wait_until_ready().await;
    create_secret(&cluster, "second").await;
    assert_eq!(stored_key_id(&cluster, "second").await, "1");
    let secrets = cluster.get("/api/v1/namespaces/a/secrets").await;
    let values: Vec<_> =
        secrets.json()["items"].as_array().unwrap().iter().map(|s| s["data"]["word"].clone()).collect();
    assert_eq!(values, [json!(STANDARD.encode("hidden")), json!(STANDARD.encode("hidden"))]);

    // Without the plugin, data whose key it has not decrypted is unreadable, and the health checks point to the cause.
    cluster.kill_api();
    plugin.disabled.store(true, Ordering::SeqCst);
    cluster.start_api(&[&flag]);
    let poll_unhealthy =
        async || cluster.try_send("GET", "/readyz", &[], "").await.ok().filter(|response| response.status == 500);
    let only_kms = async || poll_unhealthy().await.filter(|response| response.text.matches("[-]").count() == 1);
    let unhealthy = cluster.wait_for("the KMS check to fail", only_kms).await;
    assert!(unhealthy.text.contains("[-]kms-providers failed: reason withheld\n"), "{}", unhealthy.text);
    assert_eq!(cluster.get("/livez").await.status, 200);
    let rejected = cluster.get("/api/v1/namespaces/a/secrets").await;
    assert!(rejected.status == 500 && rejected.text.contains("failed to decrypt DEK"), "{}", rejected.text);
    let secret = json!({"metadata": {"name": "third"}});
    assert_eq!(cluster.post("/api/v1/namespaces/a/secrets", &secret).await.status, 500);
    // Everything else keeps working.
    assert_eq!(cluster.get("/api/v1/namespaces/a/configmaps").await.status, 200);

    plugin.disabled.store(false, Ordering::SeqCst);
    cluster.wait_until_ready().await;
    let all_readable = async || {
        let secrets = cluster.get("/api/v1/namespaces/a/secrets").await;
        (secrets.status == 200 && secrets.json()["items"].as_array()?.len() == 2).then_some(())
    };
    cluster.wait_for("the secrets", all_readable).await;
    create_secret(&cluster, "third").await;

    // A new seed does not cause a rewrite, but a new key does, even one that appears at runtime (the server polls every
    // 20 seconds).
    let second = "/api/v1/namespaces/a/secrets/second";
    assert!(!cluster.noop_update_writes(second).await);
    plugin.key.store(2, Ordering::SeqCst);
    poll::until_some("the new key", 2 * TIMEOUT, async || cluster.noop_update_writes(second).await.then_some(()))
        .await
        .unwrap();
    assert_eq!(stored_key_id(&cluster, "second").await, "2");
}
