//! Trust bundles and certificates, against a fake API server.

use super::certificates::{Certificates, Credential};
use super::trust;
use crate::api::Objects;
use crate::error::{Error, Result};
use async_trait::async_trait;
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::certificates::v1::{ClusterTrustBundle, PodCertificateRequest};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, PodCertificateProjection, Secret};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[derive(Default)]
struct FakeObjects {
    bundles: Vec<Arc<ClusterTrustBundle>>,
    requests: Mutex<Vec<PodCertificateRequest>>,
}

impl FakeObjects {
    /// Sets the status of the newest request.
    fn respond(&self, status: Value) {
        let mut requests = self.requests.lock().unwrap();
        requests.last_mut().unwrap().status = Some(serde_json::from_value(status).unwrap());
    }

    fn request_count(&self) -> usize {
        self.requests.lock().unwrap().len()
    }
}

#[async_trait]
impl Objects for FakeObjects {
    async fn config_map(&self, _: &str, _: &str) -> Result<Arc<ConfigMap>> {
        Err(Error::Api("none".into()))
    }

    async fn secret(&self, _: &str, _: &str) -> Result<Arc<Secret>> {
        Err(Error::Api("none".into()))
    }

    async fn token(&self, _: &str, _: &str, _: TokenRequestSpec) -> Result<TokenRequest> {
        Err(Error::Api("none".into()))
    }

    async fn trust_bundles(&self) -> Result<Vec<Arc<ClusterTrustBundle>>> {
        Ok(self.bundles.clone())
    }

    async fn request_certificate(&self, mut request: PodCertificateRequest) -> Result<PodCertificateRequest> {
        let mut requests = self.requests.lock().unwrap();
        request.metadata.name = Some(format!("req-{}", requests.len()));
        requests.push(request.clone());
        Ok(request)
    }

    async fn certificate_request(&self, _: &str, name: &str, _: Duration) -> Result<Arc<PodCertificateRequest>> {
        let requests = self.requests.lock().unwrap();
        let found = requests.iter().find(|request| request.metadata.name.as_deref() == Some(name));
        found.cloned().map(Arc::new).ok_or_else(|| Error::NotFound(name.to_owned()))
    }
}

/// Fake certificates as PEM.
fn pem(contents: &[u8]) -> String {
    contents.iter().map(|byte| trust::certificate(vec![*byte]).encode()).collect()
}

/// The cases are those of the conformance tests of projected ClusterTrustBundles.
#[tokio::test]
async fn bundles_are_chosen_by_name_or_by_signer_and_labels() {
    let bundle = |name: &str, signer: Option<&str>, alive: &str, contents: &[u8]| -> Arc<ClusterTrustBundle> {
        let metadata = json!({"name": name, "labels": {"signer.alive": alive}});
        let spec = json!({"signerName": signer, "trustBundle": pem(contents)});
        Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap())
    };
    let fake = FakeObjects {
        bundles: vec![
            bundle("none", None, "true", &[9]),
            bundle("s.t:a:1", Some("s.t/a"), "true", &[3, 1]),
            bundle("s.t:a:2", Some("s.t/a"), "false", &[1, 2]),
            bundle("s.t:b:1", Some("s.t/b"), "true", &[8]),
        ],
        ..FakeObjects::default()
    };
    let file = async |source: Value| {
        let anchors = trust::trust_anchors(&serde_json::from_value(source).unwrap(), &fake).await;
        anchors.map(|text| String::from_utf8(text).unwrap()).map_err(|error| error.to_string())
    };
    assert_eq!(file(json!({"name": "none", "path": "p"})).await, Ok(pem(&[9])));
    assert_eq!(file(json!({"signerName": "s.t/a", "labelSelector": {}, "path": "p"})).await, Ok(pem(&[1, 2, 3])));
    let alive = json!({"matchLabels": {"signer.alive": "true"}});
    assert_eq!(file(json!({"signerName": "s.t/a", "labelSelector": alive, "path": "p"})).await, Ok(pem(&[1, 3])));

    let missing = "while getting ClusterTrustBundle: clustertrustbundle.certificates.k8s.io \"x\" not found";
    let no_match = "combination of signerName and labelSelector matched zero ClusterTrustBundles";
    let unknown = json!({"matchLabels": {"signer.alive": "unknown"}});
    for (mut source, reason) in [
        (json!({"name": "x", "path": "p"}), missing),
        (json!({"signerName": "s.t/a", "path": "p"}), no_match),
        (json!({"signerName": "s.t/a", "labelSelector": unknown, "path": "p"}), no_match),
    ] {
        assert_eq!(file(source.clone()).await, Err(reason.to_owned()));
        source["optional"] = json!(true);
        assert_eq!(file(source).await, Ok(String::new()));
    }
}

