//! The informers of storage objects, merged into one stream of events.

use futures::stream::{self, BoxStream, StreamExt as _};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use trireme_client::{Cacheable, Change, Client, Informer, Tasks, Triggers};

use crate::hints::StorageEvent;

type Events = BoxStream<'static, (StorageEvent, Triggers)>;

#[derive(Debug, Clone)]
pub(crate) struct StorageInformers {
    claims: Informer<PersistentVolumeClaim>,
    pub(crate) volumes: Informer<PersistentVolume>,
    classes: Informer<StorageClass>,
    drivers: Informer<CSIDriver>,
    csi_nodes: Informer<CSINode>,
    capacities: Informer<CSIStorageCapacity>,
    attachments: Informer<VolumeAttachment>,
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

    pub(super) async fn sync_to_latest(&self) {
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

    /// Waits for the first lists of the claims and volumes.
    pub(crate) async fn synced(&self) {
        tokio::join!(self.claims.synced(), self.volumes.synced());
    }

    /// An event for each object that exists.
    pub(super) fn list(&self) -> impl Iterator<Item = StorageEvent> {
        fn added<K: Cacheable>(informer: &Informer<K>, tag: fn(Change<K>) -> StorageEvent) -> Vec<StorageEvent> {
            informer.store().list().into_iter().map(Change::Added).map(tag).collect()
        }
        let events = [
            added(&self.claims, StorageEvent::Claim),
            added(&self.volumes, StorageEvent::Volume),
            added(&self.classes, StorageEvent::Class),
            added(&self.drivers, StorageEvent::Driver),
            added(&self.csi_nodes, StorageEvent::CsiNode),
            added(&self.capacities, StorageEvent::Capacity),
            added(&self.attachments, StorageEvent::Attachment),
        ];
        events.into_iter().flatten()
    }

    /// Subscribes to all events, each with its cause.
    pub(super) fn events(&self) -> Events {
        let streams = [
            tagged(&self.claims, StorageEvent::Claim),
            tagged(&self.volumes, StorageEvent::Volume),
            tagged(&self.classes, StorageEvent::Class),
            tagged(&self.drivers, StorageEvent::Driver),
            tagged(&self.csi_nodes, StorageEvent::CsiNode),
            tagged(&self.capacities, StorageEvent::Capacity),
            tagged(&self.attachments, StorageEvent::Attachment),
        ];
        // `select_all` may yield while events are waiting, and the actor would mistake that for having caught up.
        streams.into_iter().fold(stream::empty().boxed(), |merged, next| stream::select(merged, next).boxed())
    }
}

fn tagged<K: Cacheable>(informer: &Informer<K>, tag: fn(Change<K>) -> StorageEvent) -> Events {
    informer.subscribe().into_stream().map(move |event| (tag(event.change), event.cause.into())).boxed()
}
