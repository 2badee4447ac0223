//! The distinct affinity terms of the scheduled Pods, indexed by the Pods that they can select.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::pod_index::{PlacedPod, PodSet, digest};
use crate::model::affinity::{ExistingPodTerm, PodTerm};
use crate::model::{PodInfo, exact_labels};

/// Each term with the Pods that declare it, by the digest of its [`Anchor`].
#[derive(Debug, Clone, Default)]
pub(super) struct TermIndex(BTreeMap<u64, Vec<(ExistingPodTerm, PodSet)>>);

/// A namespace and a label that every Pod selected by a term has, as far as the term requires them.
#[derive(Hash)]
struct Anchor<'a> {
    namespace: Option<&'a str>,
    label: Option<(&'a str, &'a str)>,
}

fn anchor(term: &PodTerm) -> u64 {
    digest(Anchor { namespace: term.only_namespace(), label: exact_labels(term.selector()).next() })
}

impl TermIndex {
    pub(super) fn insert(&mut self, placed @ (_, pod): PlacedPod<'_>) {
        for (effect, term) in pod.pod_affinity.terms() {
            let terms = self.0.entry(anchor(term)).or_default();
            let at = terms.iter().position(|(existing, _)| existing.equals(effect, term)).unwrap_or_else(|| {
                terms.push((ExistingPodTerm { effect, term: term.clone() }, PodSet::default()));
                terms.len() - 1
            });
            terms[at].1.insert(placed);
        }
    }

    pub(super) fn remove(&mut self, placed @ (_, pod): PlacedPod<'_>) {
        for (_, term) in pod.pod_affinity.terms() {
            let Entry::Occupied(mut terms) = self.0.entry(anchor(term)) else { continue };
            terms.get_mut().retain_mut(|(_, pods)| {
                pods.remove(placed);
                !pods.is_empty()
            });
            if terms.get().is_empty() {
                terms.remove();
            }
        }
    }

    /// A superset of the terms that select the Pod.
    pub(super) fn candidates<'a>(&'a self, pod: &'a PodInfo) -> impl Iterator<Item = &'a ExistingPodTerm> {
        let labels = pod.labels().iter().map(|(key, value)| Some((key.as_str(), value.as_str()))).chain([None]);
        let anchors =
            labels.flat_map(|label| [Some(pod.namespace()), None].map(|namespace| Anchor { namespace, label }));
        anchors.filter_map(|anchor| self.0.get(&digest(anchor))).flatten().map(|(declared, _)| declared)
    }

    pub(super) fn pods_with_term(&self, declared: &ExistingPodTerm) -> Vec<PlacedPod<'_>> {
        let terms = self.0.get(&anchor(&declared.term)).into_iter().flatten();
        terms.filter(|(existing, _)| existing == declared).flat_map(|(_, pods)| pods.iter()).collect()
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
