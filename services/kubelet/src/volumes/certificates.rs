//! Pod certificates: the kubelet generates a key, and a signer issues its certificate. Both are renewed before they
//! expire.

use super::trust;
use crate::api::Objects;
use crate::error::{Error, Result};
use crate::model::view::{self, spec};
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{PodCertificateRequest, PodCertificateRequestSpec};
use k8s_openapi::api::core::v1::{Pod, PodCertificateProjection};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use std::collections::HashMap;
use std::time::Duration;
use trireme_machinery::pem;

/// How long one attempt waits for the signer while the Pod has no certificate yet.
const SIGNER_TIMEOUT: Duration = Duration::from_secs(5);
/// A request that is not found this long after its creation is considered deleted, and a new one is created.
const REQUEST_NOT_FOUND_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// Identifies a projection by its volume name and source index.
pub(super) type ProjectionId = (String, usize);

/// The certificates of one volume, cached between refreshes.
#[derive(Debug, Default)]
pub(super) struct Certificates {
    projections: HashMap<ProjectionId, ProjectionState>,
}

#[derive(Debug, Default)]
struct ProjectionState {
    credential: Option<Credential>,
    pending: Option<PendingRequest>,
    /// Why the signer denied or failed the request. This is permanent.
    denial: Option<String>,
}

/// A private key and its certificate chain, as PEM.
#[derive(Clone)]
pub(super) struct Credential {
    pub(super) key: String,
    pub(super) chain: String,
    renew_at: Timestamp,
}

/// A pending PodCertificateRequest.
struct PendingRequest {
    key: String,
    name: String,
    created_at: Timestamp,
}

impl std::fmt::Debug for Credential {
    /// Omits the private key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credential").field("renew_at", &self.renew_at).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for PendingRequest {
    /// Omits the private key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PendingRequest")
            .field("name", &self.name)
            .field("created_at", &self.created_at)
            .finish_non_exhaustive()
    }
}

impl Certificates {
    /// The key and certificates of a projection. The old ones are returned until new ones are issued.
    pub(super) async fn get(
        &mut self,
        pod: &Pod,
        id: ProjectionId,
        projection: &PodCertificateProjection,
        objects: &dyn Objects,
    ) -> Result<Credential> {
        let state = self.projections.entry(id).or_default();
        let result = state.advance(pod, projection, objects).await;
        if let Some(denial) = &state.denial {
            return Err(Error::Pod(denial.clone()));
        }
        match &state.credential {
            Some(credential) => Ok(credential.clone()),
            None => Err(result.err().unwrap_or_else(|| Error::Pod("credential bundle is not issued yet".into()))),
        }
    }

    /// When the next certificate is due for renewal, or a pending request is due to be checked.
    pub(super) fn next_renewal(&self) -> Option<Timestamp> {
        let active = self.projections.values().filter(|state| state.denial.is_none());
        active
            .filter_map(|state| {
                state
                    .pending
                    .as_ref()
                    .map(|request| request.created_at)
                    .or(state.credential.as_ref().map(|c| c.renew_at))
            })
            .min()
    }
}

impl ProjectionState {
    /// Requests a certificate if one is due, and processes the signer's response.
    async fn advance(&mut self, pod: &Pod, projection: &PodCertificateProjection, objects: &dyn Objects) -> Result<()> {
        let now = Timestamp::now();
        let is_due = self.credential.as_ref().is_none_or(|credential| credential.renew_at <= now);
        if self.pending.is_none() && self.denial.is_none() && is_due {
            self.pending = Some(submit_request(pod, projection, objects, now).await?);
        }
        let Some(pending) = &self.pending else { return Ok(()) };
        let timeout = if self.credential.is_some() { Duration::ZERO } else { SIGNER_TIMEOUT };
        let request = match objects.certificate_request(view::namespace(pod), &pending.name, timeout).await {
            Ok(request) => request,
            Err(error) => {
                if error.is_not_found() && now.duration_since(pending.created_at) > REQUEST_NOT_FOUND_TIMEOUT {
                    self.pending = None;
                }
                return Err(error);
            }
        };
        match signer_response(&request, &pending.key) {
            None => return Ok(()),
            Some(Ok(credential)) => self.credential = Some(credential),
            Some(Err(denial)) => self.denial = Some(denial),
        }
        self.pending = None;
        Ok(())
    }
}

