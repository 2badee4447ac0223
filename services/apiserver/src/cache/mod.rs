//! The watch cache: every object in the store, encoded once, and the recent events.
//!
//! One actor, the [`writer`], consumes the store's feed in revision order. For each resource it maintains an ordered
//! map of the latest versions and an event history, and it dispatches events to watchers. After each step it publishes
//! immutable snapshots and then the revision, so a reader that has seen revision R finds everything up to R. It also
//! tracks the served kinds ([`definitions`]).
//!
//! Invariants:
//! - a watcher receives every event once, in revision order; one that cannot keep up is disconnected;
//! - a revision's events are dispatched together, once all have arrived;
//! - an undecodable object is not served in an older version: reads that include it fail, and watchers must list again;
//! - when a revision is published, its events are in every watcher's channel;
//! - after the writer panics, watchers relist, and the cache is not synced until it has been refilled from the store.

mod compression;
mod definitions;
mod history;
mod objects;
mod pending_writes;
pub(crate) mod queue;
mod reader;
mod resource;
mod selection;
mod slice_index;
mod state;
#[cfg(test)]
pub(crate) mod testing;
mod watchers;
mod writer;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, timeout_at};
use trireme_kinds::Registry;
use trireme_service::actor::{ActorError, Address};

pub(crate) use objects::Objects;
pub(crate) use reader::CacheReader;
pub(crate) use selection::{Change, Selection, Shards};
pub(crate) use state::BuiltinKinds;
pub(crate) use writer::Feeds;

use self::objects::{NODE_NAME, NodeIndex};
use self::pending_writes::{MAX_VALUE_BYTES, PendingWrite};
use self::slice_index::SliceIndex;
use self::state::Shared;
use self::writer::{Subscribe, SubscribeError, Writer};
use crate::error::Error;
use crate::storage::Encryption;
use crate::storage::codec::{self, Codec};
use crate::types::Stored;

/// How long a new watch waits for the cache to be refilled.
const REFILL_TIMEOUT: Duration = Duration::from_secs(60);

/// One change of one object.
#[derive(Debug)]
pub(crate) struct Event {
    /// The revision of the change.
    pub(crate) revision: i64,
    /// The new version. For a deletion, the last version with the deletion's revision and cause.
    pub(crate) object: Arc<Stored>,
    /// The previous version.
    pub(crate) previous: Option<Arc<Stored>>,
    /// Whether it is a deletion.
    pub(crate) deleted: bool,
    /// The previous version with this event's revision, cached while it is referenced.
    cached: Mutex<Weak<Stored>>,
}

/// The objects of one resource at a point in time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    /// The objects.
    pub(crate) items: Objects,
    /// The objects by node, if [`NODE_NAME`] is selectable.
    by_node: Option<NodeIndex>,
    /// The revision of the last event included.
    pub(crate) revision: i64,
    /// Unique among the resource's snapshots. It also changes when a previously unreadable value is decrypted.
    pub(crate) snapshot_id: u64,
    /// The keys of unreadable values, with the errors.
    pub(crate) unreadable: Arc<Unreadable>,
}

/// The keys of unreadable values, with the errors.
pub(crate) type Unreadable = BTreeMap<Box<str>, String>;

/// The cache's progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Head {
    /// The cache contains everything up to this revision.
    pub(crate) revision: i64,
    /// Whether the initial sync with the store is complete, so that the cache may serve requests.
    pub(crate) synced: bool,
}

/// A message to a watcher.
#[derive(Debug, Clone)]
pub(crate) enum Dispatch {
    /// An event that matches its selection.
    Event(Change, Arc<Event>),
    /// The history has a gap, so the watcher must relist.
    Expired,
}

/// Where a watch starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WatchStart {
    /// After this revision.
    After(i64),
    /// With a current snapshot, followed by later events.
    Now,
}

