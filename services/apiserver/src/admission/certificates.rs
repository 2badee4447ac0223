//! CertificateApproval, CertificateSigning, ClusterTrustBundleAttest and CertificateSubjectRestriction.

use async_trait::async_trait;
use base64::Engine as _;
use serde_json::Value;
use trireme_machinery::path::Path;
use trireme_machinery::status::Status;
use trireme_machinery::{field, meta};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::oid_registry::{OID_X509_ORGANIZATION_NAME, Oid};
use x509_parser::prelude::FromDer;

use super::{Attributes, Operation, Plugin};
use crate::auth::escalation::only_changes_gc_fields;
use crate::auth::{self, Authorizer};
use crate::types::Context;
use crate::types::user::MASTERS;

const GROUP: &str = "certificates.k8s.io";
const REQUESTS: &str = "certificatesigningrequests";
const POD_REQUESTS: &str = "podcertificaterequests";
const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

/// Whether the caller may perform `verb` on a signer, by its exact name or by its domain's wildcard.
async fn is_authorized(authorizer: &Authorizer, context: &Context, verb: &str, signer: &str) -> bool {
    let wildcard = signer.split_once('/').map(|(domain, _)| format!("{domain}/*"));
    for name in std::iter::once(signer).chain(wildcard.as_deref()) {
        let access = auth::Attributes::resource(verb, GROUP, "signers").for_object("", name);
        if authorizer.authorize(context, &access).await.allowed() {
            return true;
        }
    }
    false
}

/// The signer name of a request or bundle.
pub(super) fn signer(request: &Value) -> &str {
    request["spec"]["signerName"].as_str().unwrap_or_default()
}

/// Requires the `approve` permission on the signer to approve or deny a request.
pub(crate) struct CertificateApproval {
    authorizer: Authorizer,
}

impl CertificateApproval {
    /// Creates the plugin, which checks permissions with `authorizer`.
    #[must_use]
    pub(crate) fn new(authorizer: Authorizer) -> Self {
        Self { authorizer }
    }
}

#[async_trait]
impl Plugin for CertificateApproval {
    fn name(&self) -> &'static str {
        "CertificateApproval"
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if attributes.operation != Operation::Update || !attributes.is_subresource(GROUP, REQUESTS, "approval") {
            return Ok(());
        }
        let signer = signer(attributes.old.unwrap_or(&Value::Null));
        if is_authorized(&self.authorizer, attributes.context, "approve", signer).await {
            return Ok(());
        }
        Err(attributes.forbidden(format!("user not permitted to approve requests with signerName {signer:?}")))
    }
}

/// Requires the `sign` permission on the signer to issue certificates.
pub(crate) struct CertificateSigning {
    authorizer: Authorizer,
}

impl CertificateSigning {
    /// Creates the plugin, which checks permissions with `authorizer`.
    #[must_use]
    pub(crate) fn new(authorizer: Authorizer) -> Self {
        Self { authorizer }
    }

    /// Upstream reports this among the object's validation errors.
    async fn validate_pod_certificate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let old = attributes.old.unwrap_or(&Value::Null);
        let (signer, context) = (signer(old), attributes.context);
        if old["status"] == attributes.object()["status"]
            || is_authorized(&self.authorizer, context, "sign", signer).await
        {
            return Ok(());
        }
        let reason = format!("User {:?} is not permitted to \"sign\" for signer {signer:?}", context.user.name);
        let error = field::forbidden(&Path::new("spec").child("signerName"), reason);
        Err(Status::invalid(&attributes.kind.gvk(), meta::name(old), vec![error]))
    }
}

#[async_trait]
impl Plugin for CertificateSigning {
    fn name(&self) -> &'static str {
        "CertificateSigning"
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if attributes.operation == Operation::Update && attributes.is_subresource(GROUP, POD_REQUESTS, "status") {
            return self.validate_pod_certificate(attributes).await;
        }
        if attributes.operation != Operation::Update || !attributes.is_subresource(GROUP, REQUESTS, "status") {
            return Ok(());
        }
        let old = attributes.old.unwrap_or(&Value::Null);
        let changed = |field: &str| old["status"][field] != attributes.object()["status"][field];
        if !changed("certificate") && !changed("conditions") {
            return Ok(());
        }
        let signer = signer(old);
        if is_authorized(&self.authorizer, attributes.context, "sign", signer).await {
            return Ok(());
        }
        Err(attributes.forbidden(format!("user not permitted to sign requests with signerName {signer:?}")))
    }
}

