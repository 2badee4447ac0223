//! The storage objects that scheduling depends on.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use trireme_client::{Change, Object, ObjectKey, storage};

use super::PodInfo;
use crate::hints::StorageEvent;

/// The storage objects of the cluster, including the changes that the scheduler is about to write.
#[derive(Debug, Clone, Default)]
pub(crate) struct Storage {
    pub(crate) claims: AssumeCache<PersistentVolumeClaim>,
    pub(crate) volumes: AssumeCache<PersistentVolume>,
    pub(crate) classes: AssumeCache<StorageClass>,
    pub(crate) drivers: AssumeCache<CSIDriver>,
    pub(crate) csi_nodes: AssumeCache<CSINode>,
    pub(crate) capacities: AssumeCache<CSIStorageCapacity>,
    /// By node and name.
    attachments: BTreeMap<(String, String), Arc<VolumeAttachment>>,
}

impl Storage {
    /// Records a change that an informer has seen.
    pub(crate) fn apply(&mut self, event: &StorageEvent) {
        match event {
            StorageEvent::Claim(change) => self.claims.apply(change),
            StorageEvent::Volume(change) => self.volumes.apply(change),
            StorageEvent::Class(change) => self.classes.apply(change),
            StorageEvent::Driver(change) => self.drivers.apply(change),
            StorageEvent::CsiNode(change) => self.csi_nodes.apply(change),
            StorageEvent::Capacity(change) => self.capacities.apply(change),
            StorageEvent::Attachment(change) => self.apply_attachment(change),
        }
    }

    fn apply_attachment(&mut self, change: &Change<VolumeAttachment>) {
        let key = |attachment: &VolumeAttachment| (attachment.spec.node_name.clone(), attachment.key().name);
        if let Change::Updated { old, .. } | Change::Deleted(old) = change {
            self.attachments.remove(&key(old));
        }
        if let Change::Added(new) | Change::Updated { new, .. } = change {
            self.attachments.insert(key(new), new.clone());
        }
    }

    pub(crate) fn attachments_on<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a Arc<VolumeAttachment>> {
        let range = self.attachments.range((node.to_owned(), String::new())..);
        range.take_while(move |((name, _), _)| name == node).map(|(_, attachment)| attachment)
    }

    /// Those of the Pod's claims that exist.
    pub(crate) fn claims_of<'a>(&'a self, pod: &'a PodInfo) -> impl Iterator<Item = &'a Arc<PersistentVolumeClaim>> {
        pod.claims.iter().filter_map(|claim| self.claims.get(&claim.key))
    }

    pub(crate) fn volume_of(&self, claim: &PersistentVolumeClaim) -> Option<&Arc<PersistentVolume>> {
        self.volumes.by_name(storage::volume_name(claim)?)
    }

    pub(crate) fn class_of(&self, claim: &PersistentVolumeClaim) -> Option<&Arc<StorageClass>> {
        self.classes.by_name(storage::claim_class(claim))
    }
}

/// Objects as the informer has them, overlaid with versions that are assumed until it sees a newer one.
#[derive(Debug, Clone, Default)]
pub(crate) struct AssumeCache<K> {
    observed: BTreeMap<ObjectKey, Arc<K>>,
    assumed: BTreeMap<ObjectKey, Arc<K>>,
}

impl<K: Object> AssumeCache<K> {
    pub(crate) fn get(&self, key: &ObjectKey) -> Option<&Arc<K>> {
        self.assumed.get(key).or_else(|| self.observed.get(key))
    }

    /// Looks up a cluster-scoped object.
    pub(crate) fn by_name(&self, name: &str) -> Option<&Arc<K>> {
        self.get(&ObjectKey::cluster(name))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<K>> {
        self.observed.iter().map(|(key, observed)| self.assumed.get(key).unwrap_or(observed))
    }

    /// Assumes `object`, a modified copy of the current version.
    pub(crate) fn assume(&mut self, object: &Arc<K>) {
        self.assumed.insert(object.key(), object.clone());
    }

    /// Undoes [`Self::assume`], unless the object has been assumed again since.
    pub(crate) fn restore(&mut self, object: &Arc<K>) {
        self.assumed.retain(|_, assumed| !Arc::ptr_eq(assumed, object));
    }

    fn apply(&mut self, change: &Change<K>) {
        let (object, key) = (change.object(), change.object().key());
        if matches!(change, Change::Deleted(_)) {
            self.assumed.remove(&key);
            self.observed.remove(&key);
            return;
        }
        // A relist repeats the version that the assumption is based on.
        if self.assumed.get(&key).is_some_and(|assumed| assumed.revision() != object.revision()) {
            self.assumed.remove(&key);
        }
        self.observed.insert(key, object.clone());
    }
}
