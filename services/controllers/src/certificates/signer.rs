//! Signs approved requests for the built-in signers with the cluster's CA.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use trireme_client::{
    Action, Client, Clock, Controller, Object, ObjectKey, PostParams, ReconcileError, Reconciler, Store,
};
use trireme_pki::{Authority, Request, Terms};

use super::rules::Signer;
use super::{APPROVED, FAILED, condition, is_issued, with_condition};
use crate::cluster::Cluster;

const NAME: &str = "certificatesigningrequest-signing";
/// The minimum validity of a certificate.
const SHORTEST: Duration = Duration::from_secs(600);

/// The CA's files, and the maximum validity.
#[derive(Debug, Clone)]
pub(crate) struct Signing {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) longest: Duration,
}

struct CsrSigner {
    client: Client,
    requests: Store<CertificateSigningRequest>,
    clock: Clock,
    signing: Signing,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster, signing: Signing) -> (Controller, Arc<dyn Reconciler>) {
    let requests = cluster.signing_requests();
    let controller = cluster.leading(NAME).watch(&requests, |request| vec![request.key()]);
    let reconciler =
        CsrSigner { client: cluster.client.clone(), requests: requests.store(), clock: cluster.clock.clone(), signing };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for CsrSigner {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(request) = self.requests.get(key) else { return Ok(Action::Done) };
        let is_wanted = condition(&request, APPROVED).is_some() && condition(&request, FAILED).is_none();
        let signer = Signer::named(&request.spec.signer_name).filter(|_| is_wanted && !is_issued(&request));
        let Some(signer) = signer else { return Ok(Action::Done) };
        let signed = self.answer(signer, &request).map_err(ReconcileError::other)?;
        self.client.api::<CertificateSigningRequest>().update_status(&PostParams::default(), &signed).await?;
        Ok(Action::Done)
    }
}

impl CsrSigner {
    /// The request with its certificate, or with a Failed condition.
    fn answer(
        &self,
        signer: Signer,
        request: &CertificateSigningRequest,
    ) -> Result<CertificateSigningRequest, trireme_pki::Error> {
        let (spec, asked) = (&request.spec, Request::parse(&request.spec.request.0)?);
        let usages = spec.usages.as_deref().unwrap_or_default();
        if let Some(why) = signer.objection(&asked, usages) {
            return Ok(with_condition(request, FAILED, "SignerValidationFailure", why, self.clock.now_seconds()));
        }
        let has = |usage: &str| usages.iter().any(|asked| asked == usage);
        let terms = Terms {
            usage: signer.usage(),
            signs: has("digital signature"),
            enciphers: has("key encipherment"),
            lasts: lasts(spec.expiration_seconds, self.signing.longest),
        };
        // Loaded each time, since the CA may have been renewed.
        let authority = Authority::load(&self.signing.certificate, &self.signing.key)?;
        let mut signed = request.clone();
        let certificate = authority.sign(&asked, &terms)?.into_bytes();
        signed.status.get_or_insert_default().certificate = Some(ByteString(certificate));
        Ok(signed)
    }
}

/// The validity for a request of this many seconds.
fn lasts(asked: Option<i32>, longest: Duration) -> Duration {
    let asked = asked.map(|seconds| Duration::from_secs(u64::try_from(seconds).unwrap_or(0)));
    asked.map_or(longest, |asked| asked.max(SHORTEST).min(longest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_lasts_as_long_as_asked_within_bounds() {
        let (hour, year) = (Duration::from_secs(3600), Duration::from_secs(8760 * 3600));
        assert_eq!(lasts(None, year), year);
        assert_eq!(lasts(Some(3600), year), hour);
        assert_eq!(lasts(Some(1), year), SHORTEST);
        assert_eq!(lasts(Some(i32::MAX), year), year);
    }
}
