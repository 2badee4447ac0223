//! The cached state of one resource.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use trireme_telemetry::Cause;

use super::history::History;
use super::objects::{NODE_NAME, NodeIndex};
use super::slices::Slices;
use super::watchers::{Delivery, Watcher, Watchers};
use super::{Begin, Event, Objects, Selection, Slot, Snapshot, Subscription, TooOld, Unreadable, queue};
use crate::contract::Stored;
use crate::storage::codec;

/// Numbers all snapshots, so that an edition is not reused after a CRD is recreated or the writer restarts.
static EDITIONS: AtomicU64 = AtomicU64::new(1);

/// One resource.
pub(super) struct Resource {
    pub(super) slot: Arc<Slot>,
    items: Objects,
    by_node: Option<NodeIndex>,
    unreadable: Arc<Unreadable>,
    last: i64,
    edition: u64,
    history: History,
    watchers: Watchers,
    changed: bool,
    /// The index by Service, if the objects are EndpointSlices.
    slices: Option<Arc<Slices>>,
}

// === impl Resource ===

impl Resource {
    pub(super) fn new(slot: Arc<Slot>) -> Self {
        let by_node = slot.codec.kind.selectable_field_names().contains(&NODE_NAME).then(NodeIndex::default);
        Self {
            slot,
            items: Objects::default(),
            by_node,
            unreadable: Arc::default(),
            last: 0,
            edition: 0,
            history: History::default(),
            watchers: Watchers::default(),
            changed: false,
            slices: None,
        }
    }

    /// Maintains this index of the objects, starting with the next reset.
    pub(super) fn index(&mut self, slices: Arc<Slices>) {
        self.slices = Some(slices);
    }

    /// Replaces the contents with these objects. Watchers must relist.
    pub(super) fn reset(&mut self, items: Vec<Arc<Stored>>, unreadable: Unreadable, revision: i64) {
        if let Some(slices) = &self.slices {
            slices.reset(&items);
        }
        if let Some(by_node) = &mut self.by_node {
            *by_node = NodeIndex::new(&items);
        }
        self.items = items.into_iter().collect();
        self.unreadable = Arc::new(unreadable);
        self.expire_history(revision);
    }

    /// Records an unreadable new version of an object, and stops serving the previous one. Watchers must relist, and
    /// that list fails: an existing object must not look deleted.
    pub(super) fn mark_unreadable(&mut self, key: &str, reason: String, revision: i64) {
        self.remove(key);
        Arc::make_mut(&mut self.unreadable).insert(key.into(), reason);
        self.expire_history(revision);
    }

    /// Adds a previously unreadable object. Watchers must relist, because the object is not new.
    pub(super) fn find(&mut self, object: Stored, revision: i64) {
        self.mark_readable(&object.key);
        self.insert(Arc::new(object));
        self.expire_history(revision);
    }

    fn expire_history(&mut self, revision: i64) {
        self.last = revision;
        self.history = History::starting_at(revision);
        self.changed = true;
        self.watchers.expire();
    }

    fn mark_readable(&mut self, key: &str) {
        if self.unreadable.contains_key(key) {
            Arc::make_mut(&mut self.unreadable).remove(key);
            self.changed = true;
        }
    }

    /// Adds a new version of an object.
    pub(super) fn put(&mut self, object: Stored) -> Delivery {
        self.mark_readable(&object.key);
        let object = Arc::new(object);
        let previous = self.insert(object.clone());
        self.record(Event::new(object.revision, object, previous, false))
    }

    /// Removes an object. Does nothing if it is absent.
    pub(super) fn delete(&mut self, key: &str, revision: i64, cause: Option<Arc<Cause>>) -> Delivery {
        self.mark_readable(key);
        let Some(previous) = self.remove(key) else { return Delivery::default() };
        let object = Arc::new(codec::at_revision(&previous, revision, cause));
        self.record(Event::new(revision, object, Some(previous), true))
    }

    fn insert(&mut self, object: Arc<Stored>) -> Option<Arc<Stored>> {
        let previous = self.items.insert(object.clone());
        self.reindex(previous.as_ref(), Some(&object));
        previous
    }

    fn remove(&mut self, key: &str) -> Option<Arc<Stored>> {
        let previous = self.items.remove(key);
        self.reindex(previous.as_ref(), None);
        previous
    }

