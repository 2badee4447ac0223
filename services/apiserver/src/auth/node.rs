//! The Node authorizer: a kubelet may access its own objects and those that its Pods refer to.
//!
//! Unlike upstream it maintains no graph. A node has few Pods in one namespace, so each decision scans them in the
//! watch cache. The NodeRestriction admission plugin covers the cases in which the object's name is only in the request
//! body.

mod references;

use std::sync::Arc;

use serde_json::Value;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::go::quote;

use super::attributes::{Attributes, Decision};
use super::rbac::PolicyRule;
use crate::types::{Reader, Stored, UserInfo};
use references::Reference;

/// The namespace of the nodes' Leases.
pub(crate) const LEASE_NAMESPACE: &str = "kube-node-lease";

/// Authorizes members of system:nodes.
pub(crate) struct NodeAuthorizer {
    reader: Arc<dyn Reader>,
    /// The permissions common to all nodes.
    rules: Vec<PolicyRule>,
    pods: Option<Arc<Kind>>,
    volumes: Option<Arc<Kind>>,
    attachments: Option<Arc<Kind>>,
    slices: Option<Arc<Kind>>,
    certificate_requests: Option<Arc<Kind>>,
}

impl NodeAuthorizer {
    /// An authorizer over the objects in `reader`; `rules` are those of the role system:node.
    #[must_use]
    pub(crate) fn new(reader: Arc<dyn Reader>, registry: &Registry, rules: Vec<PolicyRule>) -> Self {
        Self {
            reader,
            rules,
            pods: registry.by_resource("", "v1", "pods"),
            volumes: registry.by_resource("", "v1", "persistentvolumes"),
            attachments: registry.by_resource("storage.k8s.io", "v1", "volumeattachments"),
            slices: registry.by_resource("resource.k8s.io", "v1", "resourceslices"),
            certificate_requests: registry.by_resource("certificates.k8s.io", "v1", "podcertificaterequests"),
        }
    }

    /// Authorizes a kubelet. Has no opinion on other users.
    #[must_use]
    pub(crate) fn authorize(&self, user: &UserInfo, attributes: &Attributes<'_>) -> Decision {
        let Some(node) = user.node_name() else { return Decision::no_opinion("") };
        if node.is_empty() {
            return Decision::no_opinion(format!("unknown node for user {}", quote(&user.name)));
        }
        let result = if attributes.is_resource { self.authorize_scoped(node, attributes) } else { None };
        match result {
            Some(Ok(())) => Decision::allow(""),
            Some(Err(reason)) => Decision::no_opinion(reason),
            None if self.rules.iter().any(|rule| rule.allows(attributes)) => Decision::allow(""),
            None => Decision::no_opinion(""),
        }
    }

    /// Handles the resources of which a node may access only a subset.
    fn authorize_scoped(&self, node: &str, attributes: &Attributes<'_>) -> Option<Result<(), String>> {
        Some(match (attributes.group, attributes.resource) {
            ("", "secrets") => self.authorize_read(node, Reference::Secret, attributes),
            ("", "configmaps") => self.authorize_read(node, Reference::ConfigMap, attributes),
            ("", "persistentvolumeclaims") if attributes.subresource == "status" => match attributes.verb {
                "update" | "patch" => self.require_referenced(node, Reference::Claim, attributes),
                _ => Err("can only get/update/patch this type".into()),
            },
            ("", "persistentvolumeclaims") => {
                require_get(attributes).and_then(|()| self.require_referenced(node, Reference::Claim, attributes))
            }
            ("", "persistentvolumes") => require_get(attributes).and_then(|()| self.authorize_volume(node, attributes)),
            ("resource.k8s.io", "resourceclaims") => require_get(attributes)
                .and_then(|()| self.require_referenced(node, Reference::ResourceClaim, attributes)),
            ("storage.k8s.io", "volumeattachments") => {
                require_get(attributes).and_then(|()| self.require_bound(node, self.attachments.as_ref(), attributes))
            }
            ("", "serviceaccounts") => self.authorize_service_account(node, attributes),
            ("coordination.k8s.io", "leases") => authorize_lease(node, attributes),
            ("storage.k8s.io", "csinodes") => authorize_csi_node(node, attributes),
            ("resource.k8s.io", "resourceslices") => self.authorize_resource_slice(node, attributes),
            ("certificates.k8s.io", "podcertificaterequests") => self.authorize_certificate_request(node, attributes),
            ("", "nodes") => authorize_node(node, attributes),
            ("", "pods") => self.authorize_pod(node, attributes),
            _ => return None,
        })
    }

