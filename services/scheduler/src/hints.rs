//! The cluster events that may make an unschedulable Pod schedulable.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use trireme_client::Change;

use crate::model::{NodeInfo, PodInfo};

/// A change of a node or a Pod.
#[derive(Debug, Clone)]
pub(crate) enum ClusterEvent {
    /// A node was added (`old` is `None`), or changed in a way that affects scheduling.
    Node {
        /// The previous version.
        old: Option<Arc<NodeInfo>>,
        /// The new version, without its Pods.
        new: Arc<NodeInfo>,
    },
    /// A node was deleted.
    NodeGone(Arc<NodeInfo>),
    /// A pod was bound.
    PodBound(Arc<PodInfo>),
    /// A bound Pod changed its labels or lowered its requests.
    PodChanged {
        /// The previous version.
        old: Arc<PodInfo>,
        /// The new version.
        new: Arc<PodInfo>,
    },
    /// A bound Pod was deleted.
    PodGone {
        /// The pod.
        pod: Arc<PodInfo>,
        /// The node whose resources it has released, if that node is known.
        node: Option<Arc<NodeInfo>>,
    },
    /// The unschedulable Pod itself changed.
    PodItself {
        /// The previous version.
        old: Arc<PodInfo>,
        /// The new version.
        new: Arc<PodInfo>,
    },
}

/// A storage object was created, changed or deleted.
#[derive(Debug, Clone)]
pub(crate) enum StorageEvent {
    Claim(Change<PersistentVolumeClaim>),
    Volume(Change<PersistentVolume>),
    Class(Change<StorageClass>),
    Driver(Change<CSIDriver>),
    CsiNode(Change<CSINode>),
    Capacity(Change<CSIStorageCapacity>),
    Attachment(Change<VolumeAttachment>),
}

// === impl ClusterEvent ===

impl ClusterEvent {
    /// The event for an added or updated node; `None` if the change does not affect scheduling.
    pub(crate) fn node(old: Option<&Arc<NodeInfo>>, new: &Arc<Node>) -> Option<Self> {
        let new = Arc::new(NodeInfo::new(new.clone()));
        if let Some(old) = old
            && old.allocatable == new.allocatable
            && old.allowed_pods == new.allowed_pods
            && old.labels() == new.labels()
            && old.taints() == new.taints()
            && old.is_unschedulable() == new.is_unschedulable()
        {
            return None;
        }
        Some(Self::Node { old: old.cloned(), new })
    }

    /// Whether a node was added or its labels changed.
    pub(crate) fn changes_node_labels(&self) -> bool {
        matches!(self, Self::Node { old, new } if old.as_ref().is_none_or(|old| old.labels() != new.labels()))
    }

    /// Whether a node was added.
    pub(crate) fn is_new_node(&self) -> bool {
        matches!(self, Self::Node { old: None, .. })
    }
}
