//! NodeRestriction: a kubelet may write only its own Node and Lease, and the Pods bound to it.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::go::quote;
use trireme_machinery::meta;
use trireme_machinery::status::Status;
use x509_parser::oid_registry::OID_X509_COMMON_NAME;

use super::certificates::{signer, subject};
use super::node_audiences::Audiences;
use super::node_certificates::PodCertificates;
use super::node_labels::forbidden_labels;
use super::node_mirror::references;
use super::{Attributes, Operation, Plugin};
use crate::auth::node::LEASE_NAMESPACE;
use crate::contract::Objects;
use crate::contract::user::NODE_PREFIX;
use crate::pod::{self, text};

/// The Pod status fields that name claims, which the node may then read, each with upstream's wording for errors.
const CLAIM_STATUSES: [(&str, &str); 3] = [
    ("resourceClaimStatuses", "resource claim statues"),
    ("extendedResourceClaimStatus", "extended resource claim status"),
    ("nodeAllocatableResourceClaimStatuses", "node allocatable resource claim statuses"),
];
/// The signers of kubelet certificates.
const KUBELET_SIGNERS: [&str; 2] = ["kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet"];

/// The `NodeRestriction` admission plugin.
pub(crate) struct NodeRestriction {
    objects: Arc<dyn Objects>,
    pods: Arc<Kind>,
    nodes: Arc<Kind>,
    audiences: Audiences,
    certificates: PodCertificates,
}

impl NodeRestriction {
    /// Reads `pods` and `nodes` from the cache.
    #[must_use]
    pub(crate) fn new(
        objects: Arc<dyn Objects>,
        pods: Arc<Kind>,
        nodes: Arc<Kind>,
        audiences: Audiences,
        certificates: PodCertificates,
    ) -> Self {
        Self { objects, pods, nodes, audiences, certificates }
    }

    fn pod(&self, namespace: &str, name: &str) -> Result<Value, Status> {
        let found = self.objects.reader().get(&self.pods, namespace, name);
        found.map(|pod| pod.value()).ok_or_else(|| Status::not_found(&self.pods.group_resource(), name))
    }

    fn pods(&self, node: &str, a: &Attributes<'_>) -> Result<(), Status> {
        let me = quote(node);
        match (a.subresource, a.operation) {
            ("", Operation::Create) => self.mirror_pod(node, a),
            ("", Operation::Delete) => own(a.old.unwrap_or(&Value::Null), node, || {
                a.forbidden(format!("node {me} can only delete pods with spec.nodeName set to itself"))
            }),
            ("", operation) => Err(a.forbidden(format!(
                "unexpected operation {}, node {me} can only create and delete mirror pods",
                quote(operation.as_str())
            ))),
            ("status", Operation::Update) => {
                let old = a.old.unwrap_or(&Value::Null);
                own(old, node, || {
                    a.forbidden(format!(
                        "node {me} can only update pod status for pods with spec.nodeName set to itself"
                    ))
                })?;
                if meta::labels(old) != meta::labels(a.object()) {
                    return Err(a.forbidden(format!("node {me} cannot update labels through pod status")));
                }
                match CLAIM_STATUSES.iter().find(|(field, _)| old["status"][field] != a.object()["status"][field]) {
                    Some((_, what)) => Err(a.forbidden(format!("node {me} cannot update {what}"))),
                    None => Ok(()),
                }
            }
            ("eviction", Operation::Create) => {
                let name = if a.name.is_empty() { meta::name(a.object()) } else { a.name };
                let pod = self.pod(a.namespace, name)?;
                own(&pod, node, || {
                    a.forbidden(format!("node {node} can only evict pods with spec.nodeName set to itself"))
                })
            }
            ("status" | "eviction", operation) => {
                Err(a.forbidden(format!("unexpected operation {}", quote(operation.as_str()))))
            }
            (other, _) => Err(a.forbidden(format!(
                "unexpected pod subresource {}, only 'status' and 'eviction' are allowed",
                quote(other)
            ))),
        }
    }

