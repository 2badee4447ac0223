//! A topology spread constraint: the maximum skew of matching Pods over the values of a node label.

use k8s_openapi::api::core::v1::TopologySpreadConstraint;
use trireme_machinery::labels::{Operator, Requirement, Selector};

use crate::model::affinity::NodeSelection;
use crate::model::{HOSTNAME, NodeInfo, PodInfo, selector};
use crate::snapshot::{PodQuery, TopologyGrouping};

const ZONE: &str = "topology.kubernetes.io/zone";

/// How a node that would exceed the skew is treated (`whenUnsatisfiable`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WhenUnsatisfiable {
    /// It is rejected.
    DoNotSchedule,
    /// Its score is lowered.
    ScheduleAnyway,
}

#[derive(Debug, Clone)]
pub(super) struct Constraint {
    pub(super) max_skew: i64,
    pub(super) topology_key: String,
    pub(super) selector: Selector,
    pub(super) min_domains: usize,
    honors_affinity: bool,
    honors_taints: bool,
}

impl Constraint {
    /// The Pod's own constraints of this strength.
    pub(super) fn from_pod(pod: &PodInfo, strength: WhenUnsatisfiable) -> Vec<Self> {
        let when_unsatisfiable = match strength {
            WhenUnsatisfiable::DoNotSchedule => "DoNotSchedule",
            WhenUnsatisfiable::ScheduleAnyway => "ScheduleAnyway",
        };
        explicit_constraints(pod)
            .iter()
            .filter(|constraint| constraint.when_unsatisfiable == when_unsatisfiable)
            .map(|c| Self::parse(c, pod))
            .collect()
    }

    /// Whether the pod has constraints of its own.
    pub(super) fn has_any(pod: &PodInfo) -> bool {
        !explicit_constraints(pod).is_empty()
    }

    /// The soft constraints of a Pod that has none: over nodes and, with a larger skew, over zones.
    pub(super) fn defaults(replicas: &Selector) -> Vec<Self> {
        if replicas.is_empty() {
            return Vec::new();
        }
        [(HOSTNAME, 3), (ZONE, 5)]
            .map(|(key, max_skew)| Self {
                max_skew,
                topology_key: key.to_owned(),
                selector: replicas.clone(),
                min_domains: 1,
                honors_affinity: true,
                honors_taints: false,
            })
            .into()
    }

    fn parse(constraint: &TopologySpreadConstraint, pod: &PodInfo) -> Self {
        let label_requirements = constraint.match_label_keys.iter().flatten().filter_map(|key| {
            let value = pod.labels().get(key)?.clone();
            Some(Requirement { key: key.clone(), operator: Operator::Equals, values: vec![value] })
        });
        let honors =
            |policy: &Option<String>, default: bool| policy.as_deref().map_or(default, |policy| policy == "Honor");
        Self {
            max_skew: i64::from(constraint.max_skew),
            topology_key: constraint.topology_key.clone(),
            selector: selector(constraint.label_selector.as_ref()).and(label_requirements),
            min_domains: constraint.min_domains.and_then(|domains| usize::try_from(domains).ok()).unwrap_or(1),
            honors_affinity: honors(&constraint.node_affinity_policy, true),
            honors_taints: honors(&constraint.node_taints_policy, false),
        }
    }

    /// The node's topology domain.
    pub(super) fn domain<'n>(&self, node: &'n NodeInfo) -> Option<&'n str> {
        node.label(&self.topology_key).map(String::as_str)
    }

    /// The Pods that it spreads. As in Kubernetes, an empty selector counts none.
    pub(super) fn query(&self, pod: &PodInfo) -> PodQuery {
        let selector = if self.selector.is_empty() { Selector::nothing() } else { self.selector.clone() };
        PodQuery::Spread { namespace: pod.namespace().to_owned(), selector }
    }

    /// Its domains. A node is eligible if it has the topology keys of `required` and meets the inclusion policies.
    pub(super) fn grouping(&self, pod: &PodInfo, required: &[Self]) -> TopologyGrouping {
        TopologyGrouping {
            topology_key: self.topology_key.clone(),
            per_node: false,
            required_keys: required.iter().map(|constraint| constraint.topology_key.clone()).collect(),
            selection: self.honors_affinity.then(|| NodeSelection::from_pod(pod)),
            tolerations: self.honors_taints.then(|| pod.tolerations().to_vec()),
        }
    }

    pub(super) fn is_per_node(&self) -> bool {
        self.topology_key == HOSTNAME
    }
}

fn explicit_constraints(pod: &PodInfo) -> &[TopologySpreadConstraint] {
    pod.spec().and_then(|spec| spec.topology_spread_constraints.as_deref()).unwrap_or_default()
}