struct Fixture {
    fake: FakeObjects,
    certificates: Certificates,
}

impl Fixture {
    async fn get(&mut self) -> Result<Credential, String> {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "p", "namespace": "n", "uid": "u"},
            "spec": {"containers": [], "serviceAccountName": "sa"},
        }))
        .unwrap();
        let projection: PodCertificateProjection = serde_json::from_value(json!({
            "signerName": "s.t/a", "keyType": "ECDSAP256", "maxExpirationSeconds": 3600,
            "userAnnotations": {"s.t/x": "y"}, "credentialBundlePath": "p",
        }))
        .unwrap();
        let id = ("v".to_owned(), 0);
        self.certificates.get(&pod, id, &projection, &self.fake).await.map_err(|error| error.to_string())
    }

    fn issue(&self, contents: &[u8], renew_after: SignedDuration) {
        let begin = (Timestamp::now() + renew_after).to_string();
        self.fake.respond(json!({
            "conditions": [{"type": "Issued", "status": "True", "reason": "r", "message": "m", "lastTransitionTime": begin}],
            "certificateChain": format!("a comment\n{}", pem(contents)), "beginRefreshAt": begin,
        }));
    }
}

#[tokio::test]
async fn a_certificate_is_requested_once_and_renewed_in_time() {
    let mut fixture = Fixture { fake: FakeObjects::default(), certificates: Certificates::default() };
    for _ in 0..2 {
        assert_eq!(fixture.get().await.unwrap_err(), "credential bundle is not issued yet");
    }
    assert_eq!(fixture.fake.request_count(), 1);
    let request = fixture.fake.requests.lock().unwrap()[0].clone();
    let spec = &request.spec;
    assert_eq!((&*spec.signer_name, &*spec.pod_uid, &*spec.service_account_name), ("s.t/a", "u", "sa"));
    assert_eq!(spec.max_expiration_seconds, Some(3600));
    assert_eq!(spec.unverified_user_annotations.as_ref().unwrap()["s.t/x"], "y");
    assert_eq!(request.metadata.owner_references.as_ref().unwrap()[0].uid, "u");

    fixture.issue(&[1, 2], SignedDuration::from_secs(-1));
    let first = fixture.get().await.unwrap();
    assert_eq!(first.chain, pem(&[1, 2]), "text outside PEM blocks is dropped");
    assert!(first.key.starts_with("-----BEGIN PRIVATE KEY-----\n"));

    // Renewal is already due, but the old certificate is used until a new one is issued.
    assert_eq!(fixture.get().await.unwrap().key, first.key);
    assert_eq!(fixture.fake.request_count(), 2);
    fixture.issue(&[3], SignedDuration::from_hours(1));
    let second = fixture.get().await.unwrap();
    assert_eq!(second.chain, pem(&[3]));
    assert_ne!(second.key, first.key);
    assert_eq!(fixture.get().await.unwrap().key, second.key);
    assert_eq!(fixture.fake.request_count(), 2);
}

#[tokio::test]
async fn a_denial_is_permanent() {
    let mut fixture = Fixture { fake: FakeObjects::default(), certificates: Certificates::default() };
    assert!(fixture.get().await.is_err());
    let at = Timestamp::now().to_string();
    fixture.fake.respond(json!({
        "conditions": [{"type": "Denied", "status": "True", "reason": "Policy", "message": "not you", "lastTransitionTime": at}],
    }));
    let reason = "PodCertificateRequest was permanently denied: reason=\"Policy\" message=\"not you\"";
    for _ in 0..2 {
        assert_eq!(fixture.get().await.unwrap_err(), reason);
    }
    assert_eq!(fixture.fake.request_count(), 1);
}