/// A running watch.
#[derive(Debug)]
pub(crate) struct Subscription {
    /// The initial objects, if the watch starts from the current state.
    pub(crate) snapshot: Option<Snapshot>,
    /// The revision that the snapshot and the backlog cover.
    pub(crate) revision: i64,
    /// The events between the start revision and now.
    pub(crate) backlog: VecDeque<(Change, Arc<Event>)>,
    /// Future events. The channel closes if the watcher is too slow.
    pub(crate) events: queue::Receiver,
}

/// The requested revision is older than the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TooOld {
    /// The requested revision.
    pub(crate) requested: i64,
    /// The oldest revision available.
    pub(crate) oldest: i64,
}

type Slots = foldhash::HashMap<String, Arc<Slot>>;

/// The published state of one resource.
pub(crate) struct Slot {
    codec: Codec,
    snapshot: ArcSwap<Snapshot>,
    published: Notify,
}

/// A handle to the cache. It reads published snapshots and requests watches from the writer.
#[derive(Clone)]
pub(crate) struct Cache {
    slots: Arc<ArcSwap<Slots>>,
    kinds: Arc<ArcSwap<Registry>>,
    head: watch::Receiver<Head>,
    writer: Address<Writer>,
    slices: Arc<SliceIndex>,
    announce_tx: mpsc::Sender<PendingWrite>,
}

// === impl Event ===

impl Event {
    /// Creates the event for a change from `previous` to `object` at a revision.
    pub(crate) fn new(revision: i64, object: Arc<Stored>, previous: Option<Arc<Stored>>, deleted: bool) -> Self {
        Self { revision, object, previous, deleted, cached: Mutex::default() }
    }

    /// Returns the object to send to watchers that see the event as `change`. If the object left their selection, this
    /// is its last matching version with the event's revision, built once for all of them.
    pub(crate) fn object_for(&self, change: Change) -> Arc<Stored> {
        let Some(previous) = self.previous.as_ref().filter(|_| change == Change::Deleted && !self.deleted) else {
            return self.object.clone();
        };
        let mut cached = self.cached.lock();
        if let Some(object) = cached.upgrade() {
            return object;
        }
        let object = Arc::new(codec::at_revision(previous, self.revision, self.object.cause.clone()));
        *cached = Arc::downgrade(&object);
        object
    }
}

// === impl Snapshot ===

impl Snapshot {
    /// The objects of a selection, in order.
    pub(crate) fn select<'a>(&'a self, selection: &'a Selection) -> impl Iterator<Item = &'a Arc<Stored>> {
        let (exact, scanned) = match (&selection.key, &self.by_node, selection.required_value(NODE_NAME)) {
            (Some(key), ..) => (self.items.get(key), None),
            (None, Some(by_node), Some(node)) => (None, by_node.get(node)),
            _ => (None, Some(&self.items)),
        };
        let scanned = scanned.into_iter().flat_map(|objects| objects.range(&selection.prefix, ""));
        exact.into_iter().chain(scanned).filter(move |object| selection.selects(object))
    }

    /// Fails a read whose result would include an unreadable object.
    pub(crate) fn check_readable(&self, selection: &Selection) -> Result<(), Error> {
        let found = match &selection.key {
            Some(key) => self.unreadable.get_key_value(key.as_str()),
            None => self.unreadable.iter().find(|(key, _)| key.starts_with(&selection.prefix)),
        };
        found.map_or(Ok(()), |(key, reason)| Err(Error::Unreadable { key: key.to_string(), reason: reason.clone() }))
    }
}

// === impl Slot ===

impl Slot {
    fn new(codec: Codec) -> Self {
        Self { codec, snapshot: ArcSwap::default(), published: Notify::new() }
    }

    fn publish(&self, snapshot: Snapshot) {
        self.snapshot.store(Arc::new(snapshot));
        self.published.notify_waiters();
    }
}

// === impl Cache ===