/// Requires the `attest` permission on the signer to publish trust anchors for it.
pub(crate) struct ClusterTrustBundleAttest {
    authorizer: Authorizer,
}

impl ClusterTrustBundleAttest {
    /// Creates the plugin, which checks permissions with `authorizer`.
    #[must_use]
    pub(crate) fn new(authorizer: Authorizer) -> Self {
        Self { authorizer }
    }
}

#[async_trait]
impl Plugin for ClusterTrustBundleAttest {
    fn name(&self) -> &'static str {
        "ClusterTrustBundleAttest"
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let is_write = matches!(attributes.operation, Operation::Create | Operation::Update);
        let bundle = attributes.object();
        let signer = signer(bundle);
        if !is_write
            || !attributes.is_resource(GROUP, "clustertrustbundles")
            || signer.is_empty()
            || attributes.old.is_some_and(|old| only_changes_gc_fields(bundle, old))
            || is_authorized(&self.authorizer, attributes.context, "attest", signer).await
        {
            return Ok(());
        }
        Err(attributes.forbidden(format!("user not permitted to attest for signerName {signer:?}")))
    }
}

/// Rejects requests for client certificates in the group system:masters.
pub(crate) struct CertificateSubjectRestriction;

#[async_trait]
impl Plugin for CertificateSubjectRestriction {
    fn name(&self) -> &'static str {
        "CertificateSubjectRestriction"
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if attributes.operation != Operation::Create || !attributes.is_resource(GROUP, REQUESTS) {
            return Ok(());
        }
        let request = attributes.object();
        if signer(request) != CLIENT_SIGNER {
            return Ok(());
        }
        let organizations = subject_values(request, &OID_X509_ORGANIZATION_NAME);
        let organizations =
            organizations.map_err(|reason| attributes.forbidden(format!("failed to parse CSR: {reason}")))?;
        if organizations.iter().any(|organization| organization == MASTERS) {
            let name = meta::name(request);
            tracing::debug!(name, "rejected certificate signing request for {MASTERS}");
            return Err(
                attributes.forbidden(format!("use of {CLIENT_SIGNER} signer with system:masters group is not allowed"))
            );
        }
        Ok(())
    }
}

/// The values of an attribute in the subject of a CertificateSigningRequest. An unreadable value is an error, since it
/// could be anything.
pub(super) fn subject_values(request: &Value, attribute: &Oid<'static>) -> Result<Vec<String>, String> {
    let request = request["spec"]["request"].as_str().unwrap_or_default();
    let pem = base64::engine::general_purpose::STANDARD.decode(request).map_err(|e| e.to_string())?;
    let der = trireme_pki::Request::decode_pem(&pem).map_err(|e| e.to_string())?;
    let (_, parsed) = X509CertificationRequest::from_der(&der).map_err(|e| e.to_string())?;
    let subject = &parsed.certification_request_info.subject;
    let values = subject.iter_by_oid(attribute).map(|value| trireme_service::tls::decode_string(value.attr_value()));
    values.collect::<Option<_>>().ok_or_else(|| "the subject contains an invalid string".to_owned())
}

#[cfg(test)]
mod tests {
    use rcgen::string::TeletexString;
    use rcgen::{CertificateParams, DnType, DnValue, KeyPair};
    use serde_json::json;

    use super::*;
    use crate::admission::testing::{self, FakeStore, Write};
    use crate::types::UserInfo;

