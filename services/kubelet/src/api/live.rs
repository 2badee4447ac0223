//! The implementation for a real API server.

use super::object_cache::{ObjectCache, SYNC_TIMEOUT};
use super::{Api, Events, Nodes, Objects, Pods};
use crate::error::{Error, Result};
use crate::model::view::{self, Role};
use async_trait::async_trait;
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::certificates::v1::{ClusterTrustBundle, PodCertificateRequest};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    ConfigMap, Node, ObjectReference, PersistentVolume, PersistentVolumeClaim, Pod, Secret, ServiceAccount,
};
use k8s_openapi::api::node::v1::RuntimeClass;
use serde_json::Value;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use trireme_client::events::reference;
use trireme_client::{
    Client, Clock, DeleteParams, EventRecorder, EventType, Informer, ObjectKey, Patch, PatchParams, PostParams, Tasks,
};
use trireme_machinery::status::Status;

const LEASE_NAMESPACE: &str = "kube-node-lease";

/// The API of a kubelet that has an API server.
#[derive(Clone)]
pub(crate) struct Live {
    client: Client,
    node: String,
    recorder: EventRecorder,
    config_maps: ObjectCache<ConfigMap>,
    secrets: ObjectCache<Secret>,
    runtime_classes: ObjectCache<RuntimeClass>,
    tasks: Tasks,
    /// Started when the first Pod needs it.
    trust_bundles: OnceLock<Informer<ClusterTrustBundle>>,
    /// Also started on first use, and limited to this node's Pods.
    certificate_requests: OnceLock<Informer<PodCertificateRequest>>,
}

impl Live {
    /// Creates the API clients for the named node.
    pub(crate) fn api(client: &Client, node: &str, tasks: &Tasks) -> Api {
        let live = Arc::new(Self {
            client: client.clone(),
            node: node.to_owned(),
            recorder: EventRecorder::new(client, "kubelet", node, &Clock::system(), tasks),
            config_maps: ObjectCache::start(client, tasks, "configmap"),
            secrets: ObjectCache::start(client, tasks, "secret"),
            runtime_classes: ObjectCache::start(client, tasks, "runtimeclass.node.k8s.io"),
            tasks: tasks.clone(),
            trust_bundles: OnceLock::new(),
            certificate_requests: OnceLock::new(),
        });
        Api {
            objects: live.clone(),
            pods: Some(live.clone()),
            nodes: Some(live.clone()),
            reviews: Some(Arc::new(client.clone())),
            events: live,
        }
    }
}

fn is_decided(request: &PodCertificateRequest) -> bool {
    let conditions = request.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.is_some_and(|conditions| !conditions.is_empty())
}

impl From<trireme_client::Error> for Error {
    fn from(error: trireme_client::Error) -> Self {
        match error {
            error if error.is_not_found() => Self::NotFound(error.to_string()),
            error if error.status().is_some_and(is_uid_mismatch) => Self::Replaced(error.to_string()),
            error if error.is_conflict() => Self::Conflict(error.to_string()),
            error if error.is_already_exists() => Self::Exists(error.to_string()),
            error => match error.code() {
                Some(400..=428 | 430..=499) => Self::Refused(error.to_string()),
                _ => Self::Api(error.to_string()),
            },
        }
    }
}

/// Whether a write was rejected because it specified another UID than the object has.
fn is_uid_mismatch(status: &Status) -> bool {
    // Kubernetes reports a failed precondition as a plain conflict, which only its message tells from others.
    if status.is_conflict() {
        return status.message.contains("UID");
    }
    status.details.iter().flat_map(|details| &details.causes).any(|cause| cause.field == "metadata.uid")
}

#[async_trait]
impl Objects for Live {
    async fn config_map(&self, namespace: &str, name: &str) -> Result<Arc<ConfigMap>> {
        self.config_maps.get(namespace, name).await
    }

    async fn secret(&self, namespace: &str, name: &str) -> Result<Arc<Secret>> {
        self.secrets.get(namespace, name).await
    }

    async fn token(&self, namespace: &str, account: &str, spec: TokenRequestSpec) -> Result<TokenRequest> {
        let request = TokenRequest { spec: Some(spec), ..TokenRequest::default() };
        let accounts = self.client.namespaced::<ServiceAccount>(namespace);
        let body = serde_json::to_value(&request).map_err(|error| Error::Api(error.to_string()))?;
        let response = accounts.create_subresource(account, "token", &body).await?;
        Ok(trireme_client::decode("TokenRequest", response.to_string().as_bytes())?)
    }

    async fn claim(&self, namespace: &str, name: &str) -> Result<PersistentVolumeClaim> {
        Ok(self.client.namespaced(namespace).get(name).await?)
    }

    async fn persistent_volume(&self, name: &str) -> Result<PersistentVolume> {
        Ok(self.client.api().get(name).await?)
    }

    async fn node(&self) -> Result<Node> {
        Nodes::get(self, &self.node).await
    }

    async fn runtime_handler(&self, class: &str) -> Result<String> {
        Ok(self.runtime_classes.get("", class).await?.handler.clone())
    }

