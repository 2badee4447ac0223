//! Approves requests for kubelet client certificates if the requester is authorized
//! (`system:certificates.k8s.io:certificatesigningrequests:nodeclient` and `:selfnodeclient`).

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use trireme_client::{
    Action, Client, Clock, Controller, Object, ObjectKey, PostParams, ReconcileError, Reconciler, Store,
};
use trireme_pki::Request;

use super::rules::Signer;
use super::{APPROVED, DENIED, condition, is_issued, with_condition};
use crate::cluster::Cluster;

const NAME: &str = "certificatesigningrequest-approving";
/// How long to wait before repeating a denied authorization check.
const AGAIN: Duration = Duration::from_secs(60);

struct Approver {
    client: Client,
    requests: Store<CertificateSigningRequest>,
    clock: Clock,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let requests = cluster.signing_requests();
    let controller = cluster.leading(NAME).watch(&requests, |request| vec![request.key()]);
    let reconciler =
        Approver { client: cluster.client.clone(), requests: requests.store(), clock: cluster.clock.clone() };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for Approver {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(request) = self.requests.get(key) else { return Ok(Action::Done) };
        let is_decided = is_issued(&request) || [APPROVED, DENIED].iter().any(|c| condition(&request, c).is_some());
        let spec = &request.spec;
        if is_decided || Signer::named(&spec.signer_name) != Some(Signer::KubeletClient) {
            return Ok(Action::Done);
        }
        let asked = Request::parse(&spec.request.0).map_err(ReconcileError::other)?;
        if Signer::KubeletClient.objection(&asked, spec.usages.as_deref().unwrap_or_default()).is_some() {
            return Ok(Action::Done);
        }
        let is_own = spec.username.as_deref() == Some(asked.common_name.as_str());
        let (own, any) = (("selfnodeclient", "self kubelet"), ("nodeclient", "kubelet"));
        for (right, whose) in is_own.then_some(own).into_iter().chain([any]) {
            if self.may(&request, right).await? {
                let message = format!("Auto approving {whose} client certificate after SubjectAccessReview.");
                let approved = with_condition(&request, APPROVED, "AutoApproved", message, self.clock.now_seconds());
                let body = serde_json::to_value(&approved).map_err(ReconcileError::other)?;
                let api = self.client.api::<CertificateSigningRequest>();
                api.update_subresource(&key.name, "approval", &body).await?;
                return Ok(Action::Done);
            }
        }
        // It may be authorized later, or approved manually.
        Ok(Action::RequeueAfter(AGAIN))
    }
}

impl Approver {
    /// Whether the requester may create this subresource of signing requests.
    async fn may(&self, request: &CertificateSigningRequest, right: &str) -> Result<bool, ReconcileError> {
        let spec = &request.spec;
        let attributes = ResourceAttributes {
            group: Some("certificates.k8s.io".to_owned()),
            resource: Some("certificatesigningrequests".to_owned()),
            subresource: Some(right.to_owned()),
            verb: Some("create".to_owned()),
            ..ResourceAttributes::default()
        };
        let review = SubjectAccessReview {
            spec: SubjectAccessReviewSpec {
                user: spec.username.clone(),
                uid: spec.uid.clone(),
                groups: spec.groups.clone(),
                extra: spec.extra.clone(),
                resource_attributes: Some(attributes),
                non_resource_attributes: None,
            },
            ..SubjectAccessReview::default()
        };
        let answer = self.client.api::<SubjectAccessReview>().create(&PostParams::default(), &review).await?;
        Ok(answer.status.is_some_and(|status| status.allowed))
    }
}
