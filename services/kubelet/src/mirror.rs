//! Mirror Pods, which represent static Pods in the API.
//!
//! The [`MirrorManager`] plans at most one request per Pod at a time. A Pod that changes meanwhile is checked again
//! afterwards.

use crate::api::{Api, Nodes, Pods};
use crate::error::Error;
use crate::model::view;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Namespace and name.
pub(crate) type Key = (String, String);
/// Mirrors by namespace and name.
pub(crate) type Mirrors = BTreeMap<Key, Arc<Pod>>;

/// The timeout of a request, after which it is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates missing mirror Pods and deletes stale ones.
pub(crate) struct MirrorManager {
    api: Option<(Arc<dyn Pods>, Arc<dyn Nodes>)>,
    node: String,
    timeout: Duration,
    /// Pods with a request in flight, and whether to check them again afterwards.
    in_flight: BTreeMap<Key, bool>,
}

/// The work for one Pod. Failures are logged, and retried by the next check.
pub(crate) type Work = BoxFuture<'static, Key>;

impl MirrorManager {
    /// Creates a manager. Without an API server, it plans no work.
    pub(crate) fn new(api: &Api, node: &str) -> Self {
        Self {
            api: api.pods.clone().zip(api.nodes.clone()),
            node: node.to_owned(),
            timeout: REQUEST_TIMEOUT,
            in_flight: BTreeMap::new(),
        }
    }

    /// Plans the work. The caller runs each item to completion and passes its key to [`MirrorManager::done`].
    pub(crate) fn plan(&mut self, static_pods: &[Arc<Pod>], mirrors: &Mirrors) -> Vec<Work> {
        let Some((pods, nodes)) = self.api.clone() else { return Vec::new() };
        let mut work: Vec<Work> = Vec::new();
        for pod in static_pods {
            match mirrors.get(&key(pod)) {
                Some(mirror) if is_mirror_of(mirror, pod) => {}
                Some(mirror) => work.extend(self.begin(key(pod), delete(pods.clone(), mirror.clone()))),
                None => {
                    let create = create(pods.clone(), nodes.clone(), self.node.clone(), pod.clone());
                    work.extend(self.begin(key(pod), create));
                }
            }
        }
        for (name, mirror) in mirrors {
            if !static_pods.iter().any(|pod| key(pod) == *name) {
                work.extend(self.begin(name.clone(), delete(pods.clone(), mirror.clone())));
            }
        }
        work
    }

    /// Marks an item as finished, and returns whether to check again.
    pub(crate) fn done(&mut self, key: &Key) -> bool {
        self.in_flight.remove(key).unwrap_or_default()
    }

    fn begin(&mut self, key: Key, work: impl Future<Output = ()> + Send + 'static) -> Option<Work> {
        if let Some(recheck) = self.in_flight.get_mut(&key) {
            *recheck = true;
            return None;
        }
        self.in_flight.insert(key.clone(), false);
        let timeout = self.timeout;
        Some(Box::pin(async move {
            if tokio::time::timeout(timeout, work).await.is_err() {
                tracing::warn!(namespace = key.0, pod = key.1, "mirror Pod request timed out");
            }
            key
        }))
    }
}

/// Namespace and name of a Pod.
pub(crate) fn key(pod: &Pod) -> Key {
    (view::namespace(pod).to_owned(), view::name(pod).to_owned())
}

fn is_mirror_of(mirror: &Pod, pod: &Pod) -> bool {
    mirror.metadata.deletion_timestamp.is_none()
        && view::annotation(mirror, view::CONFIG_MIRROR) == view::annotation(pod, view::CONFIG_HASH)
}

async fn create(pods: Arc<dyn Pods>, nodes: Arc<dyn Nodes>, node: String, pod: Arc<Pod>) {
    let mut mirror = (*pod).clone();
    mirror.metadata.uid = None;
    let annotations = mirror.metadata.annotations.get_or_insert_default();
    if let Some(hash) = annotations.get(view::CONFIG_HASH).cloned() {
        annotations.insert(view::CONFIG_MIRROR.into(), hash);
    }
    // The Node owns its mirror Pods, so they are deleted with it. A node may create no other Pods.
    match nodes.get(&node).await {
        Ok(owner) => mirror.metadata.owner_references = Some(vec![node_owner_reference(&node, owner.metadata.uid)]),
        Err(error) => {
            tracing::debug!(%error, "the node is not registered yet");
            return;
        }
    }
    match pods.create(&mirror).await {
        Ok(_) | Err(Error::Exists(_)) => {}
        Err(error) => tracing::warn!(%error, pod = view::name(&mirror), "failed to create mirror Pod"),
    }
}

fn node_owner_reference(node: &str, uid: Option<String>) -> OwnerReference {
    OwnerReference {
        api_version: "v1".into(),
        kind: "Node".into(),
        name: node.to_owned(),
        uid: uid.unwrap_or_default(),
        controller: Some(true),
        block_owner_deletion: None,
    }
}

async fn delete(pods: Arc<dyn Pods>, mirror: Arc<Pod>) {
    let (namespace, name, uid) = (view::namespace(&mirror), view::name(&mirror), view::uid(&mirror));
    if let Err(error) = pods.delete_now(namespace, name, uid).await {
        tracing::warn!(%error, pod = name, "failed to delete mirror Pod");
    }
}

impl std::fmt::Debug for MirrorManager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MirrorManager").field("in_flight", &self.in_flight).finish_non_exhaustive()
    }
}

#[cfg(test)]
#[path = "mirror_tests.rs"]
mod tests;
