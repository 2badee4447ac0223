//! Tracks the served kinds: the built-in ones, and those of CustomResourceDefinitions.
//!
//! Objects can arrive before their definition, at startup or from a faster replica. They are held undecoded until it
//! arrives.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use serde_json::Value;
use trireme_kinds::Registry;
use trireme_kinds::custom::{self, CrdKinds};
use trireme_machinery::meta;
use trireme_proto::mvccpb::KeyValue;

use super::{Slot, Slots};
use crate::storage::codec::Codec;
use crate::types::Stored;

/// The key prefix of CRDs.
pub(super) const RESOURCE: &str = "apiextensions.k8s.io/customresourcedefinitions";

/// A new or changed resource with its slot, or a removed one.
type Change = (String, Option<Arc<Slot>>);

/// The part of the cache that tracks CRDs.
pub(super) struct Definitions {
    builtin: Arc<Registry>,
    /// The kinds that each CRD defines.
    crds: HashMap<Arc<str>, TrackedCrd>,
    /// The slots to publish next.
    next: Slots,
    slots: Arc<ArcSwap<Slots>>,
    kinds: Arc<ArcSwap<Registry>>,
    /// Values of kinds that have no CRD.
    pub(super) orphans: BTreeMap<Box<str>, KeyValue>,
}

/// A CRD that has been processed.
struct TrackedCrd {
    revision: i64,
    state: State,
    terminating: bool,
    defined: Option<CrdKinds>,
}

/// The parts of a CRD that determine how its objects are decoded.
#[derive(Debug, PartialEq, Eq)]
struct State {
    uid: Box<str>,
    generation: i64,
    established: bool,
    names: Value,
}

// === impl State ===

impl State {
    fn from_crd(definition: &Value) -> Self {
        Self {
            uid: meta::uid(definition).into(),
            generation: meta::generation(definition),
            established: custom::is_established(definition),
            names: definition["status"]["acceptedNames"].clone(),
        }
    }
}

// === impl Definitions ===

impl Definitions {
    /// Starts without CRDs. [`Self::publish`] replaces `slots` and `kinds`.
    pub(super) fn new(
        builtin: Arc<Registry>,
        builtin_slots: Slots,
        slots: Arc<ArcSwap<Slots>>,
        kinds: Arc<ArcSwap<Registry>>,
    ) -> Self {
        Self { builtin, crds: HashMap::new(), next: builtin_slots, slots, kinds, orphans: BTreeMap::new() }
    }

    /// Applies the current set of CRDs. Returns `None` if the served kinds are unchanged.
    pub(super) fn update<'a>(&mut self, definitions: impl Iterator<Item = &'a Arc<Stored>>) -> Option<Vec<Change>> {
        let mut kinds_changed = false;
        let (mut changes, mut previous) = (Vec::new(), std::mem::take(&mut self.crds));
        for stored in definitions {
            if let Some(crd) = take_if(&mut previous, &stored.key, |crd| crd.revision == stored.revision) {
                self.crds.insert(stored.key.clone(), crd);
                continue;
            }
            let definition = stored.value();
            let (revision, state) = (stored.revision, State::from_crd(&definition));
            let terminating = meta::is_deleting(&definition);
            if let Some(mut crd) = take_if(&mut previous, &stored.key, |crd| crd.state == state) {
                // Keep the slot, so that watchers see the objects being deleted.
                if crd.terminating != terminating {
                    crd.defined = custom::define(&definition);
                    kinds_changed = true;
                }
                self.crds.insert(stored.key.clone(), TrackedCrd { revision, terminating, ..crd });
                continue;
            }
            let defined = custom::define(&definition);
            if let Some(defined) = &defined {
                let slot = Arc::new(Slot::new(Codec::for_crd(defined)));
                self.next.insert(defined.stored.storage.clone(), slot.clone());
                changes.push((defined.stored.storage.clone(), Some(slot)));
            }
            self.crds.insert(stored.key.clone(), TrackedCrd { revision, state, terminating, defined });
        }
        // The remaining CRDs were deleted or now define something else.
        for defined in previous.into_values().filter_map(|crd| crd.defined) {
            let name = &defined.stored.storage;
            if !changes.iter().any(|(changed, _)| changed == name) {
                self.next.remove(name);
                changes.push((name.clone(), None));
            }
        }
        (kinds_changed || !changes.is_empty()).then_some(changes)
    }

    /// Takes the values under a prefix that were waiting for their CRD.
    pub(super) fn take_orphans(&mut self, prefix: &str) -> Vec<KeyValue> {
        let candidates = self.orphans.range(Box::from(prefix)..);
        let keys: Vec<Box<str>> =
            candidates.take_while(|(key, _)| key.starts_with(prefix)).map(|(key, _)| key.clone()).collect();
        keys.iter().filter_map(|key| self.orphans.remove(key)).collect()
    }

    /// Publishes the slots before the kinds, so that every visible kind has a slot.
    pub(super) fn publish(&self) {
        let mut kinds = Registry::clone(&self.builtin);
        let defined = self.crds.values().filter_map(|crd| crd.defined.as_ref());
        let mut served: Vec<_> = defined.flat_map(|defined| &defined.served).collect();
        served.sort_by_key(|kind| (kind.group.clone(), kind.plural.clone(), kind.version.clone()));
        served.into_iter().for_each(|kind| kinds.insert(kind.clone()));
        self.slots.store(Arc::new(self.next.clone()));
        self.kinds.store(Arc::new(kinds));
    }
}

/// Removes and returns a CRD if it satisfies the predicate.
fn take_if(
    crds: &mut HashMap<Arc<str>, TrackedCrd>,
    key: &str,
    predicate: impl FnOnce(&TrackedCrd) -> bool,
) -> Option<TrackedCrd> {
    if crds.get(key).is_some_and(predicate) { crds.remove(key) } else { None }
}
