//! The watch cache: every object in the store, encoded once, and the recent events.
//!
//! One [`actor`] consumes the store's feed in revision order. For each resource it maintains an ordered map of the latest
//! versions and an event history, and it dispatches events to watchers. After each step it publishes immutable snapshots
//! and then the revision, so a reader that has seen revision R finds everything up to R. It also tracks the served kinds
//! ([`definitions`]).
//!
//! Invariants:
//! - a watcher receives every event once, in revision order; one that cannot keep up is disconnected;
//! - a revision's events are dispatched together, once all have arrived;
//! - an undecodable object is not served in an older version: reads that include it fail, and watchers must list again;
//! - when a revision is published, its events are in every watcher's channel.

mod actor;
mod definitions;
mod ordered;
mod pending_writes;
mod reader;
mod resource;
mod selection;
mod slices;
#[cfg(test)]
pub(crate) mod testing;
mod watchers;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};
use trireme_kinds::Registry;

pub(crate) use actor::Actor;
pub(crate) use ordered::Ordered;
pub(crate) use reader::CacheReader;
pub(crate) use selection::{Change, Selection, Shards};

use self::pending_writes::{LARGEST, Written};
use self::slices::Slices;
use crate::contract::Stored;
use crate::error::Error;
use crate::storage::codec::{self, Codec};

/// The field by which kubelets select what is theirs.
const NODE: &str = "spec.nodeName";
/// How many events may wait for a watcher.
const WATCHER_QUEUE: usize = 1024;

/// One change of one object.
#[derive(Debug)]
pub(crate) struct Event {
    /// At which revision.
    pub(crate) revision: i64,
    /// The new version; of a deletion the last version, at the deletion's revision and with its cause.
    pub(crate) object: Arc<Stored>,
    /// The version before.
    pub(crate) previous: Option<Arc<Stored>>,
    /// Whether it is a deletion.
    pub(crate) deleted: bool,
    /// The version before at this revision, as long as somebody has it.
    left: Mutex<Weak<Stored>>,
}

/// The objects of one resource at one time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    /// The objects.
    pub(crate) items: Ordered,
    /// The same by [`NODE`], if they can be selected by it.
    by_node: Option<Ordered>,
    /// The revision of the last event that is in it.
    pub(crate) revision: i64,
    /// Differs from that of every other snapshot of the resource, also where a value could be opened that could not before.
    pub(crate) edition: u64,
    /// What is stored and can't be read: keys, and why.
    pub(crate) unreadable: Arc<Unreadable>,
}

/// Keys whose values can't be read, and why.
pub(crate) type Unreadable = BTreeMap<Box<str>, String>;

/// How far the cache is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Head {
    /// Everything up to this revision is in it.
    pub(crate) revision: i64,
    /// Whether it has caught up with the store once, so that it may serve.
    pub(crate) synced: bool,
}

/// What a watcher is handed.
#[derive(Debug, Clone)]
pub(crate) enum Dispatch {
    /// An event of its selection.
    Event(Change, Arc<Event>),
    /// The history has a hole: the watcher has to list again.
    Expired,
}

/// Where a watch begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Begin {
    /// Behind this revision.
    After(i64),
    /// Now: with a snapshot, and what comes after it.
    Now,
}

/// A running watch.
#[derive(Debug)]
pub(crate) struct Subscription {
    /// The objects at the begin, if it was asked to begin now.
    pub(crate) snapshot: Option<Snapshot>,
    /// The revision the snapshot and the backlog reach.
    pub(crate) revision: i64,
    /// What happened between the begin and now.
    pub(crate) backlog: VecDeque<(Change, Arc<Event>)>,
    /// What happens from now on. Ends when the watcher was too slow.
    pub(crate) events: mpsc::Receiver<Dispatch>,
}

/// The history does not reach back that far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TooOld {
    /// What was asked for.
    pub(crate) asked: i64,
    /// How far back it reaches.
    pub(crate) oldest: i64,
}

type Slots = HashMap<String, Arc<Slot>>;

pub(crate) struct Slot {
    codec: Codec,
    snapshot: ArcSwap<Snapshot>,
}

pub(crate) struct Subscribe {
    resource: String,
    selection: Arc<Selection>,
    begin: Begin,
    reply: oneshot::Sender<Result<Subscription, TooOld>>,
}

/// The cache's address: reads published snapshots, asks the actor for watches.
#[derive(Clone)]
pub(crate) struct Cache {
    slots: Arc<ArcSwap<Slots>>,
    kinds: Arc<ArcSwap<Registry>>,
    head: watch::Receiver<Head>,
    commands: mpsc::Sender<Subscribe>,
    slices: Arc<Slices>,
    written: mpsc::Sender<Written>,
}

