//! A Pod's node affinity and inter-Pod affinity, parsed once.

use k8s_openapi::api::core::v1::{self, Affinity, PodAffinityTerm, WeightedPodAffinityTerm};
use std::collections::BTreeSet;

use trireme_client::placement::node_term;
use trireme_machinery::labels::Selector;
use trireme_machinery::placement::NodeTerm;

use super::{LabelMap, NodeInfo, PodInfo, no_labels};
use crate::snapshot::{Namespaces, Snapshot};

/// The weight of a scheduled Pod's required affinity term for the Pods that it selects (`hardPodAffinityWeight`).
const REQUIRED_WEIGHT: i64 = 1;

/// The nodes that a Pod requires or prefers.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeAffinity {
    /// `nodeSelector`: labels that the node must have.
    pub(crate) labels: LabelMap,
    /// One of these terms must match; `None` where nothing is required.
    pub(crate) required: Option<Vec<NodeTerm>>,
    /// The preferred terms, with their weights.
    pub(crate) preferred: Vec<(i64, NodeTerm)>,
}

/// A pending Pod's [`NodeAffinity`] as a cache key. Parsed terms cannot be compared, so their source is.
#[derive(Debug, Clone)]
pub(crate) struct NodeSelection {
    parsed: NodeAffinity,
    source: Option<v1::NodeAffinity>,
}

/// The Pods that a Pod must or should share a topology domain with, or avoid.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodAffinity {
    /// All of these must match.
    pub(crate) required: Vec<PodTerm>,
    /// None of these may match.
    pub(crate) required_anti: Vec<PodTerm>,
    /// Each adds its weight to a matching node's score.
    pub(crate) preferred: Vec<(i64, PodTerm)>,
    /// Each subtracts its weight from a matching node's score.
    pub(crate) preferred_anti: Vec<(i64, PodTerm)>,
}

/// A Pod affinity term: a set of Pods and a topology key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PodTerm {
    /// Nodes with the same value of this label form a topology domain.
    pub(crate) topology_key: String,
    selector: Selector,
    namespaces: BTreeSet<String>,
    namespace_selector: Selector,
}

/// What a scheduled Pod's term does to its topology domain, for the Pods that the term selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The selected Pods cannot run in the domain.
    Exclude,
    /// This weight is added to the domain's score.
    Score(i64),
}

/// A term of a scheduled Pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ExistingPodTerm {
    pub(crate) effect: Effect,
    pub(crate) term: PodTerm,
}

// === impl NodeAffinity ===

impl NodeAffinity {
    pub(super) fn new(labels: Option<&LabelMap>, affinity: Option<&Affinity>) -> Self {
        let node = affinity.and_then(|affinity| affinity.node_affinity.as_ref());
        let required = node
            .and_then(|node| node.required_during_scheduling_ignored_during_execution.as_ref())
            .map(|required| required.node_selector_terms.iter().map(node_term).collect());
        let preferred = node
            .and_then(|node| node.preferred_during_scheduling_ignored_during_execution.as_ref())
            .into_iter()
            .flatten()
            .filter(|preferred| preferred.weight != 0)
            .map(|preferred| (i64::from(preferred.weight), node_term(&preferred.preference)))
            .filter(|(_, term)| !term.matches_nothing())
            .collect();
        Self { labels: labels.cloned().unwrap_or_default(), required, preferred }
    }

    /// Whether it has no required constraints. Preferred terms are ignored.
    pub(crate) fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.required.is_none()
    }

    /// Whether the node meets the requirements.
    pub(crate) fn allows(&self, node: &NodeInfo) -> bool {
        self.labels.iter().all(|(key, value)| node.label(key) == Some(value))
            && self
                .required
                .as_ref()
                .is_none_or(|terms| terms.iter().any(|term| term.matches(node.name(), node.labels())))
    }

    /// The only nodes that can match, if every term selects by name.
    pub(crate) fn named_nodes(&self) -> Option<BTreeSet<String>> {
        let terms = self.required.as_ref().filter(|terms| !terms.is_empty())?;
        let mut names = BTreeSet::new();
        for term in terms {
            names.extend(term.node_names()?);
        }
        Some(names)
    }
}

// === impl NodeSelection ===

impl NodeSelection {
    pub(crate) fn from_pod(pod: &PodInfo) -> Self {
        let source = pod.spec().and_then(|spec| spec.affinity.as_ref()?.node_affinity.clone());
        Self { parsed: pod.node_affinity.clone(), source }
    }

    pub(crate) fn allows(&self, node: &NodeInfo) -> bool {
        self.parsed.allows(node)
    }
}

impl PartialEq for NodeSelection {
    fn eq(&self, other: &Self) -> bool {
        self.parsed.labels == other.parsed.labels && self.source == other.source
    }
}