/// The signer's response, or `None` while the request is pending.
fn signer_response(request: &PodCertificateRequest, key: &str) -> Option<Result<Credential, String>> {
    let status = request.status.as_ref()?;
    for condition in status.conditions.iter().flatten() {
        let outcome = match condition.type_.as_str() {
            "Denied" => "denied",
            "Failed" => "failed",
            "Issued" => {
                let blocks = pem::blocks(status.certificate_chain.as_deref().unwrap_or_default()).into_iter();
                let chain = blocks.map(|block| trust::certificate(block.contents).encode()).collect();
                let renew_at = status.begin_refresh_at.as_ref().map_or_else(Timestamp::now, |time| time.0);
                return Some(Ok(Credential { key: key.to_owned(), chain, renew_at }));
            }
            _ => continue,
        };
        let (reason, message) = (&condition.reason, &condition.message);
        return Some(Err(format!(
            "PodCertificateRequest was permanently {outcome}: reason={reason:?} message={message:?}"
        )));
    }
    None
}

async fn submit_request(
    pod: &Pod,
    projection: &PodCertificateProjection,
    objects: &dyn Objects,
    now: Timestamp,
) -> Result<PendingRequest> {
    let key = generate_key(&projection.key_type)?;
    let owner = OwnerReference {
        api_version: "v1".into(),
        kind: "Pod".into(),
        name: view::name(pod).to_owned(),
        uid: view::uid(pod).to_owned(),
        ..OwnerReference::default()
    };
    let request = PodCertificateRequest {
        metadata: ObjectMeta {
            namespace: Some(view::namespace(pod).to_owned()),
            generate_name: Some("req-".into()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        spec: PodCertificateRequestSpec {
            signer_name: projection.signer_name.clone(),
            pod_name: view::name(pod).to_owned(),
            pod_uid: view::uid(pod).to_owned(),
            service_account_name: spec(pod).service_account_name.clone().unwrap_or_else(|| "default".into()),
            max_expiration_seconds: projection.max_expiration_seconds,
            stub_pkc_s10_request: ByteString(stub_request(&key)?),
            unverified_user_annotations: projection.user_annotations.clone(),
            ..PodCertificateRequestSpec::default()
        },
        status: None,
    };
    let created = objects.request_certificate(request).await?;
    Ok(PendingRequest { key: key.serialize_pem(), name: created.metadata.name.unwrap_or_default(), created_at: now })
}

fn generate_key(kind: &str) -> Result<KeyPair> {
    let algorithm = match kind {
        "ECDSAP256" => &rcgen::PKCS_ECDSA_P256_SHA256,
        "ECDSAP384" => &rcgen::PKCS_ECDSA_P384_SHA384,
        "ED25519" => &rcgen::PKCS_ED25519,
        // Trireme's crypto provider can sign with the other key types, but cannot generate them.
        other => return Err(Error::Pod(format!("unsupported key type {other}"))),
    };
    KeyPair::generate_for(algorithm).map_err(|error| Error::Pod(format!("while generating keypair: {error}")))
}

/// A stub PKCS#10 request that contains only the key. The signer reads everything else from the API object.
fn stub_request(key: &KeyPair) -> Result<Vec<u8>> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    let request = params.serialize_request(key);
    let to_error = |error| Error::Pod(format!("while generating stub PKCS#10 request: {error}"));
    request.map(|request| request.der().to_vec()).map_err(to_error)
}
