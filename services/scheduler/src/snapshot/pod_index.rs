//! An inverted index of the scheduled Pods: by namespace, by label and by claim.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;

use trireme_client::ObjectKey;
use trireme_machinery::labels::Selector;

use crate::model::{PodInfo, exact_labels};

/// A Pod and the slot of its node.
pub(super) type PlacedPod<'a> = (usize, &'a Arc<PodInfo>);

#[derive(Debug, Clone, Default)]
pub(super) struct PodIndex {
    /// The Pods that have each [`Tag`], keyed by its [`digest`].
    tagged: BTreeMap<u64, PodSet>,
    /// The number of Pods of each priority.
    priorities: BTreeMap<i32, usize>,
}

#[derive(Hash)]
enum Tag<'a> {
    Namespace(&'a str),
    Label(&'a str, &'a str),
    Claim(&'a ObjectKey),
}

/// Placed Pods, by slot and address.
#[derive(Debug, Clone, Default)]
pub(super) struct PodSet(BTreeMap<(usize, usize), Arc<PodInfo>>);

/// Stands in for an index key, so that no strings are stored. A collision only adds candidates, which readers verify.
pub(super) fn digest(key: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(key)
}

fn tags(pod: &PodInfo) -> impl Iterator<Item = u64> {
    let labels = pod.labels().iter().map(|(key, value)| Tag::Label(key, value));
    let claims = pod.claims.iter().map(|claim| Tag::Claim(&claim.key));
    labels.chain(claims).chain([Tag::Namespace(pod.namespace())]).map(digest)
}

// === impl PodIndex ===

impl PodIndex {
    pub(super) fn insert(&mut self, placed @ (_, pod): PlacedPod<'_>) {
        tags(pod).for_each(|tag| self.tagged.entry(tag).or_default().insert(placed));
        *self.priorities.entry(pod.priority()).or_default() += 1;
    }

    pub(super) fn remove(&mut self, placed @ (_, pod): PlacedPod<'_>) {
        for tag in tags(pod) {
            if let Entry::Occupied(mut pods) = self.tagged.entry(tag) {
                pods.get_mut().remove(placed);
                if pods.get().is_empty() {
                    pods.remove();
                }
            }
        }
        match self.priorities.get_mut(&pod.priority()) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(self.priorities.remove(&pod.priority())),
        }
    }

    /// The smallest indexed superset of the namespace's Pods that match the selector; `None` if no index applies.
    pub(super) fn candidates(&self, namespace: Option<&str>, selector: &Selector) -> Option<Vec<PlacedPod<'_>>> {
        let labels = exact_labels(selector).map(|(key, value)| Tag::Label(key, value));
        let sets = labels.chain(namespace.map(Tag::Namespace)).map(|tag| self.tagged.get(&digest(tag)));
        let smallest = sets.min_by_key(|pods| pods.map_or(0, |pods| pods.0.len()))?;
        Some(smallest.into_iter().flat_map(PodSet::iter).collect())
    }

    pub(super) fn using_claim<'a>(&'a self, claim: &'a ObjectKey) -> impl Iterator<Item = PlacedPod<'a>> {
        let candidates = self.tagged.get(&digest(Tag::Claim(claim))).into_iter().flat_map(PodSet::iter);
        candidates.filter(|(_, pod)| pod.uses_claim(claim))
    }

    pub(super) fn lowest_priority(&self) -> Option<i32> {
        self.priorities.keys().next().copied()
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.tagged.is_empty() && self.priorities.is_empty()
    }
}

// === impl PodSet ===

impl PodSet {
    pub(super) fn insert(&mut self, (slot, pod): PlacedPod<'_>) {
        self.0.insert((slot, Arc::as_ptr(pod).addr()), pod.clone());
    }

    pub(super) fn remove(&mut self, (slot, pod): PlacedPod<'_>) {
        self.0.remove(&(slot, Arc::as_ptr(pod).addr()));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = PlacedPod<'_>> {
        self.0.iter().map(|((slot, _), pod)| (*slot, pod))
    }
}