    fn reindex(&mut self, before: Option<&Arc<Stored>>, now: Option<&Arc<Stored>>) {
        if let Some(slices) = &self.slices {
            slices.change(before, now);
        }
        if let Some(by_node) = &mut self.by_node {
            by_node.update(before, now);
        }
    }

    fn record(&mut self, event: Event) -> Delivery {
        self.changed = true;
        self.last = event.revision;
        let event = Arc::new(event);
        self.history.push(event.clone());
        self.watchers.dispatch(&event)
    }

    /// Starts a watch; `head` is the revision that the cache has reached.
    pub(super) fn subscribe(
        &mut self,
        selection: Arc<Selection>,
        begin: Begin,
        head: i64,
    ) -> Result<Subscription, TooOld> {
        let head = head.max(self.last);
        let (mut backlog, oldest) = (VecDeque::new(), self.history.floor());
        let (snapshot, after) = match begin {
            Begin::Now => (Some(self.snapshot()), head),
            Begin::After(requested) if requested < oldest => return Err(TooOld { requested, oldest }),
            Begin::After(requested) => {
                for event in self.history.after(requested) {
                    if let Some(change) = selection.change(event) {
                        backlog.push_back((change, event.clone()));
                    }
                }
                (None, head.max(requested))
            }
        };
        let (sender, events) = queue::channel();
        self.watchers.add(Watcher { selection, after, events: sender });
        Ok(Subscription { snapshot, revision: after, backlog, events })
    }

    /// Removes closed watchers and old events.
    pub(super) fn sweep(&mut self) {
        self.history.sweep();
        self.watchers.sweep();
    }

    /// Ends all watches after their queued events.
    pub(super) fn close_watchers(&mut self) {
        self.watchers = Watchers::default();
    }

    /// Ends all watches with an error that makes their clients relist.
    pub(super) fn expire_watchers(&mut self) {
        self.watchers.expire();
    }

    /// Whether the store has no objects of this resource.
    pub(super) fn is_empty(&self) -> bool {
        self.objects().next().is_none() && self.unreadable.is_empty()
    }

    /// The newest versions of all objects.
    pub(super) fn objects(&self) -> impl Iterator<Item = &Arc<Stored>> {
        self.items.range("", "")
    }

    /// The unreadable values.
    pub(super) fn unreadable(&self) -> &Unreadable {
        &self.unreadable
    }

    /// The number of watchers.
    pub(super) fn watchers(&self) -> usize {
        self.watchers.len()
    }

    /// Publishes any changes as a snapshot.
    pub(super) fn publish(&mut self) {
        if std::mem::take(&mut self.changed) {
            self.edition = EDITIONS.fetch_add(1, Ordering::Relaxed);
            self.slot.publish(self.snapshot());
        }
    }

