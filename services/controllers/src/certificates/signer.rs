//! Signs approved requests for the built-in signers with the cluster's CA.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use trireme_client::{
    Action, Client, Clock, Controller, Object, ObjectKey, PostParams, ReconcileError, Reconciler, Store,
};
use trireme_pki::{Ca, Request, SigningOptions};

use super::node_requests;
use super::rules::Signer;
use super::{APPROVED, FAILED, condition, is_issued, with_condition};
use crate::cluster::Cluster;

const NAME: &str = "certificatesigningrequest-signing";
/// The minimum validity of a certificate.
const MIN_DURATION: Duration = Duration::from_secs(600);

/// The CA's files, and the maximum validity.
#[derive(Debug, Clone)]
pub(crate) struct SigningConfig {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) max_duration: Duration,
}

struct CsrSigner {
    client: Client,
    requests: Store<CertificateSigningRequest>,
    clock: Clock,
    signing: SigningConfig,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster, signing: SigningConfig) -> (Controller, Arc<dyn Reconciler>) {
    let requests = cluster.signing_requests();
    let controller = cluster.leader_controller(NAME).watch(&requests, |request| vec![request.key()]);
    let reconciler =
        CsrSigner { client: cluster.client.clone(), requests: requests.store(), clock: cluster.clock.clone(), signing };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for CsrSigner {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(request) = self.requests.get(key) else { return Ok(Action::Done) };
        let is_approved = condition(&request, APPROVED).is_some() && condition(&request, FAILED).is_none();
        let signer = Signer::from_name(&request.spec.signer_name).filter(|_| is_approved && !is_issued(&request));
        let Some(signer) = signer else { return Ok(Action::Done) };
        let signed = self.sign_request(signer, &request).map_err(ReconcileError::other)?;
        self.client.api::<CertificateSigningRequest>().update_status(&PostParams::default(), &signed).await?;
        Ok(Action::Done)
    }
}

impl CsrSigner {
    /// The request with its certificate, or with a Failed condition.
    fn sign_request(
        &self,
        signer: Signer,
        request: &CertificateSigningRequest,
    ) -> Result<CertificateSigningRequest, trireme_pki::Error> {
        let spec = &request.spec;
        let usages = spec.usages.as_deref().unwrap_or_default();
        let mut requested = match validate(signer, &spec.request.0, usages) {
            Ok(requested) => requested,
            Err(message) => {
                let now = self.clock.now_seconds();
                return Ok(with_condition(request, FAILED, "SignerValidationFailure", message, now));
            }
        };

        // The API server revokes it together with the node's own.
        if let Some(node) = spec.username.as_deref().filter(|user| user.starts_with("system:node:"))
            && node_requests::is_for_agent(&requested)
        {
            requested = requested.with_uid(node)?;
        }
        let has = |usage: &str| usages.iter().any(|requested| requested == usage);
        let options = SigningOptions {
            usage: signer.usage(),
            signs: has("digital signature"),
            key_encipherment: has("key encipherment"),
            lifetime: validity(spec.expiration_seconds, self.signing.max_duration),
        };
        // Loaded each time, since the CA may have been renewed.
        let ca = Ca::load(&self.signing.certificate, &self.signing.key)?;
        let mut signed = request.clone();
        let certificate = ca.sign(&requested, &options)?.into_bytes();
        signed.status.get_or_insert_default().certificate = Some(ByteString(certificate));
        Ok(signed)
    }
}

/// Parses a request, or returns the reason why this signer will never sign it.
fn validate(signer: Signer, pem: &[u8], usages: &[String]) -> Result<Request, String> {
    let request = Request::parse(pem).map_err(|error| error.to_string())?;
    match signer.violation(&request, usages) {
        Some(violation) => Err(violation),
        None => Ok(request),
    }
}

/// The validity for a request of this many seconds.
fn validity(requested: Option<i32>, max_duration: Duration) -> Duration {
    let requested = requested.map(|seconds| Duration::from_secs(u64::try_from(seconds).unwrap_or(0)));
    requested.map_or(max_duration, |requested| requested.max(MIN_DURATION).min(max_duration))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The API server accepts some requests that cannot be verified, and a retry would not help.
    #[test]
    fn an_unreadable_request_is_a_violation() {
        let reason = validate(Signer::Client, b"no PEM", &["client auth".to_owned()]).unwrap_err();
        assert!(reason.starts_with("certificate signing request: "), "{reason}");
    }

    #[test]
    fn the_requested_validity_is_clamped() {
        let (hour, year) = (Duration::from_secs(3600), Duration::from_secs(8760 * 3600));
        assert_eq!(validity(None, year), year);
        assert_eq!(validity(Some(3600), year), hour);
        assert_eq!(validity(Some(1), year), MIN_DURATION);
        assert_eq!(validity(Some(i32::MAX), year), year);
    }
}
