//! Decides which nodes the unschedulable Pods need.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, NodeStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use trireme_node_pools::{NodePool, POOL_LABEL, STARTING_LABEL, ZONE_LABEL, is_draining, label};

use super::simulation::place;
use crate::cache::Cache;
use crate::model::{NodeInfo, PodInfo, Resources};

/// The labels that a kubelet or the cloud-controller adds, which are assumed to be the same on all nodes.
const COMMON_LABELS: [&str; 4] =
    ["kubernetes.io/os", "kubernetes.io/arch", "topology.kubernetes.io/region", "node.kubernetes.io/instance-type"];

/// What happens for one Pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It fits on an existing node by now.
    Fits,
    /// It fits on a new node of this pool.
    Triggered(String),
    /// It would fit in a pool that fails to create nodes.
    Failed(String),
    /// No pool can help, for these reasons.
    NotTriggered(String),
}

/// One pool in the simulation.
pub(super) struct Growth<'a> {
    pub(super) pool: &'a NodePool,
    /// The zone of each node that it should have.
    pub(super) zones: Vec<String>,
    pub(super) has_grown: bool,
    /// A running node, if possible of this pool.
    model: Option<Arc<NodeInfo>>,
}

/// Returns the pools, and the outcome for each Pod.
pub(super) fn plan<'a>(
    mut cache: Cache,
    pools: &'a [Arc<NodePool>],
    pods: &[Arc<PodInfo>],
) -> (Vec<Growth<'a>>, Vec<Outcome>) {
    let nodes = Vec::from_iter(cache.snapshot().iter_nodes().cloned());
    let mut pools = Vec::from_iter(pools.iter().map(|pool| Growth::new(pool, &nodes)));
    // The smallest node that fits wastes the least.
    pools.sort_by_cached_key(|growth| {
        let Resources { milli_cpu, memory, .. } = Resources::of(Some(&growth.pool.resources()));
        (milli_cpu, memory, growth.pool.name().to_owned())
    });
    // A node that is starting counts as what it will be.
    for growth in pools.iter().filter(|growth| growth.pool.failure().is_none()) {
        for node in
            nodes.iter().filter(|node| growth.pool.owns(&node.node) && is_starting(node) && !is_draining(&node.node))
        {
            growth.add_node(&mut cache, node.name(), label(&node.node, ZONE_LABEL));
        }
    }
    let outcomes = pods.iter().map(|pod| match place(&mut cache, pod, |_| true) {
        Ok(name) => match cache.node(&name).filter(|node| is_starting(node)) {
            Some(node) => Outcome::Triggered(label(&node.node, POOL_LABEL).to_owned()),
            None => Outcome::Fits,
        },
        Err(_) => grow_for(&mut cache, &mut pools, pod),
    });
    let outcomes = outcomes.collect();
    (pools, outcomes)
}

fn is_starting(node: &NodeInfo) -> bool {
    node.label(STARTING_LABEL).is_some()
}

fn grow_for(cache: &mut Cache, pools: &mut [Growth<'_>], pod: &Arc<PodInfo>) -> Outcome {
    let (mut reasons, mut failure) = (Vec::new(), None);
    for growth in pools {
        let (pool, name) = (growth.pool, format!("{}~{}", growth.pool.name(), growth.zones.len()));
        let zone = match growth.try_node(cache, &name, pod) {
            Ok(zone) => zone,
            Err(reason) => {
                reasons.push(format!("NodePool {}: {reason}", pool.name()));
                continue;
            }
        };
        if let Some(error) = pool.failure() {
            failure = Some(format!("NodePool {} fails to create a node: {error}", pool.name()));
        } else if growth.zones.len() >= pool.spec.max_size {
            reasons.push(format!("NodePool {} is at its maxSize of {}", pool.name(), pool.spec.max_size));
        } else {
            growth.zones.push(zone);
            growth.has_grown = true;
            return Outcome::Triggered(pool.name().to_owned());
        }
        remove_node(cache, &name);
    }
    failure.map_or_else(|| Outcome::NotTriggered(reasons.join("; ")), Outcome::Failed)
}

fn remove_node(cache: &mut Cache, name: &str) {
    for pod in cache.node(name).map(|node| node.pods().to_vec()).unwrap_or_default() {
        cache.remove_pod(pod.uid());
    }
    cache.remove_node(name);
}

impl<'a> Growth<'a> {
    fn new(pool: &'a NodePool, nodes: &[Arc<NodeInfo>]) -> Self {
        let members = nodes.iter().filter(|node| pool.owns(&node.node) && !is_draining(&node.node));
        let running = nodes.iter().filter(|node| !is_starting(node) && node.allowed_pods > 0);
        let model = running.max_by_key(|node| pool.owns(&node.node)).cloned();
        let zones = members.map(|node| label(&node.node, ZONE_LABEL).to_owned()).collect();
        Self { pool, zones, has_grown: false, model }
    }

    /// Adds a node with the Pod in the emptiest zone in which that fits, and returns the zone.
    fn try_node(&self, cache: &mut Cache, name: &str, pod: &Arc<PodInfo>) -> Result<String, String> {
        let mut zones = Vec::from_iter(&self.pool.spec.zones);
        zones.sort_by_key(|zone| self.zones.iter().filter(|other| other == zone).count());
        let mut reason = String::new();
        for zone in zones {
            self.add_node(cache, name, zone);
            match place(cache, pod, |node| node.name() == name) {
                Ok(_) => return Ok(zone.clone()),
                Err(rejection) => reason = rejection,
            }
            remove_node(cache, name);
        }
        Err(reason)
    }

    /// Adds or replaces a node as it will be once it runs, with the DaemonSets' Pods of the pool's other nodes.
    fn add_node(&self, cache: &mut Cache, name: &str, zone: &str) {
        let mut node = self.pool.new_node(name, zone);
        let mut allocatable = BTreeMap::from([("pods".to_owned(), Quantity("110".to_owned()))]);
        if let Some(model) = &self.model {
            let labels = node.metadata.labels.get_or_insert_default();
            for (key, value) in COMMON_LABELS.into_iter().filter_map(|key| Some((key, model.label(key)?))) {
                labels.entry(key.to_owned()).or_insert_with(|| value.clone());
            }
            let offered = model.node.status.iter().flat_map(|status| status.allocatable.clone()).flatten();
            allocatable.extend(offered.filter(|(name, _)| matches!(name.as_str(), "pods" | "ephemeral-storage")));
        }
        allocatable.extend(self.pool.resources());
        let status = NodeStatus { allocatable: Some(allocatable), ..NodeStatus::default() };
        cache.set_node(Arc::new(Node { status: Some(status), ..node }));
        let has_daemons = cache.node(name).is_some_and(|node| node.pods().iter().any(|pod| pod.is_node_bound()));
        let daemons = self.model.iter().filter(|model| self.pool.owns(&model.node)).flat_map(|model| model.pods());
        for daemon in daemons.filter(|pod| pod.is_node_bound() && !has_daemons) {
            cache.assume(Arc::new(daemon.copy_for(name)), name);
        }
    }
}