// === impl PodAffinity ===

impl PodAffinity {
    pub(super) fn new(affinity: Option<&Affinity>, namespace: &str) -> Self {
        let pod_affinity = affinity.and_then(|affinity| affinity.pod_affinity.as_ref());
        let anti_affinity = affinity.and_then(|affinity| affinity.pod_anti_affinity.as_ref());
        let terms = |list: Option<&Vec<PodAffinityTerm>>| {
            list.into_iter().flatten().map(|term| PodTerm::new(term, namespace)).collect()
        };
        let weighted = |list: Option<&Vec<WeightedPodAffinityTerm>>| {
            list.into_iter()
                .flatten()
                .map(|term| (i64::from(term.weight), PodTerm::new(&term.pod_affinity_term, namespace)))
                .collect()
        };
        Self {
            required: terms(
                pod_affinity
                    .and_then(|pod_affinity| pod_affinity.required_during_scheduling_ignored_during_execution.as_ref()),
            ),
            required_anti: terms(
                anti_affinity.and_then(|anti_affinity| {
                    anti_affinity.required_during_scheduling_ignored_during_execution.as_ref()
                }),
            ),
            preferred: weighted(
                pod_affinity.and_then(|pod_affinity| {
                    pod_affinity.preferred_during_scheduling_ignored_during_execution.as_ref()
                }),
            ),
            preferred_anti: weighted(
                anti_affinity.and_then(|anti_affinity| {
                    anti_affinity.preferred_during_scheduling_ignored_during_execution.as_ref()
                }),
            ),
        }
    }

    /// The preferred terms, with negative weights for anti-affinity.
    pub(crate) fn preferences(&self) -> impl Iterator<Item = (i64, &PodTerm)> {
        let preferred = self.preferred.iter().map(|(weight, term)| (*weight, term));
        preferred.chain(self.preferred_anti.iter().map(|(weight, term)| (-weight, term)))
    }

    /// All terms, with their effects on other Pods once this one is placed.
    pub(crate) fn terms(&self) -> impl Iterator<Item = (Effect, &PodTerm)> {
        let scoring = self.required.iter().map(|term| (REQUIRED_WEIGHT, term)).chain(self.preferences());
        let excluding = self.required_anti.iter().map(|term| (Effect::Exclude, term));
        excluding.chain(scoring.map(|(weight, term)| (Effect::Score(weight), term)))
    }
}

// === impl ExistingPodTerm ===

impl ExistingPodTerm {
    pub(crate) fn equals(&self, effect: Effect, term: &PodTerm) -> bool {
        self.effect == effect && self.term == *term
    }
}

// === impl PodTerm ===

impl PodTerm {
    fn new(term: &PodAffinityTerm, pod_namespace: &str) -> Self {
        let mut namespaces: BTreeSet<String> = term.namespaces.iter().flatten().cloned().collect();
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.insert(pod_namespace.to_owned());
        }
        Self {
            topology_key: term.topology_key.clone(),
            selector: super::selector(term.label_selector.as_ref()),
            namespaces,
            namespace_selector: super::selector(term.namespace_selector.as_ref()),
        }
    }

    /// Whether the term selects the Pod.
    pub(crate) fn matches(&self, pod: &PodInfo, snapshot: &Snapshot) -> bool {
        self.selects(pod, snapshot.namespaces())
    }

    pub(crate) fn selects(&self, pod: &PodInfo, namespaces: &Namespaces) -> bool {
        let labels = || namespaces.get(pod.namespace()).unwrap_or(no_labels());
        self.selector.matches(pod.labels())
            && (self.namespaces.contains(pod.namespace()) || self.namespace_selector.matches(labels()))
    }

    /// Whether the term selects the Pod, assuming that its namespace selector matches if it has one.
    pub(crate) fn may_select(&self, pod: &PodInfo) -> bool {
        self.selector.matches(pod.labels())
            && (self.namespaces.contains(pod.namespace()) || self.has_namespace_selector())
    }

    pub(crate) fn selector(&self) -> &Selector {
        &self.selector
    }

    pub(crate) fn has_namespace_selector(&self) -> bool {
        self.namespace_selector != Selector::nothing()
    }

    /// The namespace of all Pods that it selects, if there is just one.
    pub(crate) fn only_namespace(&self) -> Option<&str> {
        let is_only = self.namespaces.len() == 1 && !self.has_namespace_selector();
        self.namespaces.first().map(String::as_str).filter(|_| is_only)
    }

    /// The node's topology domain for this term.
    pub(crate) fn domain<'n>(&self, node: &'n NodeInfo) -> Option<&'n str> {
        node.label(&self.topology_key).map(String::as_str)
    }
}
