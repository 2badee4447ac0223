//! The informers of storage objects, merged into one stream of events.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use trireme_client::{Change, Client, Event, Informer, Subscription, Tasks, Wakes};

use crate::hints::StorageEvent;

#[derive(Debug, Clone)]
pub(super) struct StorageInformers {
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    classes: Informer<StorageClass>,
    drivers: Informer<CSIDriver>,
    csi_nodes: Informer<CSINode>,
    capacities: Informer<CSIStorageCapacity>,
    attachments: Informer<VolumeAttachment>,
}

pub(super) struct StorageEvents {
    claims: Subscription<PersistentVolumeClaim>,
    volumes: Subscription<PersistentVolume>,
    classes: Subscription<StorageClass>,
    drivers: Subscription<CSIDriver>,
    csi_nodes: Subscription<CSINode>,
    capacities: Subscription<CSIStorageCapacity>,
    attachments: Subscription<VolumeAttachment>,
}

impl StorageInformers {
    pub(super) fn start(client: &Client, tasks: &Tasks) -> Self {
        Self {
            claims: Informer::builder(client).start(tasks),
            volumes: Informer::builder(client).start(tasks),
            classes: Informer::builder(client).start(tasks),
            drivers: Informer::builder(client).start(tasks),
            csi_nodes: Informer::builder(client).start(tasks),
            capacities: Informer::builder(client).start(tasks),
            attachments: Informer::builder(client).start(tasks),
        }
    }

    pub(super) async fn refresh(&self) {
        tokio::join!(
            self.claims.refresh(),
            self.volumes.refresh(),
            self.classes.refresh(),
            self.drivers.refresh(),
            self.csi_nodes.refresh(),
            self.capacities.refresh(),
            self.attachments.refresh(),
        );
    }

    pub(super) fn subscribe(&self) -> StorageEvents {
        StorageEvents {
            claims: self.claims.subscribe(),
            volumes: self.volumes.subscribe(),
            classes: self.classes.subscribe(),
            drivers: self.drivers.subscribe(),
            csi_nodes: self.csi_nodes.subscribe(),
            capacities: self.capacities.subscribe(),
            attachments: self.attachments.subscribe(),
        }
    }
}

impl StorageEvents {
    /// The next event and its cause. Cancel safe.
    pub(super) async fn recv(&mut self) -> Option<(StorageEvent, Wakes)> {
        fn tagged<K>(event: Event<K>, tag: fn(Change<K>) -> StorageEvent) -> Option<(StorageEvent, Wakes)> {
            Some((tag(event.change), event.cause.into()))
        }
        tokio::select! {
            Some(event) = self.claims.recv() => tagged(event, StorageEvent::Claim),
            Some(event) = self.volumes.recv() => tagged(event, StorageEvent::Volume),
            Some(event) = self.classes.recv() => tagged(event, StorageEvent::Class),
            Some(event) = self.drivers.recv() => tagged(event, StorageEvent::Driver),
            Some(event) = self.csi_nodes.recv() => tagged(event, StorageEvent::CsiNode),
            Some(event) = self.capacities.recv() => tagged(event, StorageEvent::Capacity),
            Some(event) = self.attachments.recv() => tagged(event, StorageEvent::Attachment),
            else => None,
        }
    }
}
