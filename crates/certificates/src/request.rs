//! Submits a CertificateSigningRequest and waits for its outcome.

use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use tokio::time::Instant;
use trireme_client::{Client, PostParams};
use trireme_pki::{Identity, Usage};
use trireme_service::backoff::Backoff;

use crate::Error;

/// Returns the PEM chain that the signer issued for the key.
pub(crate) async fn submit(
    client: &Client,
    identity: &Identity,
    key: &KeyPair,
    timeout: Duration,
) -> Result<Vec<u8>, Error> {
    let api = client.api::<CertificateSigningRequest>();
    let name = api.create(&PostParams::default(), &request(identity, key)?).await?.metadata.name.unwrap_or_default();
    let not_issued = |outcome: String| Error::NotIssued { name: name.clone(), outcome };
    let deadline = Instant::now() + timeout;
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    loop {
        tokio::time::sleep(backoff.next_delay()).await;
        match api.get_opt(&name).await {
            Ok(None) => return Err(not_issued("was deleted".to_owned())),
            Ok(Some(request)) => {
                if let Some(outcome) = outcome(request) {
                    return outcome.map_err(not_issued);
                }
            }
            // An outage of the API server must not discard a request that someone may be about to approve.
            Err(error) if Instant::now() < deadline => tracing::debug!(%error, name, "failed to read the request"),
            Err(error) => return Err(error.into()),
        }
        if Instant::now() >= deadline {
            return Err(not_issued(format!("was not approved and signed within {} s", timeout.as_secs())));
        }
    }
}

fn request(identity: &Identity, key: &KeyPair) -> Result<CertificateSigningRequest, rcgen::Error> {
    let mut params = CertificateParams::new(identity.addresses.clone())?;
    params.distinguished_name = DistinguishedName::new();
    if let Some(organization) = &identity.organization {
        params.distinguished_name.push(DnType::OrganizationName, organization.as_str());
    }
    params.distinguished_name.push(DnType::CommonName, identity.common_name.as_str());
    let (signer, usage) = match (identity.usage, identity.organization.as_deref()) {
        (Usage::Server, _) => ("kubelet-serving", "server auth"),
        (_, Some("system:nodes")) => ("kube-apiserver-client-kubelet", "client auth"),
        _ => ("kube-apiserver-client", "client auth"),
    };
    Ok(CertificateSigningRequest {
        metadata: ObjectMeta { generate_name: Some("node-csr-".to_owned()), ..ObjectMeta::default() },
        spec: CertificateSigningRequestSpec {
            request: ByteString(params.serialize_request(key)?.pem()?.into_bytes()),
            signer_name: format!("kubernetes.io/{signer}"),
            usages: Some(vec!["digital signature".to_owned(), usage.to_owned()]),
            ..CertificateSigningRequestSpec::default()
        },
        status: None,
    })
}

/// The certificate or the reason for its absence; `None` while the request is pending.
fn outcome(request: CertificateSigningRequest) -> Option<Result<Vec<u8>, String>> {
    let status = request.status?;
    if let Some(ByteString(chain)) = status.certificate {
        return Some(Ok(chain));
    }
    let mut conditions = status.conditions.into_iter().flatten();
    let rejection = conditions.find(|condition| matches!(condition.type_.as_str(), "Denied" | "Failed"))?;
    Some(Err(format!("is {}: {}", rejection.type_, rejection.message.unwrap_or_default())))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_pki::{Name, Request};

    use super::*;

    #[test]
    fn the_identity_selects_the_signer() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let spec = |identity| request(&identity, &key).unwrap().spec;
        assert_eq!(spec(Identity::kubelet("n1")).signer_name, "kubernetes.io/kube-apiserver-client-kubelet");
        assert_eq!(spec(Identity::proxy()).signer_name, "kubernetes.io/kube-apiserver-client");
        let serving = spec(Identity::kubelet_server("n1", &["192.0.2.1".to_owned()]));
        assert_eq!(serving.signer_name, "kubernetes.io/kubelet-serving");
        let parsed = Request::parse(&serving.request.0).unwrap();
        assert_eq!(parsed.common_name, "system:node:n1");
        assert_eq!(parsed.organizations, ["system:nodes"]);
        assert_eq!(parsed.names, [Name::Dns("n1".to_owned()), Name::Address(vec![192, 0, 2, 1])]);
    }

    #[test]
    fn a_request_is_pending_until_it_is_signed_or_rejected() {
        let outcome_for = |status: serde_json::Value| {
            let request = json!({"metadata": {}, "spec": {"request": "", "signerName": ""}, "status": status});
            outcome(serde_json::from_value(request).unwrap())
        };
        let condition = |kind: &str| json!({"conditions": [{"type": kind, "status": "True", "message": "unknown"}]});
        assert_eq!((outcome_for(json!({})), outcome_for(condition("Approved"))), (None, None));
        assert_eq!(outcome_for(json!({"certificate": "YQ=="})), Some(Ok(b"a".to_vec())));
        assert_eq!(outcome_for(condition("Denied")), Some(Err("is Denied: unknown".to_owned())));
    }
}