    fn mirror_pod(&self, node: &str, a: &Attributes<'_>) -> Result<(), Status> {
        let me = quote(node);
        let pod = a.object();
        if !pod::is_mirror(pod) {
            let annotation = quote(meta::MIRROR);
            return Err(a.forbidden(format!(
                "pod does not have {annotation} annotation, node {me} can only create mirror pods"
            )));
        }
        own(pod, node, || a.forbidden(format!("node {me} can only create pods with spec.nodeName set to itself")))?;
        let owners: Vec<_> = meta::owner_references(pod).collect();
        let [owner] = owners.as_slice() else {
            let how = if owners.is_empty() { "an owner reference" } else { "a single owner reference" };
            return Err(a.forbidden(format!("node {me} can only create pods with {how} set to itself")));
        };
        if owner.api_version != "v1" || owner.kind != "Node" || owner.name != node {
            return Err(a.forbidden(format!("node {me} can only create pods with an owner reference set to itself")));
        }
        let reference = &pod["metadata"]["ownerReferences"][0];
        if reference["controller"] != true {
            return Err(
                a.forbidden(format!("node {me} can only create pods with a controller owner reference set to itself"))
            );
        }
        if reference["blockOwnerDeletion"] == true {
            return Err(a.forbidden(format!("node {me} must not set blockOwnerDeletion on an owner reference")));
        }
        let known = self.objects.reader().get(&self.nodes, "", node);
        let known = known.ok_or_else(|| Status::not_found(&self.nodes.group_resource(), node))?;
        if *known.uid != *owner.uid {
            return Err(a.forbidden(format!("node {node} UID mismatch: expected {} got {}", owner.uid, known.uid)));
        }
        match references(&pod["spec"]) {
            Ok(None) => Ok(()),
            Ok(Some(what)) => Err(a.forbidden(format!("node {me} can not create pods that reference {what}"))),
            Err(reason) => Err(a.forbidden(format!("error checking mirror pod for API references: {reason}"))),
        }
    }

    async fn token(&self, node: &str, a: &Attributes<'_>) -> Result<(), Status> {
        if a.operation != Operation::Create || a.subresource != "token" {
            return Ok(());
        }
        let reference = &a.object()["spec"]["boundObjectRef"];
        let is_pod = text(reference, "apiVersion") == "v1"
            && text(reference, "kind") == "Pod"
            && !text(reference, "name").is_empty();
        if !is_pod {
            return Err(a.forbidden("node requested token not bound to a pod"));
        }
        let uid = text(reference, "uid");
        if uid.is_empty() {
            return Err(a.forbidden("node requested token with a pod binding without a uid"));
        }
        let pod = self.pod(a.namespace, text(reference, "name"))?;
        if meta::uid(&pod) != uid {
            return Err(a.forbidden(format!(
                "the UID in the bound object reference ({uid}) does not match the UID in record. \
                 The object might have been deleted and then recreated"
            )));
        }
        own(&pod, node, || a.forbidden("node requested token bound to a pod scheduled on a different node"))?;
        self.audiences.check(&pod, a).await.map_err(|reason| a.forbidden(reason))
    }
}

#[async_trait]
impl Plugin for NodeRestriction {
    fn name(&self) -> &'static str {
        "NodeRestriction"
    }

    async fn mutate(&self, a: &mut Attributes<'_>) -> Result<(), Status> {
        let user = &a.context.user;
        let Some(node) = user.node_name() else { return Ok(()) };
        if node.is_empty() {
            return Err(a.forbidden(format!("could not determine node from user {}", quote(&user.name))));
        }
        match (a.kind.group.as_str(), a.kind.plural.as_str()) {
            ("", "pods") => self.pods(node, a),
            ("", "nodes") => own_node(node, a),
            ("", "persistentvolumeclaims") => claim_status(node, a),
            ("", "serviceaccounts") => self.token(node, a).await,
            ("coordination.k8s.io", "leases") => lease(node, a),
            ("storage.k8s.io", "csinodes") => csi_node(node, a),
            ("resource.k8s.io", "resourceslices") => slice(node, a),
            ("certificates.k8s.io", "certificatesigningrequests") => signing_request(node, a),
            ("certificates.k8s.io", "podcertificaterequests") => self.certificates.check(node, a).await,
            _ => Ok(()),
        }
    }
}

fn own(pod: &Value, node: &str, reject: impl FnOnce() -> Status) -> Result<(), Status> {
    if text(&pod["spec"], "nodeName") == node { Ok(()) } else { Err(reject()) }
}

/// A kubelet may not request a certificate for another node.
fn signing_request(node: &str, a: &Attributes<'_>) -> Result<(), Status> {
    if a.operation != Operation::Create || !KUBELET_SIGNERS.contains(&signer(a.object())) {
        return Ok(());
    }
    let names = subject(a.object(), &OID_X509_COMMON_NAME);
    let names = names.map_err(|reason| a.forbidden(format!("unable to parse csr: {reason}")))?;
    let own = format!("{NODE_PREFIX}{node}");
    // Require exactly one CN, because parsers disagree on which of several counts.
    if names == [own.as_str()] { Ok(()) } else { Err(a.forbidden(format!("can only create a node CSR with CN={own}"))) }
}

