//! Restricts the PodCertificateRequests that a kubelet creates.
//!
//! A request must describe a Pod on that node. Its signer must be named by one of the Pod's volumes, or be granted by
//! the verb `request-serviceaccounts-podcertificate-signer`.

use std::sync::Arc;

use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::go::quote;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::{Attributes, Operation};
use crate::auth::{self, Authorizer};
use crate::pod::{self, items, text};
use crate::types::Objects;

const VERB: &str = "request-serviceaccounts-podcertificate-signer";

/// Validates PodCertificateRequests from nodes.
pub(crate) struct PodCertificates {
    objects: Arc<dyn Objects>,
    authorizer: Authorizer,
    pods: Arc<Kind>,
    nodes: Arc<Kind>,
    accounts: Arc<Kind>,
}

impl PodCertificates {
    /// Reads `pods`, `nodes` and `accounts` from the cache.
    #[must_use]
    pub(crate) fn new(
        objects: Arc<dyn Objects>,
        authorizer: Authorizer,
        pods: Arc<Kind>,
        nodes: Arc<Kind>,
        accounts: Arc<Kind>,
    ) -> Self {
        Self { objects, authorizer, pods, nodes, accounts }
    }

    /// Checks that the node may make this request.
    pub(super) async fn check(&self, node: &str, a: &Attributes<'_>) -> Result<(), Status> {
        if a.operation != Operation::Create {
            return Err(a.forbidden(format!("unexpected operation {}", a.operation.as_str())));
        }
        if !a.subresource.is_empty() {
            return Err(a.forbidden(format!("unexpected subresource {}", a.subresource)));
        }
        let spec = &a.object()["spec"];
        let spec_field = |key: &str| text(spec, key);
        let node_name = spec_field("nodeName");
        if node_name != node {
            return Err(a.forbidden(format!(
                "PodCertificateRequest.Spec.NodeName={}, which is not the requesting node {}",
                quote(node_name),
                quote(node)
            )));
        }
        let name = format!("{}/{}", a.namespace, spec_field("podName"));
        let prefix = format!("PodCertificateRequest for pod {}", quote(&name));
        // The errors below may be caused by a stale cache. They are not Forbidden errors, so that the kubelet retries.
        let node_object = self.get_cached(&self.nodes, "", node)?;
        if meta::uid(&node_object) != spec_field("nodeUID") {
            let (uid, actual) = (quote(spec_field("nodeUID")), quote(meta::uid(&node_object)));
            let reason = format!("{prefix} names node UID {uid}, inconsistent with the running node ({actual})");
            return Err(Status::internal(reason));
        }
        let pod = self.get_cached(&self.pods, a.namespace, spec_field("podName"))?;
        if meta::uid(&pod) != spec_field("podUID") {
            let (uid, actual) = (quote(spec_field("podUID")), quote(meta::uid(&pod)));
            return Err(Status::internal(format!(
                "{prefix} contains pod UID ({uid}) which differs from running pod {actual}"
            )));
        }
        if text(&pod["spec"], "nodeName") != node {
            return Err(a.forbidden(format!(
                "pod {} is not running on node {} named in the PodCertificateRequest",
                quote(&name),
                quote(node)
            )));
        }
        if pod::is_mirror(&pod) {
            return Err(a.forbidden(format!("pod {} is a mirror pod", quote(&name))));
        }
        let (account, pod_account) = (spec_field("serviceAccountName"), text(&pod["spec"], "serviceAccountName"));
        if account != pod_account {
            return Err(a.forbidden(format!(
                "{prefix} contains serviceAccountName ({}) that differs from running pod ({})",
                quote(account),
                quote(pod_account)
            )));
        }
        let service_account = self.get_cached(&self.accounts, a.namespace, account)?;
        if meta::uid(&service_account) != spec_field("serviceAccountUID") {
            let (uid, actual) = (quote(spec_field("serviceAccountUID")), quote(meta::uid(&service_account)));
            return Err(Status::internal(format!(
                "{prefix} names service account UID {uid}, which differs from the running service account ({actual})"
            )));
        }
        self.check_signer(&pod, a).await
    }

