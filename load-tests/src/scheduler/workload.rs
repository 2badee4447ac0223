//! Nodes and Pods, modelled on the templates of upstream's `scheduler_perf`.

use serde_json::{Value, json};

pub(super) const ZONES: usize = 3;
pub(super) const MAX_SKEW: usize = 5;
/// The number of Pods whose CPU requests fit on a node.
pub(super) const PODS_PER_NODE: usize = 40;

const HOSTNAME: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";

/// The constraints of a run's Pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Workload {
    /// Only resource requests (SchedulingBasic).
    Basic,
    /// A hard spread constraint over three zones (TopologySpreading).
    Spread,
    /// Required anti-affinity by hostname, in groups that each take two fifths of the nodes
    /// (SchedulingPodAntiAffinity).
    AntiAffinity,
}

impl Workload {
    /// The group of a Pod. Constraints apply among the Pods of one group.
    pub(super) fn group(self, pod: usize, nodes: usize) -> usize {
        match self {
            Self::Basic | Self::Spread => 0,
            Self::AntiAffinity => pod / (nodes * 2 / 5).max(1),
        }
    }

    pub(super) fn pod(self, number: usize, nodes: usize) -> Value {
        let labels = json!({"group": self.group(number, nodes).to_string()});
        let resources = json!({"cpu": "100m", "memory": "500Mi"});
        let mut spec = json!({"containers": [{
            "name": "pause",
            "image": "registry.k8s.io/pause:3.10.2",
            "ports": [{"containerPort": 80}],
            "resources": {"requests": resources, "limits": resources},
        }]});
        match self {
            Self::Basic => {}
            Self::Spread => {
                spec["topologySpreadConstraints"] = json!([{
                    "maxSkew": MAX_SKEW,
                    "topologyKey": ZONE,
                    "whenUnsatisfiable": "DoNotSchedule",
                    "labelSelector": {"matchLabels": labels},
                }]);
            }
            Self::AntiAffinity => {
                let term = json!({"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": labels}});
                spec["affinity"] =
                    json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
            }
        }
        json!({"metadata": {"name": format!("pod-{number}"), "labels": labels}, "spec": spec})
    }
}

pub(super) fn node(number: usize) -> Value {
    let name = format!("node-{number}");
    let resources = json!({"cpu": "4", "memory": "32Gi", "pods": "110"});
    json!({
        "metadata": {"name": name, "labels": {HOSTNAME: name, ZONE: format!("zone-{}", zone(number))}},
        "status": {"capacity": resources, "allocatable": resources, "conditions": [{"type": "Ready", "status": "True"}]},
    })
}

pub(super) fn zone(node: usize) -> usize {
    node % ZONES
}

/// The number in the name of a Pod or node.
pub(super) fn number_from_name(name: &str) -> Option<usize> {
    name.rsplit_once('-')?.1.parse().ok()
}
