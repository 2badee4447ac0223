//! Tracks the served kinds: the built-in ones, and those of CustomResourceDefinitions.
//!
//! Objects can arrive before their definition, at startup or from a faster replica. They are held undecoded until it
//! arrives.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use serde_json::Value;
use trireme_kinds::Registry;
use trireme_kinds::custom::{self, Defined};
use trireme_machinery::meta;
use trireme_proto::mvccpb::KeyValue;

use super::{Slot, Slots};
use crate::contract::Stored;
use crate::storage::codec::Codec;

/// The key prefix of CRDs.
pub(super) const RESOURCE: &str = "apiextensions.k8s.io/customresourcedefinitions";

/// A new or changed resource with its slot, or a removed one.
type Change = (String, Option<Arc<Slot>>);

/// The part of the cache that tracks CRDs.
pub(super) struct Definitions {
    builtin: Arc<Registry>,
    /// The kinds that each CRD defines.
    defined: HashMap<Arc<str>, Known>,
    /// The slots to publish next.
    next: Slots,
    slots: Arc<ArcSwap<Slots>>,
    kinds: Arc<ArcSwap<Registry>>,
    /// Values of kinds that have no CRD.
    pub(super) strays: BTreeMap<Box<str>, KeyValue>,
}

/// A CRD that has been processed.
struct Known {
    revision: i64,
    state: State,
    terminating: bool,
    defined: Option<Defined>,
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
    fn of(definition: &Value) -> Self {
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
        Self { builtin, defined: HashMap::new(), next: builtin_slots, slots, kinds, strays: BTreeMap::new() }
    }

    /// Applies the current set of CRDs. Returns `None` if the served kinds are unchanged.
    pub(super) fn update<'a>(&mut self, definitions: impl Iterator<Item = &'a Arc<Stored>>) -> Option<Vec<Change>> {
        let mut kinds_differ = false;
        let (mut changes, mut before) = (Vec::new(), std::mem::take(&mut self.defined));
        for stored in definitions {
            if let Some(known) = take_if(&mut before, &stored.key, |known| known.revision == stored.revision) {
                self.defined.insert(stored.key.clone(), known);
                continue;
            }
            let definition = stored.value();
            let (revision, state) = (stored.revision, State::of(&definition));
            let terminating = meta::is_deleting(&definition);
            if let Some(mut known) = take_if(&mut before, &stored.key, |known| known.state == state) {
                // Keep the slot, so that watchers see the objects being deleted.
                if known.terminating != terminating {
                    known.defined = custom::define(&definition);
                    kinds_differ = true;
                }
                self.defined.insert(stored.key.clone(), Known { revision, terminating, ..known });
                continue;
            }
            let defined = custom::define(&definition);
            if let Some(defined) = &defined {
                let slot = Arc::new(Slot::new(Codec::of(defined)));
                self.next.insert(defined.stored.storage.clone(), slot.clone());
                changes.push((defined.stored.storage.clone(), Some(slot)));
            }
            self.defined.insert(stored.key.clone(), Known { revision, state, terminating, defined });
        }
        // The remaining CRDs were deleted or now define something else.
        for defined in before.into_values().filter_map(|known| known.defined) {
            let name = &defined.stored.storage;
            if !changes.iter().any(|(changed, _)| changed == name) {
                self.next.remove(name);
                changes.push((name.clone(), None));
            }
        }
        (kinds_differ || !changes.is_empty()).then_some(changes)
    }

    /// Takes the values under a prefix that were waiting for their CRD.
    pub(super) fn take(&mut self, prefix: &str) -> Vec<KeyValue> {
        let from = self.strays.range(Box::from(prefix)..);
        let below: Vec<Box<str>> =
            from.take_while(|(key, _)| key.starts_with(prefix)).map(|(key, _)| key.clone()).collect();
        below.iter().filter_map(|key| self.strays.remove(key)).collect()
    }

    /// Publishes the slots before the kinds, so that every visible kind has a slot.
    pub(super) fn publish(&self) {
        let mut kinds = Registry::clone(&self.builtin);
        let defined = self.defined.values().filter_map(|known| known.defined.as_ref());
        let mut served: Vec<_> = defined.flat_map(|defined| &defined.served).collect();
        served.sort_by_key(|kind| (kind.group.clone(), kind.plural.clone(), kind.version.clone()));
        served.into_iter().for_each(|kind| kinds.insert(kind.clone()));
        self.slots.store(Arc::new(self.next.clone()));
        self.kinds.store(Arc::new(kinds));
    }
}

/// Removes and returns a CRD if it satisfies the predicate.
fn take_if(known: &mut HashMap<Arc<str>, Known>, key: &str, is: impl FnOnce(&Known) -> bool) -> Option<Known> {
    if known.get(key).is_some_and(is) { known.remove(key) } else { None }
}
