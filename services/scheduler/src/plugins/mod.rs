//! The plugins, in Kubernetes' order and with its weights.

pub(crate) mod dynamic_resources;
mod image_locality;
mod inter_pod_affinity;
mod node_affinity;
mod node_name;
mod node_ports;
mod node_resources;
mod node_unschedulable;
mod node_volume_limits;
mod pod_topology_spread;
mod taint_toleration;
pub(crate) mod volume_binding;
mod volume_restrictions;
#[cfg(test)]
mod volume_tests;
mod volume_zone;

use std::collections::BTreeSet;

use crate::devices::DeviceEvent;
use crate::framework::{Filter, Score};
use crate::hints::{ClusterEvent, StorageEvent};
use crate::model::PodInfo;

/// The enabled plugins.
pub(crate) struct Profile {
    /// A node must pass all of these.
    pub(crate) filters: Vec<Box<dyn Filter>>,
    /// The node with the highest weighted sum of these is chosen.
    pub(crate) scores: Vec<(i64, Box<dyn Score>)>,
}

impl std::fmt::Debug for Profile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: Vec<&str> = self.filters.iter().map(|filter| filter.name()).collect();
        f.debug_struct("Profile").field("filters", &names).finish_non_exhaustive()
    }
}

impl Profile {
    /// The queueing hint: whether the event may make a Pod that these plugins rejected schedulable. If no plugin
    /// rejected it, the cluster had no nodes.
    pub(crate) fn queueing_hint(&self, plugins: &BTreeSet<&'static str>, pod: &PodInfo, event: &ClusterEvent) -> bool {
        if plugins.is_empty() {
            return event.is_new_node();
        }
        self.filters.iter().any(|filter| plugins.contains(filter.name()) && filter.helps(pod, event))
    }

    /// Like [`Self::queueing_hint`], for a change of a storage object.
    pub(crate) fn storage_queueing_hint(
        &self,
        plugins: &BTreeSet<&'static str>,
        pod: &PodInfo,
        event: &StorageEvent,
    ) -> bool {
        self.filters.iter().any(|filter| plugins.contains(filter.name()) && filter.storage_helps(pod, event))
    }
}

/// Like [`Profile::queueing_hint`], for a change of an object of `resource.k8s.io`.
pub(crate) fn device_queueing_hint(plugins: &BTreeSet<&'static str>, pod: &PodInfo, event: &DeviceEvent) -> bool {
    // A class may provide an extended resource that the nodes lack.
    let may_provide = || matches!(event, DeviceEvent::Class(_)) && plugins.contains(node_resources::NAME);
    pod.devices.is_some()
        && (may_provide()
            || plugins.contains(dynamic_resources::NAME) && dynamic_resources::device_event_helps(pod, event))
}

impl Default for Profile {
    fn default() -> Self {
        Self {
            filters: vec![
                Box::new(node_name::NodeName),
                Box::new(node_unschedulable::NodeUnschedulable),
                Box::new(taint_toleration::TaintToleration),
                Box::new(node_affinity::NodeAffinity),
                Box::new(node_ports::NodePorts),
                Box::new(node_resources::Fit),
                Box::new(volume_restrictions::VolumeRestrictions),
                Box::new(node_volume_limits::NodeVolumeLimits),
                Box::new(volume_binding::VolumeBinding),
                Box::new(volume_zone::VolumeZone),
                Box::new(pod_topology_spread::PodTopologySpread),
                Box::new(inter_pod_affinity::InterPodAffinity),
                Box::new(dynamic_resources::DynamicResources),
            ],
            scores: vec![
                (3, Box::new(taint_toleration::TaintToleration)),
                (2, Box::new(node_affinity::NodeAffinity)),
                (1, Box::new(node_resources::Fit)),
                (1, Box::new(volume_binding::VolumeBinding)),
                (2, Box::new(pod_topology_spread::PodTopologySpread)),
                (2, Box::new(inter_pod_affinity::InterPodAffinity)),
                (1, Box::new(node_resources::BalancedAllocation)),
                (1, Box::new(image_locality::ImageLocality)),
                (2, Box::new(dynamic_resources::DynamicResources)),
            ],
        }
    }
}

#[cfg(test)]
mod testing {
    use std::sync::Arc;

    use trireme_machinery::labels::Selector;

    use crate::framework::{Filter, Prepared, Rejection, SchedulingInput, Score};
    use crate::model::{NodeInfo, PodInfo};
    use crate::snapshot::Snapshot;
    use crate::testing::{NodeBuilder, PodBuilder};

    /// A cluster of these nodes with these pods on them.
    pub(crate) fn cluster(nodes: Vec<NodeBuilder>, pods: Vec<PodBuilder>) -> Snapshot {
        let mut cache = crate::cache::Cache::default();
        nodes.into_iter().for_each(|node| cache.set_node(node.build()));
        pods.into_iter().for_each(|pod| cache.set_pod(pod.info()));
        cache.snapshot()
    }

    /// A filter's result for each node.
    pub(crate) fn run_filter(filter: &dyn Filter, pod: &PodInfo, snapshot: &Snapshot) -> Vec<Result<(), Rejection>> {
        let replicas = Selector::everything();
        let nodes = snapshot.nodes();
        match filter.prepare(SchedulingInput { pod, snapshot, replicas: &replicas }) {
            Prepared::Skip => nodes.map(|_| Ok(())).collect(),
            Prepared::Check(check) | Prepared::Only(_, check) => nodes.map(|node| check.check(node)).collect(),
            Prepared::Refuse(reason) => nodes.map(|_| Err(Rejection::unresolvable(reason.clone()))).collect(),
        }
    }

    /// The normalized score of each node.
    pub(crate) fn run_score(
        score: &dyn Score,
        pod: &PodInfo,
        snapshot: &Snapshot,
        replicas: &Selector,
    ) -> Option<Vec<i64>> {
        let nodes: Vec<&NodeInfo> = snapshot.nodes().map(Arc::as_ref).collect();
        let scorer = score.prepare(SchedulingInput { pod, snapshot, replicas }, &nodes)?;
        let mut scores: Vec<i64> = nodes.iter().map(|node| scorer.rate(node)).collect();
        scorer.normalize(&nodes, &mut scores);
        Some(scores)
    }
}
