//! The scheduler's model of Pods and nodes, with derived values computed once.

pub(crate) mod affinity;
mod devices;
pub(crate) mod node;
pub(crate) mod pod;
pub(crate) mod resources;
mod slim;
mod storage;
pub(crate) mod taints;
mod wire;

pub(crate) use devices::{ClaimReference, ContainerRequests, PodDevices};
pub(crate) use node::NodeInfo;
pub(crate) use pod::workload_uid;
pub(crate) use pod::{HostPort, PodClaim, PodInfo};
pub(crate) use resources::Resources;
pub(crate) use slim::{SlimPod, share_labels, trim_node, trim_replica_set, trim_service};
pub(crate) use storage::Storage;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use trireme_machinery::infallible;
use trireme_machinery::labels::Selector;

/// Labels of an object.
pub(crate) type LabelMap = BTreeMap<String, String>;

/// A label that holds a node's name.
pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";

pub(crate) fn no_labels() -> &'static LabelMap {
    static NONE: LabelMap = BTreeMap::new();
    &NONE
}

/// Parses a `LabelSelector`. A missing or malformed one matches nothing.
pub(crate) fn selector(selector: Option<&LabelSelector>) -> Selector {
    selector
        .and_then(|selector| Selector::from_label_selector(&infallible::to_value(selector)).ok())
        .unwrap_or_else(Selector::nothing)
}

/// The labels for which the selector requires one exact value.
pub(crate) fn exact_labels(selector: &Selector) -> impl Iterator<Item = (&str, &str)> {
    selector
        .requirements()
        .iter()
        .filter_map(|requirement| Some((requirement.key.as_str(), selector.requires_exact(&requirement.key)?)))
}