    async fn check_signer(&self, pod: &Value, a: &Attributes<'_>) -> Result<(), Status> {
        let spec = &a.object()["spec"];
        let signer = text(spec, "signerName");
        let is_mounted = items(&pod["spec"]["volumes"])
            .flat_map(|volume| items(&volume["projected"]["sources"]))
            .any(|source| text(&source["podCertificate"], "signerName") == signer);
        if is_mounted {
            return Ok(());
        }
        // Resource names cannot contain slashes.
        let resource = signer.replace('/', ":");
        let access = auth::Attributes {
            version: &a.kind.version,
            ..auth::Attributes::resource(VERB, &a.kind.group, &resource)
                .for_object(a.namespace, text(spec, "serviceAccountName"))
        };
        if self.authorizer.authorize(a.context, &access).await.allowed() {
            return Ok(());
        }
        let name = quote(&format!("{}/{}", a.namespace, text(spec, "podName")));
        let reason =
            format!("pod {name} does not mount a podCertificate projected volume for signer {}", quote(signer));
        Err(a.forbidden(reason))
    }

    fn get_cached(&self, kind: &Kind, namespace: &str, name: &str) -> Result<Value, Status> {
        let found = self.objects.reader().get(kind, namespace, name).map(|stored| stored.value());
        found.ok_or_else(|| {
            let (resource, name) = (GroupResource::new(&*kind.group, kind.kind.to_lowercase()), quote(name));
            Status::internal(format!(
                "while retrieving {resource} {name} named in the PodCertificateRequest: not found"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::Registry;

    use super::*;
    use crate::admission::testing::{FakeStore, Write, authorizer, node_user};

    const GROUP: &str = "certificates.k8s.io";

    fn objects() -> Vec<Value> {
        let volumes = json!([{"name": "v", "projected": {"sources": [{"podCertificate": {"signerName": "s.t/a"}}]}}]);
        let spec = json!({"nodeName": "n1", "serviceAccountName": "sa", "volumes": volumes});
        let object = |kind: &str, name: &str, uid: &str| {
            let namespace = if kind == "Node" { json!(null) } else { json!("new") };
            json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": namespace, "uid": uid}})
        };
        let mut pod = object("Pod", "p", "pod-uid");
        pod["spec"] = spec;
        vec![object("Node", "n1", "node-uid"), object("ServiceAccount", "sa", "sa-uid"), pod]
    }

    /// The result for a valid request from node n1 with these changes applied.
    async fn admit(change: &[(&str, &str)]) -> Result<(), String> {
        let store = FakeStore::cached(objects());
        let kind = |plural| Registry::builtin().by_resource("", "v1", plural).unwrap();
        let (pods, nodes, accounts) = (kind("pods"), kind("nodes"), kind("serviceaccounts"));
        let validator = PodCertificates::new(store.clone(), authorizer(&store), pods, nodes, accounts);
        let mut spec = json!({
            "signerName": "s.t/a", "nodeName": "n1", "nodeUID": "node-uid", "podName": "p", "podUID": "pod-uid",
            "serviceAccountName": "sa", "serviceAccountUID": "sa-uid",
        });
        for (key, value) in change {
            spec[*key] = json!(value);
        }
        let request = json!({"metadata": {"name": "req-1"}, "spec": spec});
        let mut write = Write::create(GROUP, "podcertificaterequests", request).with_user(node_user("n1"));
        validator.check("n1", &write.attributes()).await.map_err(|status| status.message)
    }

    /// The rules and messages are those of `admitPodCertificateRequest` in Kubernetes 1.37.
    #[tokio::test]
    async fn node_may_request_certificates_only_for_its_pods() {
        assert_eq!(admit(&[]).await, Ok(()));
        for (change, reason) in [
            (("nodeName", "n2"), "PodCertificateRequest.Spec.NodeName=\"n2\", which is not the requesting node \"n1\""),
            (("nodeUID", "x"), "names node UID \"x\", inconsistent with the running node (\"node-uid\")"),
            (("podUID", "x"), "contains pod UID (\"x\") which differs from running pod \"pod-uid\""),
            (("serviceAccountName", "x"), "contains serviceAccountName (\"x\") that differs from running pod (\"sa\")"),
            (
                ("serviceAccountUID", "x"),
                "names service account UID \"x\", which differs from the running service account (\"sa-uid\")",
            ),
            (
                ("signerName", "s.t/b"),
                "pod \"new/p\" does not mount a podCertificate projected volume for signer \"s.t/b\"",
            ),
        ] {
            let message = admit(&[change]).await.unwrap_err();
            assert!(message.ends_with(reason), "{message}");
        }
    }
}
