//! NodeVolumeLimits: a node gets no more volumes of a CSI driver than its CSINode allows. A driver that the CSINode
//! does not list has no limit, and blocks scheduling only if its CSIDriver requires it.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::PersistentVolume;
use trireme_client::{Change, Object};

use crate::framework::{Check, Filter, Prepared, Rejection, SchedulingInput};
use crate::hints::{ClusterEvent, StorageEvent};
use crate::model::{NodeInfo, PodInfo, Storage};

pub(crate) struct NodeVolumeLimits;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CsiVolume<'a> {
    driver: &'a str,
    /// The claim's UID stands in for the handle of a volume that is yet to be provisioned.
    handle: &'a str,
}

struct RequestedVolumes<'a> {
    storage: &'a Storage,
    volumes: BTreeSet<CsiVolume<'a>>,
}

impl Filter for NodeVolumeLimits {
    fn name(&self) -> &'static str {
        "NodeVolumeLimits"
    }

    fn discounts_evicted_pods(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        let storage = input.snapshot.storage();
        let volumes: BTreeSet<_> = volumes_of(input.pod, storage).collect();
        if volumes.is_empty() {
            Prepared::Skip
        } else {
            Prepared::Check(Box::new(RequestedVolumes { storage, volumes }))
        }
    }

    fn helps(&self, _: &PodInfo, event: &ClusterEvent) -> bool {
        match event {
            ClusterEvent::PodGone { pod, .. } => !pod.claims.is_empty(),
            other => other.is_new_node(),
        }
    }

    fn storage_helps(&self, pod: &PodInfo, event: &StorageEvent) -> bool {
        match event {
            StorageEvent::Claim(change) => pod.uses_claim(&change.object().key()),
            StorageEvent::Attachment(change) => matches!(change, Change::Deleted(_)),
            other => matches!(other, StorageEvent::CsiNode(_) | StorageEvent::Driver(_)),
        }
    }
}

impl Check for RequestedVolumes<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        let csi_node = self.storage.csi_nodes.by_name(node.name());
        let drivers: BTreeSet<&str> = self.volumes.iter().map(|volume| volume.driver).collect();
        for name in drivers {
            let installed = csi_node.and_then(|node| node.spec.drivers.iter().find(|driver| driver.name == name));
            if installed.is_none() && self.is_required(name) {
                return Err(Rejection::preemptible(format!("{name} CSI driver is not installed on the node")));
            }
            let limit = installed.and_then(|driver| driver.allocatable.as_ref()?.count);
            if limit.is_some_and(|limit| self.exceeds_limit(node, name, usize::try_from(limit).unwrap_or(0))) {
                return Err(Rejection::preemptible("node(s) exceed max volume count"));
            }
        }
        Ok(())
    }
}

impl RequestedVolumes<'_> {
    fn is_required(&self, driver: &str) -> bool {
        let driver = self.storage.drivers.by_name(driver);
        driver.is_some_and(|driver| driver.spec.prevent_pod_scheduling_if_missing == Some(true))
    }

    /// Whether the Pod's volumes would exceed the driver's limit on the node. Volumes that are still attached count
    /// even if their Pods have been deleted.
    fn exceeds_limit(&self, node: &NodeInfo, driver: &str, limit: usize) -> bool {
        let storage = self.storage;
        let used = node.pods().iter().flat_map(|pod| volumes_of(pod, storage));
        let attached = storage.attachments_on(node.name()).filter_map(|attachment| {
            csi_volume(storage.volumes.by_name(attachment.spec.source.persistent_volume_name.as_deref()?)?)
        });
        let present: BTreeSet<_> = used.chain(attached).filter(|volume| volume.driver == driver).collect();
        let new = self.volumes.iter().filter(|volume| volume.driver == driver && !present.contains(volume)).count();
        new > 0 && present.len() + new > limit
    }
}

fn volumes_of<'a>(pod: &'a PodInfo, storage: &'a Storage) -> impl Iterator<Item = CsiVolume<'a>> {
    storage.claims_of(pod).filter_map(|claim| match storage.volume_of(claim) {
        Some(volume) => csi_volume(volume),
        None => Some(CsiVolume { driver: &storage.class_of(claim)?.provisioner, handle: claim.uid() }),
    })
}

fn csi_volume(volume: &PersistentVolume) -> Option<CsiVolume<'_>> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    Some(CsiVolume { driver: &source.driver, handle: &source.volume_handle })
}