fn own_node(node: &str, a: &Attributes<'_>) -> Result<(), Status> {
    let me = quote(node);
    let name = if a.name.is_empty() { meta::name(a.object()) } else { a.name };
    if name != node {
        return Err(a.forbidden(format!("node {me} is not allowed to modify node {}", quote(name))));
    }
    let new = a.object();
    let source = &new["spec"]["configSource"];
    match a.operation {
        Operation::Create => {
            if !source.is_null() {
                return Err(a.forbidden(format!("node {me} is not allowed to create pods with a non-nil configSource")));
            }
            let labels = forbidden_labels(new, &Value::Null);
            if !labels.is_empty() {
                return Err(a.forbidden(format!("node {me} is not allowed to set the following labels: {labels}")));
            }
        }
        Operation::Update => {
            let old = a.old.unwrap_or(&Value::Null);
            if !source.is_null() && *source != old["spec"]["configSource"] {
                let reason = format!("node {me} is not allowed to update configSource to a new non-nil configSource");
                return Err(a.forbidden(reason));
            }
            if old["spec"]["taints"] != new["spec"]["taints"] {
                return Err(a.forbidden(format!("node {me} is not allowed to modify taints")));
            }
            if old["metadata"]["ownerReferences"] != new["metadata"]["ownerReferences"] {
                return Err(a.forbidden(format!("node {me} is not allowed to modify ownerReferences")));
            }
            let labels = forbidden_labels(new, old);
            if !labels.is_empty() {
                return Err(a.forbidden(format!("is not allowed to modify labels: {labels}")));
            }
        }
        Operation::Delete | Operation::Connect => {}
    }
    Ok(())
}

fn claim_status(node: &str, a: &Attributes<'_>) -> Result<(), Status> {
    if a.subresource != "status" {
        return Err(a.forbidden("may only update PVC status"));
    }
    if a.operation != Operation::Update {
        return Err(a.forbidden(format!("unexpected operation {}", quote(a.operation.as_str()))));
    }
    let rest = |claim: &Value| {
        let mut claim = claim.clone();
        if let Some(meta) = claim.get_mut("metadata").and_then(Value::as_object_mut) {
            meta.remove("resourceVersion");
            meta.remove("managedFields");
        }
        if let Some(status) = claim.get_mut("status").and_then(Value::as_object_mut) {
            for field in ["capacity", "conditions", "allocatedResourceStatuses", "allocatedResources"] {
                status.remove(field);
            }
        }
        claim
    };
    if a.old.map(rest) != Some(rest(a.object())) {
        let me = quote(node);
        return Err(a.forbidden(format!(
            "node {me} is not allowed to update fields other than status.quantity and status.conditions"
        )));
    }
    Ok(())
}

fn lease(node: &str, a: &Attributes<'_>) -> Result<(), Status> {
    if a.namespace != LEASE_NAMESPACE {
        return Err(a.forbidden(format!("can only access leases in the {} system namespace", quote(LEASE_NAMESPACE))));
    }
    let name = if a.operation == Operation::Create { meta::name(a.object()) } else { a.name };
    if name == node {
        Ok(())
    } else {
        Err(a.forbidden("can only access node lease with the same name as the requesting node"))
    }
}

fn csi_node(node: &str, a: &Attributes<'_>) -> Result<(), Status> {
    let name = if a.operation == Operation::Create { meta::name(a.object()) } else { a.name };
    if name == node {
        Ok(())
    } else {
        Err(a.forbidden("can only access CSINode with the same name as the requesting node"))
    }
}

fn slice(node: &str, a: &Attributes<'_>) -> Result<(), Status> {
    let of = match a.operation {
        Operation::Create => text(&a.object()["spec"], "nodeName"),
        Operation::Delete => text(&a.old.unwrap_or(&Value::Null)["spec"], "nodeName"),
        Operation::Update | Operation::Connect => return Ok(()),
    };
    let verb = if a.operation == Operation::Create { "create" } else { "delete" };
    if of == node {
        return Ok(());
    }
    Err(a.forbidden(format!("can only {verb} ResourceSlice with the same NodeName as the requesting node")))
}