impl Cache {
    /// Starts an empty cache of the keys under `root`. The caller fills it through the returned feeds.
    pub(crate) fn start(kinds: BuiltinKinds<'_>, root: Arc<str>, encryption: Encryption) -> (Self, Feeds) {
        let (announce_tx, announcements) = pending_writes::channel();
        let shared = Shared::new(kinds, root, encryption, announcements);
        let (slots, kinds, slices) = (shared.slots.clone(), shared.kinds.clone(), shared.slices.clone());
        let head = shared.head.subscribe();
        let (writer, feeds) = Writer::spawn(shared);
        (Self { slots, kinds, head, writer, slices, announce_tx }, feeds)
    }

    /// The kinds currently served: built-in kinds and those defined by CRDs.
    pub(crate) fn kinds(&self) -> Arc<Registry> {
        self.kinds.load_full()
    }

    /// Returns the cache's current progress.
    pub(crate) fn head(&self) -> Head {
        *self.head.borrow()
    }

    /// Waits until the snapshots include everything up to `revision`. Returns false if the deadline passes first.
    pub(crate) async fn wait_for_revision(&self, revision: i64, deadline: Instant) -> bool {
        let mut head = self.head.clone();
        let reached = head.wait_for(|head| head.synced && head.revision >= revision);
        matches!(timeout_at(deadline, reached).await, Ok(Ok(_)))
    }

    /// Subscribes to the cache's progress.
    pub(crate) fn watch_head(&self) -> watch::Receiver<Head> {
        self.head.clone()
    }

    /// Returns the latest snapshot of a resource (named by its part of the key) and a revision at which it is valid.
    /// That revision is at least the cache's head before the call, and the snapshot includes all of the resource's
    /// events up to it.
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
    pub(crate) fn endpoint_slices(&self, namespace: &str, service: &str) -> Vec<Arc<Stored>> {
        self.slices.get(namespace, service)
    }

    /// Whether the object exists but is unreadable.
    pub(crate) fn is_unreadable(&self, resource: &str, key: &str) -> bool {
        self.slots.load().get(resource).is_some_and(|slot| slot.snapshot.load().unreadable.contains_key(key))
    }

    /// Returns the codec for a resource's objects.
    pub(crate) fn codec(&self, resource: &str) -> Option<Codec> {
        self.slots.load().get(resource).map(|slot| slot.codec.clone())
    }

    /// The ID of a resource's newest snapshot.
    pub(crate) fn snapshot_id(&self, resource: &str) -> u64 {
        self.slots.load().get(resource).map_or(0, |slot| slot.snapshot.load().snapshot_id)
    }

    /// Waits until a built-in resource has a snapshot with another ID. Writes to other resources do not wake the
    /// caller.
    pub(crate) async fn wait_for_change(&self, resource: &str, snapshot_id: u64) {
        let Some(slot) = self.slots.load().get(resource).cloned() else { return std::future::pending().await };
        // Created before the check, so that it misses no notification.
        let published = slot.published.notified();
        if slot.snapshot.load().snapshot_id == snapshot_id {
            published.await;
        }
        // The head is published last, after the served kinds.
        let revision = slot.snapshot.load().revision;
        drop(self.watch_head().wait_for(|head| head.synced && head.revision >= revision).await);
    }

    /// Announces an object that is about to be written: the value sent to the store, and the object without its
    /// revision and cause. Unannounced and large objects are decoded when their event arrives.
    pub(crate) fn register_pending_write(&self, value: Bytes, object: Arc<Stored>) {
        if value.len() <= MAX_VALUE_BYTES {
            let _ = self.announce_tx.try_send(PendingWrite { value, object });
        }
    }