    fn authorize_read(&self, node: &str, reference: Reference, attributes: &Attributes<'_>) -> Result<(), String> {
        if !matches!(attributes.verb, "get" | "list" | "watch") {
            return Err("can only read resources of this type".into());
        }
        if !attributes.subresource.is_empty() {
            return Err("cannot read subresource".into());
        }
        if attributes.namespace.is_empty() {
            return Err("can only read namespaced object of this type".into());
        }
        self.require_referenced(node, reference, attributes)
    }

    fn authorize_service_account(&self, node: &str, attributes: &Attributes<'_>) -> Result<(), String> {
        if attributes.verb == "get" && attributes.subresource.is_empty() {
            return self.authorize_read(node, Reference::ServiceAccount, attributes);
        }
        if attributes.verb != "create" || attributes.name.is_empty() {
            return Err("can only create tokens for individual service accounts".into());
        }
        if attributes.subresource != "token" {
            return Err("can only create token subresource of serviceaccount".into());
        }
        self.require_referenced(node, Reference::ServiceAccount, attributes)
    }

    fn authorize_pod(&self, node: &str, attributes: &Attributes<'_>) -> Result<(), String> {
        match (attributes.subresource, attributes.verb) {
            ("", "get") => self.require_bound(node, self.pods.as_ref(), attributes),
            ("", "list" | "watch") if attributes.selects("spec.nodeName", node) => Ok(()),
            ("", "list" | "watch") if !attributes.name.is_empty() => {
                self.require_bound(node, self.pods.as_ref(), attributes)
            }
            ("", "list" | "watch") => Err("can only list/watch pods with spec.nodeName field selector".into()),
            // Mirror pods, and status and eviction of its own pods. NodeRestriction checks the rest.
            ("", "create" | "delete") | ("status", "update" | "patch") | ("eviction", "create") => Ok(()),
            _ => Err(String::new()),
        }
    }

    fn authorize_resource_slice(&self, node: &str, attributes: &Attributes<'_>) -> Result<(), String> {
        if !attributes.subresource.is_empty() {
            return Err("cannot authorize ResourceSlice subresources".into());
        }
        match attributes.verb {
            "create" => Ok(()),
            "get" | "update" | "patch" | "delete" => self.require_bound(node, self.slices.as_ref(), attributes),
            "watch" | "list" | "deletecollection" if attributes.selects("spec.nodeName", node) => Ok(()),
            "watch" | "list" | "deletecollection" => {
                Err("can only list/watch/deletecollection resourceslices with nodeName field selector".into())
            }
            _ => Err("only the following verbs are allowed for a ResourceSlice: \
                      get, watch, list, create, update, patch, delete, deletecollection"
                .into()),
        }
    }

    fn authorize_certificate_request(&self, node: &str, attributes: &Attributes<'_>) -> Result<(), String> {
        if !attributes.subresource.is_empty() {
            return Err("nodes may not access the status subresource of PodCertificateRequests".into());
        }
        match attributes.verb {
            // NodeRestriction checks the request's contents.
            "create" => Ok(()),
            "get" => self.require_bound(node, self.certificate_requests.as_ref(), attributes),
            "list" | "watch" if attributes.selects("spec.nodeName", node) => Ok(()),
            "list" | "watch" => Err("can only list/watch podcertificaterequests with nodeName field selector".into()),
            verb => Err(format!("nodes may not {verb} podcertificaterequests")),
        }
    }

    /// Requires that the object's `spec.nodeName` is this node.
    fn require_bound(&self, node: &str, kind: Option<&Arc<Kind>>, attributes: &Attributes<'_>) -> Result<(), String> {
        if attributes.name.is_empty() {
            return Err("No Object name found".into());
        }
        let found = kind.and_then(|kind| self.reader.get(kind, attributes.namespace, attributes.name));
        let is_bound =
            found.is_some_and(|object| object.value().pointer("/spec/nodeName").and_then(Value::as_str) == Some(node));
        if is_bound { Ok(()) } else { Err(no_relationship(node)) }
    }