    async fn trust_bundles(&self) -> Result<Vec<Arc<ClusterTrustBundle>>> {
        let informer = self.trust_bundles.get_or_init(|| Informer::builder(&self.client).start(&self.tasks));
        let not_synced = |_| Error::Api("ClusterTrustBundle informer has not yet synced".into());
        tokio::time::timeout(SYNC_TIMEOUT, informer.synced()).await.map_err(not_synced)?;
        Ok(informer.store().list())
    }

    async fn request_certificate(&self, mut request: PodCertificateRequest) -> Result<PodCertificateRequest> {
        let namespace = request.metadata.namespace.clone().unwrap_or_default();
        let spec = &mut request.spec;
        let accounts = self.client.namespaced::<ServiceAccount>(&namespace);
        let account = accounts.get(&spec.service_account_name).await?;
        let node = self.client.api::<Node>().get(&self.node).await?;
        spec.service_account_uid = account.metadata.uid.clone().unwrap_or_default();
        spec.node_uid = node.metadata.uid.clone().unwrap_or_default();
        spec.node_name.clone_from(&self.node);
        let requests = self.client.namespaced::<PodCertificateRequest>(&namespace);
        Ok(requests.create(&PostParams::default(), &request).await?)
    }

    async fn certificate_request(
        &self,
        namespace: &str,
        name: &str,
        timeout: Duration,
    ) -> Result<Arc<PodCertificateRequest>> {
        let informer = self.certificate_requests.get_or_init(|| {
            Informer::builder(&self.client).fields(format!("spec.nodeName={}", self.node)).start(&self.tasks)
        });
        let key = ObjectKey::new(namespace, name);
        let decided = informer.until(&key, |request| request.is_some_and(is_decided));
        // After the timeout, the request is returned unsigned.
        let _timed_out = tokio::time::timeout(timeout, decided).await;
        let found = informer.store().get(&key);
        found.ok_or_else(|| Error::NotFound(format!("podcertificaterequest \"{name}\" not found")))
    }
}

#[async_trait]
impl Pods for Live {
    async fn patch_status(&self, namespace: &str, name: &str, patch: Value) -> Result<Pod> {
        let pods = self.client.namespaced::<Pod>(namespace);
        Ok(pods.patch_status(name, &PatchParams::default(), &Patch::Strategic(patch)).await?)
    }

    async fn delete_now(&self, namespace: &str, name: &str, uid: &str) -> Result<()> {
        let params = DeleteParams::uid(uid).grace(0);
        match self.client.namespaced::<Pod>(namespace).delete(name, &params).await {
            Ok(_) => Ok(()),
            // Already deleted, or replaced by another Pod with that name.
            Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn create(&self, pod: &Pod) -> Result<Pod> {
        Ok(self.client.namespaced::<Pod>(view::namespace(pod)).create(&PostParams::default(), pod).await?)
    }
}

#[async_trait]
impl Nodes for Live {
    async fn get(&self, name: &str) -> Result<Node> {
        Ok(self.client.api::<Node>().get(name).await?)
    }

    async fn create(&self, node: &Node) -> Result<Node> {
        Ok(self.client.api::<Node>().create(&PostParams::default(), node).await?)
    }

    async fn patch(&self, name: &str, patch: Value) -> Result<Node> {
        Ok(self.client.api::<Node>().patch(name, &PatchParams::default(), &Patch::Strategic(patch)).await?)
    }

    async fn patch_status(&self, name: &str, patch: Value) -> Result<Node> {
        Ok(self.client.api::<Node>().patch_status(name, &PatchParams::default(), &Patch::Strategic(patch)).await?)
    }

    async fn lease(&self, name: &str) -> Result<Lease> {
        Ok(self.client.namespaced::<Lease>(LEASE_NAMESPACE).get(name).await?)
    }

    async fn create_lease(&self, lease: &Lease) -> Result<Lease> {
        Ok(self.client.namespaced::<Lease>(LEASE_NAMESPACE).create(&PostParams::default(), lease).await?)
    }

    async fn update_lease(&self, lease: &Lease) -> Result<Lease> {
        Ok(self.client.namespaced::<Lease>(LEASE_NAMESPACE).update(&PostParams::default(), lease).await?)
    }
}

fn event_type(warning: bool) -> EventType {
    if warning { EventType::Warning } else { EventType::Normal }
}

impl Events for Live {
    fn pod(&self, pod: &Pod, container: Option<&str>, warning: bool, reason: &'static str, message: String) {
        let mut object = reference(pod);
        object.field_path = container.and_then(|name| {
            let list = match view::container(pod, name)?.0 {
                Role::Init => "initContainers",
                Role::Regular => "containers",
                Role::Ephemeral => "ephemeralContainers",
            };
            Some(format!("spec.{list}{{{name}}}"))
        });
        self.recorder.event_for(object, event_type(warning), reason, message);
    }

    fn node(&self, warning: bool, reason: &'static str, message: String) {
        let object = ObjectReference {
            api_version: Some("v1".into()),
            kind: Some("Node".into()),
            name: Some(self.node.clone()),
            uid: Some(self.node.clone()),
            ..ObjectReference::default()
        };
        self.recorder.event_for(object, event_type(warning), reason, message);
    }
}

impl std::fmt::Debug for Live {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Live").field("node", &self.node).finish_non_exhaustive()
    }
}
