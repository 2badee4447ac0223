//! The kubelet's use of the API server, as small traits, so that a standalone kubelet and tests need no client.

mod live;
mod object_cache;
mod standalone;

pub(crate) use live::Live;
pub(crate) use standalone::Standalone;

use crate::error::{Error, Result};
use async_trait::async_trait;
use futures::future::join_all;
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::certificates::v1::{ClusterTrustBundle, PodCertificateRequest};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use trireme_service::access::Reviews;

/// Objects that Pods refer to.
#[async_trait]
pub(crate) trait Objects: Send + Sync {
    /// A ConfigMap, at most a few seconds old.
    async fn config_map(&self, namespace: &str, name: &str) -> Result<Arc<ConfigMap>>;
    /// A Secret, at most a few seconds old.
    async fn secret(&self, namespace: &str, name: &str) -> Result<Arc<Secret>>;
    /// A token of a service account.
    async fn token(&self, namespace: &str, account: &str, spec: TokenRequestSpec) -> Result<TokenRequest>;

    /// A PersistentVolumeClaim, read from the API server.
    async fn claim(&self, namespace: &str, name: &str) -> Result<PersistentVolumeClaim> {
        Err(Error::Pod(format!("couldn't get claim {namespace}/{name}, no kubeClient defined")))
    }

    /// A PersistentVolume, read from the API server.
    async fn persistent_volume(&self, name: &str) -> Result<PersistentVolume> {
        Err(Error::Pod(format!("couldn't get volume {name}, no kubeClient defined")))
    }

    /// This kubelet's Node, read from the API server.
    async fn node(&self) -> Result<Node> {
        Err(Error::Pod("couldn't get the node, no kubeClient defined".into()))
    }

    /// The handler of a RuntimeClass. Without an API server it is always the default handler.
    async fn runtime_handler(&self, class: &str) -> Result<String> {
        let _ = class;
        Ok(String::new())
    }

    /// All ClusterTrustBundles, at most a few seconds old. Without an API server there are none.
    async fn trust_bundles(&self) -> Result<Vec<Arc<ClusterTrustBundle>>> {
        Err(Error::Pod("ClusterTrustBundle projection is not supported in static kubelet mode".into()))
    }

    /// Creates a PodCertificateRequest, after filling in the identity of the node and the service account.
    async fn request_certificate(&self, request: PodCertificateRequest) -> Result<PodCertificateRequest> {
        let pod = request.spec.pod_name;
        Err(Error::Pod(format!("couldn't request a certificate for pod {pod}, no kubeClient defined")))
    }

    /// Waits until a signer has processed the request, or returns it unchanged after the timeout.
    async fn certificate_request(
        &self,
        namespace: &str,
        name: &str,
        timeout: Duration,
    ) -> Result<Arc<PodCertificateRequest>> {
        let _ = timeout;
        Err(Error::NotFound(format!("podcertificaterequest {namespace}/{name} not found")))
    }
}

/// Fetches objects concurrently, so that later lookups find them cached.
pub(crate) async fn prefetch(
    objects: &dyn Objects,
    namespace: &str,
    config_maps: BTreeSet<&str>,
    secrets: BTreeSet<&str>,
) {
    tokio::join!(
        join_all(config_maps.into_iter().map(|name| objects.config_map(namespace, name))),
        join_all(secrets.into_iter().map(|name| objects.secret(namespace, name))),
    );
}

/// Write access to Pods.
#[async_trait]
pub(crate) trait Pods: Send + Sync {
    /// Patches the Pod's status (strategic merge).
    async fn patch_status(&self, namespace: &str, name: &str, patch: Value) -> Result<Pod>;
    /// Deletes the Pod without a grace period, if it still has this UID.
    async fn delete_now(&self, namespace: &str, name: &str, uid: &str) -> Result<()>;
    /// Creates a mirror Pod.
    async fn create(&self, pod: &Pod) -> Result<Pod>;
}

/// Access to the kubelet's Node and its Lease.
#[async_trait]
pub(crate) trait Nodes: Send + Sync {
    /// The node's object.
    async fn get(&self, name: &str) -> Result<Node>;
    /// Registers the Node.
    async fn create(&self, node: &Node) -> Result<Node>;
    /// Patches the Node's metadata or spec.
    async fn patch(&self, name: &str, patch: Value) -> Result<Node>;
    /// Patches the Node's status (strategic merge).
    async fn patch_status(&self, name: &str, patch: Value) -> Result<Node>;
    /// The node's Lease.
    async fn lease(&self, name: &str) -> Result<Lease>;
    /// Creates the Lease.
    async fn create_lease(&self, lease: &Lease) -> Result<Lease>;
    /// Renews the Lease.
    async fn update_lease(&self, lease: &Lease) -> Result<Lease>;
}

/// Records Normal or Warning events about a Pod or the node.
pub(crate) trait Events: Send + Sync {
    /// An event about a Pod, or about one of its containers.
    fn pod(&self, pod: &Pod, container: Option<&str>, warning: bool, reason: &'static str, message: String);
    /// An event about the node.
    fn node(&self, warning: bool, reason: &'static str, message: String);
}

/// All of the kubelet's API clients.
#[derive(Clone)]
pub(crate) struct Api {
    /// See [`Objects`].
    pub(crate) objects: Arc<dyn Objects>,
    /// See [`Pods`]; `None` in standalone mode.
    pub(crate) pods: Option<Arc<dyn Pods>>,
    /// See [`Nodes`]; `None` in standalone mode.
    pub(crate) nodes: Option<Arc<dyn Nodes>>,
    /// Authenticates and authorizes requests to the kubelet; `None` in standalone mode.
    pub(crate) reviews: Option<Arc<dyn Reviews>>,
    /// See [`Events`].
    pub(crate) events: Arc<dyn Events>,
}
