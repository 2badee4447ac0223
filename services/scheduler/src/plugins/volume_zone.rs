//! VolumeZone: a Pod runs only in the zones and regions that its volumes are labelled with.

use trireme_client::{Object, storage};

use crate::framework::{Check, Filter, Prepared, Rejection, SchedulingInput};
use crate::hints::{ClusterEvent, StorageEvent};
use crate::model::{NodeInfo, PodInfo};

const ZONE: &str = "topology.kubernetes.io/zone";
const REGION: &str = "topology.kubernetes.io/region";
/// Each volume label, with the node label to fall back to.
const LABELS: [(&str, &str); 4] = [
    (ZONE, ZONE),
    (REGION, REGION),
    ("failure-domain.beta.kubernetes.io/zone", ZONE),
    ("failure-domain.beta.kubernetes.io/region", REGION),
];

pub(crate) struct VolumeZone;

struct Topology<'a> {
    label: &'static str,
    fallback: &'static str,
    /// Separated by `__`.
    values: &'a str,
}

impl Filter for VolumeZone {
    fn name(&self) -> &'static str {
        "VolumeZone"
    }

    fn discounts_evicted_pods(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        let storage = input.snapshot.storage();
        let mut topologies = Vec::new();
        for name in storage.claims_of(input.pod).filter_map(|claim| storage::volume_name(claim)) {
            let Some(volume) = storage.volumes.by_name(name) else {
                return Prepared::Refuse(format!("persistentvolume {name:?} not found"));
            };
            topologies.extend(LABELS.into_iter().filter_map(|(label, fallback)| {
                Some(Topology { label, fallback, values: volume.metadata.labels.as_ref()?.get(label)? })
            }));
        }
        if topologies.is_empty() { Prepared::Skip } else { Prepared::Check(Box::new(topologies)) }
    }

    fn helps(&self, _: &PodInfo, event: &ClusterEvent) -> bool {
        event.changes_node_labels()
    }

    fn storage_helps(&self, pod: &PodInfo, event: &StorageEvent) -> bool {
        match event {
            StorageEvent::Claim(change) => pod.uses_claim(&change.object().key()),
            other => matches!(other, StorageEvent::Volume(_)),
        }
    }
}

impl Check for Vec<Topology<'_>> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        // Nodes without any of the labels belong to a cluster with a single zone.
        let is_zoned = LABELS.iter().any(|(label, _)| node.label(label).is_some());
        let admits = |topology: &Topology<'_>| {
            let node_value = node.label(topology.label).or_else(|| node.label(topology.fallback));
            node_value.is_some_and(|node_value| topology.values.split("__").any(|value| value == node_value))
        };
        if is_zoned && !self.iter().all(admits) {
            return Err(Rejection::unresolvable("node(s) had no available volume zone"));
        }
        Ok(())
    }
}