    /// Requires that a pod of the node references the object, directly or (for secrets) through a claim's volume.
    fn require_referenced(&self, node: &str, reference: Reference, attributes: &Attributes<'_>) -> Result<(), String> {
        if attributes.name.is_empty() {
            return Err("No Object name found".into());
        }
        let mut pods = self.pods_of(node, attributes.namespace);
        // A pod does not contain the name of an ephemeral volume's claim.
        let may_refer = |pod: &Stored| reference == Reference::Claim || body_contains(pod, attributes.name);
        let direct =
            pods.any(|pod| may_refer(&pod) && references::pod_references(&pod.value(), reference, attributes.name));
        let by_volume = || {
            let mut volumes =
                self.list(self.volumes.as_ref(), None).filter(|volume| body_contains(volume, attributes.name));
            volumes.any(|volume| {
                let volume = volume.value();
                references::volume_references_secret(&volume, attributes.namespace, attributes.name)
                    && self.is_claimed_on(node, &volume)
            })
        };
        if direct || (reference == Reference::Secret && by_volume()) { Ok(()) } else { Err(no_relationship(node)) }
    }

    fn authorize_volume(&self, node: &str, attributes: &Attributes<'_>) -> Result<(), String> {
        let volume = self.volumes.as_ref().and_then(|kind| self.reader.get(kind, "", attributes.name));
        let related = volume.is_some_and(|volume| self.is_claimed_on(node, &volume.value()));
        if related { Ok(()) } else { Err(no_relationship(node)) }
    }

    /// Whether a pod of the node uses the claim that holds this volume.
    fn is_claimed_on(&self, node: &str, volume: &Value) -> bool {
        let claim = |field: &str| volume.pointer(&format!("/spec/claimRef/{field}")).and_then(Value::as_str);
        let (Some(namespace), Some(name)) = (claim("namespace"), claim("name")) else { return false };
        self.pods_of(node, namespace).any(|pod| references::pod_references(&pod.value(), Reference::Claim, name))
    }

    /// The node's Pods in a namespace.
    fn pods_of(&self, node: &str, namespace: &str) -> impl Iterator<Item = Arc<Stored>> + use<> {
        self.pods.as_ref().map(|pods| self.reader.list_on_node(pods, Some(namespace), node)).into_iter().flatten()
    }

    fn list(&self, kind: Option<&Arc<Kind>>, namespace: Option<&str>) -> impl Iterator<Item = Arc<Stored>> + use<> {
        kind.map(|kind| self.reader.list(kind, namespace)).into_iter().flatten()
    }
}

/// Whether the object's raw text contains the name. This avoids parsing the many objects that are irrelevant to the
/// node's request.
fn body_contains(stored: &Stored, name: &str) -> bool {
    std::str::from_utf8(&stored.body.read()).is_ok_and(|body| body.contains(name))
}

fn no_relationship(node: &str) -> String {
    format!("no relationship found between node '{node}' and this object")
}

fn require_get(attributes: &Attributes<'_>) -> Result<(), String> {
    if attributes.verb != "get" {
        return Err("can only get individual resources of this type".into());
    }
    if !attributes.subresource.is_empty() {
        return Err("cannot get subresource".into());
    }
    Ok(())
}

fn authorize_lease(node: &str, attributes: &Attributes<'_>) -> Result<(), String> {
    if !matches!(attributes.verb, "get" | "create" | "update" | "patch" | "delete") {
        return Err("can only get, create, update, patch, or delete a node lease".into());
    }
    if attributes.namespace != LEASE_NAMESPACE {
        return Err(format!("can only access leases in the {} system namespace", quote(LEASE_NAMESPACE)));
    }
    if attributes.verb != "create" && attributes.name != node {
        return Err("can only access node lease with the same name as the requesting node".into());
    }
    Ok(())
}

fn authorize_csi_node(node: &str, attributes: &Attributes<'_>) -> Result<(), String> {
    if !attributes.subresource.is_empty() {
        return Err("cannot authorize CSINode subresources".into());
    }
    if !matches!(attributes.verb, "get" | "create" | "update" | "patch" | "delete") {
        return Err("can only get, create, update, patch, or delete a CSINode".into());
    }
    if attributes.verb != "create" && attributes.name != node {
        return Err("can only access CSINode with the same name as the requesting node".into());
    }
    Ok(())
}

fn authorize_node(node: &str, attributes: &Attributes<'_>) -> Result<(), String> {
    match (attributes.subresource, attributes.verb) {
        ("", "create" | "update" | "patch") | ("status", "update" | "patch") => Ok(()),
        ("", "get" | "list" | "watch") => match attributes.name {
            name if name == node => Ok(()),
            "" => Err(format!("node '{node}' cannot read all nodes, only its own Node object")),
            other => Err(format!("node '{node}' cannot read '{other}', only its own Node object")),
        },
        _ => Err(String::new()),
    }
}