    #[tokio::test]
    async fn pod_certificate_status_requires_sign_permission() {
        let plugin = CertificateSigning::new(testing::authorizer(&FakeStore::cached(vec![])));
        let request = |chain: &str| {
            json!({
                "metadata": {"name": "r"}, "spec": {"signerName": "a.com/one"}, "status": {"certificateChain": chain},
            })
        };
        let write = |chain: &str| Write::update(GROUP, POD_REQUESTS, request(""), request(chain)).subresource("status");
        let alice = || UserInfo::new("alice", &[]);
        assert!(write("").with_user(alice()).validate(&plugin).await.is_ok(), "no certificate is issued");
        let rejected = write("x").with_user(alice()).validate(&plugin).await.unwrap_err();
        let reason = "PodCertificateRequest.certificates.k8s.io \"r\" is invalid: spec.signerName: Forbidden: User \"alice\" is not \
                   permitted to \"sign\" for signer \"a.com/one\"";
        assert_eq!((rejected.code(), &*rejected.message), (422, reason));
        assert!(write("x").with_user(UserInfo::new("root", &[MASTERS])).validate(&plugin).await.is_ok());
    }

    #[tokio::test]
    async fn trust_bundle_requires_attest_permission() {
        let group = "rbac.authorization.k8s.io";
        let rule =
            json!({"apiGroups": [GROUP], "resources": ["signers"], "resourceNames": ["a.com/*"], "verbs": ["attest"]});
        let role = json!({
            "apiVersion": format!("{group}/v1"), "kind": "ClusterRole", "metadata": {"name": "r"}, "rules": [rule],
        });
        let binding = json!({
            "apiVersion": format!("{group}/v1"),
            "kind": "ClusterRoleBinding",
            "metadata": {"name": "r"},
            "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "r"},
            "subjects": [{"apiGroup": group, "kind": "User", "name": "alice"}],
        });
        let plugin = ClusterTrustBundleAttest::new(testing::authorizer(&FakeStore::cached(vec![role, binding])));
        let bundle = |signer: &str, anchors: &str, finalizers: &[&str]| {
            let metadata = json!({"name": "b", "finalizers": finalizers});
            json!({"metadata": metadata, "spec": {"signerName": signer, "trustBundle": anchors}})
        };
        let validate = async |write: Write| {
            write.with_user(UserInfo::new("alice", &[])).validate(&plugin).await.map_err(|status| status.message)
        };
        let create = |signer: &str| Write::create(GROUP, "clustertrustbundles", bundle(signer, "x", &[]));
        assert_eq!(validate(create("")).await, Ok(()));
        assert_eq!(validate(create("a.com/one")).await, Ok(()));
        let reason = "clustertrustbundles.certificates.k8s.io \"b\" is forbidden: user not permitted to attest for signerName \"b.com/one\"";
        assert_eq!(validate(create("b.com/one")).await.unwrap_err(), reason);
        let change = |anchors: &str, finalizers: &[&str]| {
            let (old, new) = (bundle("b.com/one", "x", &[]), bundle("b.com/one", anchors, finalizers));
            Write::update(GROUP, "clustertrustbundles", old, new)
        };
        assert_eq!(validate(change("x", &["f"])).await, Ok(()), "finalizer changes need no attest permission");
        assert_eq!(validate(change("y", &[])).await.unwrap_err(), reason);
    }

    #[tokio::test]
    async fn rejects_system_masters_in_any_encoding() {
        let validate = async |organization: DnValue| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::OrganizationName, organization);
            let pem = params
                .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
                .unwrap()
                .pem()
                .unwrap();
            let request = base64::engine::general_purpose::STANDARD.encode(pem);
            let request = json!({"metadata": {"name": "r"}, "spec": {"signerName": CLIENT_SIGNER, "request": request}});
            let write = Write::create(GROUP, REQUESTS, request).with_user(UserInfo::new("alice", &[]));
            write.validate(&CertificateSubjectRestriction).await
        };
        assert!(validate("ops".into()).await.is_ok());
        assert_eq!(validate(MASTERS.into()).await.unwrap_err().code(), 403);
        // A certificate with this encoding would be accepted: see `trireme_service::tls::Peer`.
        let teletex = DnValue::TeletexString(TeletexString::try_from(MASTERS).unwrap());
        assert_eq!(validate(teletex).await.unwrap_err().code(), 403);
        assert!(validate(DnValue::TeletexString(TeletexString::try_from("dev_ops").unwrap())).await.is_ok());
    }
}