// === impl Event ===

impl Event {
    /// A change at a revision, to `object` from `previous`.
    pub(crate) fn new(revision: i64, object: Arc<Stored>, previous: Option<Arc<Stored>>, deleted: bool) -> Self {
        Self { revision, object, previous, deleted, left: Mutex::default() }
    }

    /// The object as those are told of it to whom the event is this change: where it left a selection, its last version in that, at
    /// the event's revision. That is made once for all of them.
    pub(crate) fn told(&self, change: Change) -> Arc<Stored> {
        let Some(previous) = self.previous.as_ref().filter(|_| change == Change::Deleted && !self.deleted) else {
            return self.object.clone();
        };
        let mut left = self.left.lock();
        if let Some(made) = left.upgrade() {
            return made;
        }
        let made = Arc::new(codec::at_revision(previous, self.revision, self.object.cause.clone()));
        *left = Arc::downgrade(&made);
        made
    }
}

// === impl Snapshot ===

impl Snapshot {
    /// The objects of a selection, in order.
    pub(crate) fn select<'a>(&'a self, selection: &'a Selection) -> impl Iterator<Item = &'a Arc<Stored>> {
        let (one, many) = match (&selection.key, &self.by_node, selection.requires(NODE)) {
            (Some(key), ..) => (self.items.get(key), None),
            (None, Some(by_node), Some(node)) => (None, Some(by_node.under(node, &selection.prefix, ""))),
            _ => (None, Some(self.items.under("", &selection.prefix, ""))),
        };
        one.into_iter().chain(many.into_iter().flatten()).filter(move |object| selection.holds(object))
    }

    /// Refuses a read that would have to show what can't be read.
    pub(crate) fn check(&self, selection: &Selection) -> Result<(), Error> {
        let found = match &selection.key {
            Some(key) => self.unreadable.get_key_value(key.as_str()),
            None => self.unreadable.iter().find(|(key, _)| key.starts_with(&selection.prefix)),
        };
        found.map_or(Ok(()), |(key, why)| Err(Error::Unreadable { key: key.to_string(), why: why.clone() }))
    }
}

// === impl Cache ===

impl Cache {
    /// The kinds that are served now: the built-in ones, and those that definitions define.
    pub(crate) fn kinds(&self) -> Arc<Registry> {
        self.kinds.load_full()
    }

    /// How far the cache is now.
    pub(crate) fn head(&self) -> Head {
        *self.head.borrow()
    }

    /// Waits until everything up to `revision` is in the snapshots; false if it is not by the deadline.
    pub(crate) async fn reached(&self, revision: i64, deadline: Instant) -> bool {
        let mut head = self.head.clone();
        let reached = head.wait_for(|head| head.synced && head.revision >= revision);
        matches!(timeout_at(deadline, reached).await, Ok(Ok(_)))
    }

    /// Follows the revision reached.
    pub(crate) fn heads(&self) -> watch::Receiver<Head> {
        self.head.clone()
    }

    /// The newest snapshot of a resource (its part of the key), and a revision it stands for: at least that of the
    /// cache's head before, and every event of the resource up to it is in the snapshot.
    pub(crate) fn snapshot(&self, resource: &str) -> Option<(Arc<Snapshot>, i64)> {
        let head = self.head().revision;
        let snapshot = self.slots.load().get(resource)?.snapshot.load_full();
        let revision = head.max(snapshot.revision);
        Some((snapshot, revision))
    }

    /// The newest version of an object.
    pub(crate) fn get(&self, resource: &str, key: &str) -> Option<Arc<Stored>> {
        self.slots.load().get(resource)?.snapshot.load().items.get(key).cloned()
    }

    /// The EndpointSlices of a Service, ordered by key.
    pub(crate) fn slices(&self, namespace: &str, service: &str) -> Vec<Arc<Stored>> {
        self.slices.of(namespace, service)
    }

    /// Whether there is an object that can't be read.
    pub(crate) fn is_unreadable(&self, resource: &str, key: &str) -> bool {
        self.slots.load().get(resource).is_some_and(|slot| slot.snapshot.load().unreadable.contains_key(key))
    }

    /// How the objects of a resource are read.
    pub(crate) fn codec(&self, resource: &str) -> Option<Codec> {
        self.slots.load().get(resource).map(|slot| slot.codec.clone())
    }

