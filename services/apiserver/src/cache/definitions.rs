//! Tracks the served kinds: the built-in ones, and those of CustomResourceDefinitions.
//!
//! Objects can arrive before their definition, at startup or from a faster replica. They are held undecoded until it
//! arrives.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use serde_json::Value;
use trireme_kinds::custom::{self, Defined};
use trireme_kinds::{Kind, Registry};
use trireme_machinery::meta;
use trireme_proto::mvccpb::KeyValue;

use super::{Slot, Slots};
use crate::contract::Stored;
use crate::storage::codec::Codec;

/// The part of the key that all definitions have.
pub(super) const RESOURCE: &str = "apiextensions.k8s.io/customresourcedefinitions";

/// A resource that is new or changed, with its slot, or one that is gone.
type Change = (String, Option<Arc<Slot>>);

/// The cache's part that knows definitions.
pub(super) struct Definitions {
    builtin: Arc<Registry>,
    /// What each defines.
    defined: HashMap<Box<str>, Known>,
    /// The slots, as they are to be published.
    next: Slots,
    slots: Arc<ArcSwap<Slots>>,
    kinds: Arc<ArcSwap<Registry>>,
    /// Values of kinds that nobody has defined.
    pub(super) strays: BTreeMap<Box<str>, KeyValue>,
}

/// A definition that was looked at.
struct Known {
    revision: i64,
    state: State,
    terminating: bool,
    defined: Option<Defined>,
}

/// What of a definition decides how its objects are read.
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
    pub(super) fn new(builtin: &Registry, slots: Slots) -> Self {
        let builtin = Arc::new(builtin.clone());
        Self {
            kinds: Arc::new(ArcSwap::new(builtin.clone())),
            slots: Arc::new(ArcSwap::from_pointee(slots.clone())),
            next: slots,
            builtin,
            defined: HashMap::new(),
            strays: BTreeMap::new(),
        }
    }

    /// Serves these built-in kinds no more. Their objects stay where they are.
    pub(super) fn hide(&mut self, kinds: &[Arc<Kind>]) {
        let mut served = Registry::clone(&self.builtin);
        for kind in kinds {
            served.remove(&kind.group, &kind.version, &kind.plural);
        }
        self.builtin = Arc::new(served);
        self.kinds.store(self.builtin.clone());
    }

    pub(super) fn slots(&self) -> Arc<ArcSwap<Slots>> {
        self.slots.clone()
    }

    pub(super) fn kinds(&self) -> Arc<ArcSwap<Registry>> {
        self.kinds.clone()
    }

    /// Takes the definitions as they are now. None: the same kinds are served as before.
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
                // The slot stays, so that watchers see the objects go.
                if known.terminating != terminating {
                    known.defined = custom::define(&definition);
                    kinds_differ = true;
                }
                self.defined.insert(stored.key.clone(), Known { revision, terminating, ..known });
                continue;
            }
            let defined = custom::define(&definition);
            if let Some(defined) = &defined {
                let slot = Arc::new(Slot { codec: Codec::of(defined), snapshot: ArcSwap::default() });
                self.next.insert(defined.stored.storage.clone(), slot.clone());
                changes.push((defined.stored.storage.clone(), Some(slot)));
            }
            self.defined.insert(stored.key.clone(), Known { revision, state, terminating, defined });
        }
        // What is left is gone, or defines something else now.
        for defined in before.into_values().filter_map(|known| known.defined) {
            let name = &defined.stored.storage;
            if !changes.iter().any(|(changed, _)| changed == name) {
                self.next.remove(name);
                changes.push((name.clone(), None));
            }
        }
        (kinds_differ || !changes.is_empty()).then_some(changes)
    }

    /// The values below a prefix that waited for their definition.
    pub(super) fn take(&mut self, prefix: &str) -> Vec<KeyValue> {
        let from = self.strays.range(Box::from(prefix)..);
        let below: Vec<Box<str>> =
            from.take_while(|(key, _)| key.starts_with(prefix)).map(|(key, _)| key.clone()).collect();
        below.iter().filter_map(|key| self.strays.remove(key)).collect()
    }

    /// Publishes the slots, then the kinds, so that each kind that is seen has its slot.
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

/// Takes a definition out if it is as it should be.
fn take_if(known: &mut HashMap<Box<str>, Known>, key: &str, is: impl FnOnce(&Known) -> bool) -> Option<Known> {
    if known.get(key).is_some_and(is) { known.remove(key) } else { None }
}