    fn snapshot(&self) -> Snapshot {
        let (revision, edition) = (self.last, self.edition);
        let (items, by_node) = (self.items.clone(), self.by_node.clone());
        Snapshot { items, by_node, revision, edition, unreadable: self.unreadable.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::history::MAX_EVENTS;
    use crate::cache::testing::{slot, stored};
    use crate::cache::{Change, Dispatch};

    fn watch(resource: &mut Resource, after: i64) -> Result<Subscription, TooOld> {
        resource.subscribe(Arc::new(Selection::all("/registry/configmaps/")), Begin::After(after), 0)
    }

    fn revisions(subscription: &mut Subscription) -> Vec<(Change, i64)> {
        let mut seen: Vec<_> = subscription.backlog.drain(..).map(|(change, event)| (change, event.revision)).collect();
        while let Ok(Dispatch::Event(change, event)) = subscription.events.try_recv() {
            seen.push((change, event.revision));
        }
        seen
    }

    #[test]
    fn watch_resumes_without_gaps_or_duplicates() {
        let mut resource = Resource::new(slot());
        resource.reset(vec![Arc::new(stored("/registry/configmaps/a/x", 5))], Unreadable::new(), 10);
        resource.put(stored("/registry/configmaps/a/x", 11));
        resource.put(stored("/registry/configmaps/a/y", 12));
        let mut subscription = watch(&mut resource, 11).unwrap();
        resource.delete("/registry/configmaps/a/x", 13, None);
        assert_eq!(revisions(&mut subscription), [(Change::Added, 12), (Change::Deleted, 13)]);
        let mut from_the_begin = watch(&mut resource, 10).unwrap();
        let all = [(Change::Modified, 11), (Change::Added, 12), (Change::Deleted, 13)];
        assert_eq!(revisions(&mut from_the_begin), all);
        assert_eq!(watch(&mut resource, 9).unwrap_err(), TooOld { requested: 9, oldest: 10 });
    }

    #[test]
    fn the_history_is_bounded() {
        let mut resource = Resource::new(slot());
        resource.reset(Vec::new(), Unreadable::new(), 0);
        let events = i64::try_from(MAX_EVENTS).unwrap() + 10;
        let object = stored("/registry/configmaps/a/x", 1);
        for revision in 1..=events {
            resource.put(codec::at_revision(&object, revision, None));
        }
        assert!(watch(&mut resource, 9).is_err());
        let mut subscription = watch(&mut resource, 10).unwrap();
        assert_eq!(revisions(&mut subscription).len(), MAX_EVENTS);
    }

    #[test]
    fn slow_watcher_is_closed_after_its_queued_events() {
        let mut resource = Resource::new(slot());
        resource.reset(Vec::new(), Unreadable::new(), 0);
        let mut subscription = watch(&mut resource, 0).unwrap();
        let mut disconnected = 0;
        for revision in 1..=i64::try_from(queue::MAX_EVENTS).unwrap() + 1 {
            disconnected += resource.put(stored("/registry/configmaps/a/x", revision)).disconnected;
        }
        assert_eq!(disconnected, 1);
        assert_eq!(resource.watchers(), 0);
        assert_eq!(revisions(&mut subscription).len(), queue::MAX_EVENTS);
        assert!(subscription.events.try_recv().is_err());
    }

    #[test]
    fn unreadable_object_hides_its_previous_version() {
        let (x, y) = ("/registry/configmaps/a/x", "/registry/configmaps/a/y");
        let mut resource = Resource::new(slot());
        resource.reset(vec![Arc::new(stored(x, 5)), Arc::new(stored(y, 6))], Unreadable::new(), 10);
        let mut subscription = watch(&mut resource, 10).unwrap();
        resource.mark_unreadable(x, "no key".to_owned(), 11);
        resource.publish();
        // No deletion is reported. The watch ends, and cannot resume from before the loss.
        assert!(matches!(subscription.events.try_recv(), Ok(Dispatch::Expired)));
        assert!(watch(&mut resource, 10).is_err());
        let served = resource.slot.snapshot.load_full();
        assert!(served.items.get(x).is_none() && served.items.get(y).is_some());
        let of =
            |key: Option<&str>| Selection { key: key.map(str::to_owned), ..Selection::all("/registry/configmaps/") };
        assert!(served.check(&of(None)).is_err() && served.check(&of(Some(x))).is_err());
        assert!(served.check(&of(Some(y))).is_ok());
        // A readable version or a deletion clears the error.
        resource.put(stored(x, 12));
        resource.publish();
        assert!(resource.slot.snapshot.load().check(&of(None)).is_ok());
        resource.mark_unreadable(y, "no key".to_owned(), 13);
        resource.delete(y, 14, None);
        resource.publish();
        assert!(resource.slot.snapshot.load().check(&of(None)).is_ok());
    }

    /// More objects become visible without a write, so derived data must be rebuilt.
    #[test]
    fn late_decryption_starts_a_new_edition() {
        let x = "/registry/configmaps/a/x";
        let mut resource = Resource::new(slot());
        resource.reset(Vec::new(), Unreadable::from([(x.into(), "no key".to_owned())]), 10);
        resource.publish();
        let encrypted = resource.slot.snapshot.load_full();
        resource.publish();
        assert_eq!(resource.slot.snapshot.load().edition, encrypted.edition, "nothing has changed");
        resource.find(stored(x, 5), 10);
        resource.publish();
        let opened = resource.slot.snapshot.load_full();
        assert!(encrypted.items.get(x).is_none() && opened.items.get(x).is_some());
        assert_eq!(opened.revision, encrypted.revision);
        assert_ne!(opened.edition, encrypted.edition);
    }

    #[test]
    fn a_reset_ends_watches() {
        let mut resource = Resource::new(slot());
        resource.reset(Vec::new(), Unreadable::new(), 3);
        let mut subscription = watch(&mut resource, 3).unwrap();
        resource.reset(Vec::new(), Unreadable::new(), 20);
        assert!(matches!(subscription.events.try_recv(), Ok(Dispatch::Expired)));
        assert!(watch(&mut resource, 3).is_err());
    }
}