    /// The edition of a resource's newest snapshot.
    pub(crate) fn edition(&self, resource: &str) -> u64 {
        self.slots.load().get(resource).map_or(0, |slot| slot.snapshot.load().edition)
    }

    /// Announces an object that is about to be written: the value as it is sent, and the object but for its revision and
    /// its cause. Without it the object is read when its event comes, and so are large ones.
    pub(crate) fn foresee(&self, value: Bytes, object: Arc<Stored>) {
        if value.len() <= LARGEST {
            let _ = self.written.try_send(Written { value, object });
        }
    }

    /// Starts a watch.
    pub(crate) async fn subscribe(
        &self,
        resource: &str,
        selection: Arc<Selection>,
        begin: Begin,
    ) -> Result<Result<Subscription, TooOld>, Error> {
        let (reply, answer) = oneshot::channel();
        let command = Subscribe { resource: resource.to_owned(), selection, begin, reply };
        self.commands.send(command).await.map_err(|_| Error::Stopped("the watch cache"))?;
        answer.await.map_err(|_| Error::Stopped("the watch cache"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_machinery::fields;

    use super::resource::Resource;
    use super::testing::stored;
    use super::*;

    #[test]
    fn an_event_that_leaves_selections_is_copied_once() {
        let [before, now] = [1, 2].map(|revision| Arc::new(stored("/registry/configmaps/a/x", revision)));
        let event = Event::new(2, now.clone(), Some(before.clone()), false);
        let left = event.told(Change::Deleted);
        assert!(Arc::ptr_eq(&left, &event.told(Change::Deleted)) && !Arc::ptr_eq(&left, &before));
        assert_eq!((left.revision, before.revision), (2, 1));
        assert!(Arc::ptr_eq(&now, &event.told(Change::Modified)));
        // Of a deletion it is the last version itself.
        let event = Event::new(2, now.clone(), Some(before), true);
        assert!(Arc::ptr_eq(&now, &event.told(Change::Deleted)));
    }

    /// Whatever happens to them, without a look at those of others.
    #[test]
    fn pods_are_found_by_their_node() {
        let codec = Codec::new(Registry::builtin().by_resource("", "v1", "pods").unwrap());
        let key = |name: &str| format!("/registry/pods/{name}");
        let pod = |name: &str, node: &str, revision: i64| {
            let (namespace, own) = name.split_once('/').unwrap();
            let pod = json!({"metadata": {"name": own, "namespace": namespace}, "spec": {"nodeName": node}});
            codec.make(&key(name), &pod, revision, None)
        };
        let mut resource = Resource::new(Arc::new(Slot { codec: codec.clone(), snapshot: ArcSwap::default() }));
        let found = |resource: &mut Resource, prefix: &str, fields: &str| -> Vec<String> {
            resource.publish(&mut 0);
            let selection =
                Selection { fields: fields::Selector::parse(fields).unwrap(), ..Selection::all(key(prefix)) };
            let served = resource.slot.snapshot.load_full();
            let names: Vec<String> =
                served.select(&selection).map(|pod| format!("{}/{}", pod.namespace, pod.name)).collect();
            let scanned = served.items.range("", "").filter(|pod| selection.holds(pod)).count();
            assert_eq!(scanned, names.len(), "{fields}");
            names
        };
        let begun = [pod("a/x", "n1", 1), pod("a/y", "n2", 2), pod("b/x", "n1", 3)].map(Arc::new);
        resource.reset(begun.into(), Unreadable::new(), 3);
        assert_eq!(found(&mut resource, "", "spec.nodeName=n1"), ["a/x", "b/x"]);
        assert_eq!(found(&mut resource, "b/", "spec.nodeName=n1"), ["b/x"]);
        assert_eq!(found(&mut resource, "", "spec.nodeName=n1,metadata.name=x"), ["a/x", "b/x"]);
        resource.put(pod("a/w", "", 4));
        assert_eq!(found(&mut resource, "", "spec.nodeName="), ["a/w"]);
        resource.put(pod("a/w", "n1", 5));
        resource.put(pod("a/x", "n1", 6));
        resource.delete(&key("b/x"), 7, None);
        assert_eq!(found(&mut resource, "", "spec.nodeName=n1"), ["a/w", "a/x"]);
        assert!(found(&mut resource, "", "spec.nodeName=").is_empty());
        assert_eq!(found(&mut resource, "", "spec.nodeName!=n1"), ["a/y"]);
        let served = resource.slot.snapshot.load_full();
        let by_node = served.by_node.as_ref().unwrap();
        assert_eq!((by_node.len(), by_node.under("n2", "", "").count()), (3, 1));
    }
}
