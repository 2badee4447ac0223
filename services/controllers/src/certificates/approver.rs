//! Approves the certificate requests of nodes, if RBAC lets the requester create a subresource of signing requests.
//!
//! `nodeclient` and `selfnodeclient` are Kubernetes'. `selfnodeserver` and `nodeagent` are Trireme-specific, and only
//! `trireme token create` grants them; see [`super::node_requests`].

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use trireme_client::{
    Action, Client, Clock, Controller, Object, ObjectKey, PostParams, ReconcileError, Reconciler, Store,
};
use trireme_pki::Request;

use super::node_requests;
use super::rules::Signer;
use super::{APPROVED, DENIED, condition, is_issued, with_condition};
use crate::cluster::Cluster;

const NAME: &str = "certificatesigningrequest-approving";
/// How long to wait before repeating a denied authorization check.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How long to wait for a new Node to report the addresses that its kubelet requests.
const NODE_ADDRESS_DELAY: Duration = Duration::from_secs(2);

struct Approver {
    client: Client,
    requests: Store<CertificateSigningRequest>,
    nodes: Store<Node>,
    clock: Clock,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let requests = cluster.signing_requests();
    let controller = cluster.leader_controller(NAME).watch(&requests, |request| vec![request.key()]);
    let nodes = cluster.nodes();
    let controller = controller.reads(&nodes);
    let reconciler = Approver {
        client: cluster.client.clone(),
        requests: requests.store(),
        nodes: nodes.store(),
        clock: cluster.clock.clone(),
    };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for Approver {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(request) = self.requests.get(key) else { return Ok(Action::Done) };
        let is_decided = is_issued(&request) || [APPROVED, DENIED].iter().any(|c| condition(&request, c).is_some());
        let spec = &request.spec;
        let Some(signer) = Signer::from_name(&spec.signer_name).filter(|_| !is_decided) else {
            return Ok(Action::Done);
        };
        let csr = Request::parse(&spec.request.0).map_err(ReconcileError::other)?;
        if signer.violation(&csr, spec.usages.as_deref().unwrap_or_default()).is_some() {
            return Ok(Action::Done);
        }
        let is_self_request = spec.username.as_deref() == Some(csr.common_name.as_str());
        // Each is a subresource, the resource name to authorize, and a description.
        let mut permissions = Vec::new();
        match signer {
            Signer::KubeletClient => {
                permissions.extend(is_self_request.then_some(("selfnodeclient", None, "self kubelet client")));
                permissions.push(("nodeclient", None, "kubelet client"));
            }
            Signer::KubeletServing if is_self_request && node_requests::has_one_common_name(&spec.request.0) => {
                if !node_requests::has_only_node_names(&csr, &self.nodes.list()) {
                    return Ok(Action::RequeueAfter(NODE_ADDRESS_DELAY));
                }
                permissions.push(("selfnodeserver", None, "self kubelet serving"));
            }
            Signer::Client if node_requests::is_for_agent(&csr) => {
                permissions.push(("nodeagent", Some(csr.common_name.clone()), "node agent client"));
            }
            Signer::KubeletServing | Signer::Client => return Ok(Action::Done),
        }
        for (subresource, name, description) in permissions {
            if self.is_authorized(&request, subresource, name).await? && !self.covers_api_server(&csr).await? {
                let message = format!("Auto approving {description} certificate after SubjectAccessReview.");
                let approved = with_condition(&request, APPROVED, "AutoApproved", message, self.clock.now_seconds());
                let body = serde_json::to_value(&approved).map_err(ReconcileError::other)?;
                let api = self.client.api::<CertificateSigningRequest>();
                match api.update_subresource(&key.name, "approval", &body).await {
                    Ok(_) => return Ok(Action::Done),
                    Err(error) if error.is_forbidden() => {
                        tracing::warn!(request = %key.name, %error, "failed to approve a certificate signing request");
                        break;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        }
        // It may be authorized later, or approved manually.
        Ok(Action::RequeueAfter(RECHECK_INTERVAL))
    }
}

impl Approver {
    /// Whether the certificate would be valid for an address of the `kubernetes` Service.
    async fn covers_api_server(&self, csr: &Request) -> Result<bool, ReconcileError> {
        if csr.names.is_empty() {
            return Ok(false);
        }
        let service = self.client.namespaced::<Service>("default").get("kubernetes").await?;
        let slice = self.client.namespaced::<EndpointSlice>("default").get("kubernetes").await?;
        let cluster_ips = service.spec.and_then(|spec| spec.cluster_ips).into_iter().flatten();
        let endpoints = slice.endpoints.into_iter().flatten().flat_map(|endpoint| endpoint.addresses);
        Ok(cluster_ips.chain(endpoints).any(|address| node_requests::has_address(csr, &address)))
    }

    /// Whether the requester may create this subresource of signing requests.
    async fn is_authorized(
        &self,
        request: &CertificateSigningRequest,
        subresource: &str,
        name: Option<String>,
    ) -> Result<bool, ReconcileError> {
        let spec = &request.spec;
        let attributes = ResourceAttributes {
            group: Some("certificates.k8s.io".to_owned()),
            resource: Some("certificatesigningrequests".to_owned()),
            subresource: Some(subresource.to_owned()),
            name,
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
        let response = self.client.api::<SubjectAccessReview>().create(&PostParams::default(), &review).await?;
        Ok(response.status.is_some_and(|status| status.allowed))
    }
}
