//! The Pod that the attach/detach controller caches. The leader holds one for every running Pod that has a claim.

use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use trireme_client::Object;

use crate::common::{owner, pods};
use crate::slim::{List, Volume};

/// The Pods that need their volumes: scheduled, and not finished.
pub(super) const SELECTOR: &str = "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Consumer {
    metadata: ObjectMeta,
    spec: Spec,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: String,
    volumes: List<Volume>,
}

impl Consumer {
    /// Drops all but the Pod's identity and its claims.
    pub(super) fn strip(&mut self) {
        let ObjectMeta { name, namespace, uid, resource_version, .. } = std::mem::take(&mut self.metadata);
        self.metadata = ObjectMeta { name, namespace, uid, resource_version, ..ObjectMeta::default() };
        self.spec.volumes =
            self.spec.volumes.take().map(|volumes| volumes.into_iter().filter(Volume::has_claim).collect());
    }

    pub(super) fn node(&self) -> &str {
        &self.spec.node_name
    }

    pub(super) fn claims(&self) -> impl Iterator<Item = pods::ClaimRef> + '_ {
        pods::claims_of(self.key(), self.spec.volumes.as_deref().unwrap_or_default())
    }

    /// The claim of an ephemeral volume must have been created for this Pod.
    pub(super) fn may_use(&self, claim: &PersistentVolumeClaim) -> bool {
        let is_owner = owner::is_controlled_by(&claim.metadata, self.uid());
        self.claims().any(|used| used.key == claim.key() && (is_owner || !used.ephemeral))
    }

    pub(super) fn reference(&self) -> ObjectReference {
        let ObjectMeta { name, namespace, uid, .. } = self.metadata.clone();
        let (api_version, kind) = (Some("v1".to_owned()), Some("Pod".to_owned()));
        ObjectReference { api_version, kind, name, namespace, uid, ..ObjectReference::default() }
    }
}

impl k8s_openapi::Resource for Consumer {
    const API_VERSION: &'static str = "v1";
    const GROUP: &'static str = "";
    const KIND: &'static str = "Pod";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "pods";
    type Scope = k8s_openapi::NamespaceResourceScope;
}

impl k8s_openapi::Metadata for Consumer {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