    /// Starts a watch. If the cache is being refilled, this waits until it is synced.
    pub(crate) async fn subscribe(
        &self,
        resource: &str,
        selection: Arc<Selection>,
        start: WatchStart,
    ) -> Result<Result<Subscription, TooOld>, Error> {
        let stopped = || Error::Stopped("the watch cache");
        let message = Subscribe { resource: resource.to_owned(), selection, start };
        loop {
            match self.writer.send(message.clone()).await {
                Ok(Ok(subscription)) => return Ok(Ok(subscription)),
                Ok(Err(SubscribeError::TooOld(too_old))) => return Ok(Err(too_old)),
                Ok(Err(SubscribeError::UnknownResource)) | Err(ActorError::Stopped) => return Err(stopped()),
                Ok(Err(SubscribeError::NotSynced)) | Err(_) => {
                    if !self.wait_for_revision(0, Instant::now() + REFILL_TIMEOUT).await {
                        return Err(stopped());
                    }
                }
            }
        }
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
    fn previous_version_is_copied_once_for_all_watchers() {
        let [before, current] = [1, 2].map(|revision| Arc::new(stored("/registry/configmaps/a/x", revision)));
        let event = Event::new(2, current.clone(), Some(before.clone()), false);
        let deleted = event.object_for(Change::Deleted);
        assert!(Arc::ptr_eq(&deleted, &event.object_for(Change::Deleted)) && !Arc::ptr_eq(&deleted, &before));
        assert_eq!((deleted.revision, before.revision), (2, 1));
        assert!(Arc::ptr_eq(&current, &event.object_for(Change::Modified)));
        // For a deletion, the event's object is already the last version.
        let event = Event::new(2, current.clone(), Some(before), true);
        assert!(Arc::ptr_eq(&current, &event.object_for(Change::Deleted)));
    }

    /// The index follows every change, and a lookup does not scan the Pods of other nodes.
    #[test]
    fn pods_are_found_by_their_node() {
        let codec = Codec::new(Registry::builtin().by_resource("", "v1", "pods").unwrap());
        let key = |name: &str| format!("/registry/pods/{name}");
        let pod = |name: &str, node: &str, revision: i64| {
            let (namespace, pod_name) = name.split_once('/').unwrap();
            let pod = json!({"metadata": {"name": pod_name, "namespace": namespace}, "spec": {"nodeName": node}});
            codec.build(&key(name), &pod, revision, None)
        };
        let mut resource = Resource::new(Arc::new(Slot::new(codec.clone())));
        let select_names = |resource: &mut Resource, prefix: &str, fields: &str| -> Vec<String> {
            resource.publish();
            let selection =
                Selection { fields: fields::Selector::parse(fields).unwrap(), ..Selection::all(key(prefix)) };
            let snapshot = resource.slot.snapshot.load_full();
            let names: Vec<String> =
                snapshot.select(&selection).map(|pod| format!("{}/{}", pod.namespace, pod.name)).collect();
            let scanned = snapshot.items.range("", "").filter(|pod| selection.selects(pod)).count();
            assert_eq!(scanned, names.len(), "{fields}");
            names
        };
        let initial = [pod("a/x", "n1", 1), pod("a/y", "n2", 2), pod("b/x", "n1", 3)].map(Arc::new);
        resource.reset(initial.into(), Unreadable::new(), 3);
        assert_eq!(select_names(&mut resource, "", "spec.nodeName=n1"), ["a/x", "b/x"]);
        assert_eq!(select_names(&mut resource, "b/", "spec.nodeName=n1"), ["b/x"]);
        assert_eq!(select_names(&mut resource, "", "spec.nodeName=n1,metadata.name=x"), ["a/x", "b/x"]);
        resource.put(pod("a/w", "", 4));
        assert_eq!(select_names(&mut resource, "", "spec.nodeName="), ["a/w"]);
        resource.put(pod("a/w", "n1", 5));
        resource.put(pod("a/x", "n1", 6));
        resource.delete(&key("b/x"), 7, None);
        assert_eq!(select_names(&mut resource, "", "spec.nodeName=n1"), ["a/w", "a/x"]);
        assert!(select_names(&mut resource, "", "spec.nodeName=").is_empty());
        assert_eq!(select_names(&mut resource, "", "spec.nodeName!=n1"), ["a/y"]);
        let snapshot = resource.slot.snapshot.load_full();
        let by_node = snapshot.by_node.as_ref().unwrap();
        assert_eq!(["n1", "n2", ""].map(|node| by_node.get(node).map(Objects::len)), [Some(2), Some(1), None]);
    }
}
