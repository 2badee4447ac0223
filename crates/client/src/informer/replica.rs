//! An informer's objects and subscribers. No I/O: the task passes in lists and events.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;
use trireme_machinery::gvk::GroupResource;
use trireme_telemetry::{Cause, Hop};

use super::cover::{Cover, Since};
use super::snapshot::{Entry, Snapshot};
use super::subscription::Feed;
use super::{Change, Event, Newcomers, Store, Transform};
use crate::claims::Holdings;
use crate::decode::decode;
use crate::error::Error;
use crate::key::ObjectKey;
use crate::object::{ApiResource, Kept, MetaObject};
use crate::transport::{Listed, RawObject};

/// An informer's objects and subscribers.
pub(super) struct Replica<K> {
    resource: ApiResource,
    /// The same resource, for computing an object's shard.
    group_resource: GroupResource,
    transform: Option<Transform<K>>,
    store: Store<K>,
    snapshot: Snapshot<K>,
    subscribers: Vec<Feed<K>>,
    cover: Cover,
    covered: watch::Sender<Arc<Holdings>>,
}

/// Why an object appeared or disappeared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// It was written.
    News,
    /// Its shard was acquired or lost.
    Horizon,
}

impl<K: Kept> Replica<K> {
    pub(super) fn new(
        resource: &ApiResource,
        transform: Option<Transform<K>>,
        store: Store<K>,
        held: Arc<Holdings>,
        covered: watch::Sender<Arc<Holdings>>,
    ) -> Self {
        Self {
            group_resource: GroupResource::new(&resource.group, &resource.plural),
            resource: resource.clone(),
            transform,
            store,
            snapshot: Snapshot::default(),
            subscribers: Vec::new(),
            cover: Cover::new(held),
            covered,
        }
    }

    pub(super) fn cover(&self) -> &Cover {
        &self.cover
    }

    /// Registers new subscribers, and sends the existing objects to those that want them.
    pub(super) fn welcome(&mut self, newcomers: &Newcomers<K>) {
        let newcomers = std::mem::take(&mut *newcomers.lock());
        for subscriber in newcomers {
            for (_, entry) in self.snapshot.iter().filter(|_| !subscriber.news_only()) {
                subscriber.send(Event {
                    change: Change::Added(entry.object.clone()),
                    cause: entry.cause.over(Hop::Informer),
                    revision: entry.revision,
                    initial: true,
                });
            }
            self.subscribers.push(subscriber);
        }
    }

    /// Applies new holdings, and drops the objects of lost shards. Returns whether any shard was lost.
    pub(super) fn hold(&mut self, held: Arc<Holdings>) -> bool {
        if !self.cover.hold(held) {
            return false;
        }
        self.tell_cover();
        let gone: Vec<ObjectKey> = self
            .snapshot
            .iter()
            .filter(|(_, entry)| !self.cover.has(self.shard_of(&*entry.object)))
            .map(|(key, _)| key.clone())
            .collect();
        let gone: Vec<_> = gone.iter().filter_map(|key| self.snapshot.remove(key, &self.store.indexes)).collect();
        self.store.publish(self.snapshot.clone());
        for old in gone {
            self.tell(Change::Deleted(old.object), Cause::default(), old.revision, Origin::Horizon);
        }
        true
    }

    fn tell_cover(&self) {
        self.covered.send_replace(Arc::new(self.cover.holdings()));
    }

    fn shard_of(&self, object: &impl Kept) -> u32 {
        self.cover.shard_of(object.identity().place(&self.group_resource))
    }

    // --- lists

    /// Replaces the contents of the listed shards that are still held, and publishes the differences.
    pub(super) fn list(&mut self, shards: &[Since], listed: Listed) {
        let shards: Vec<Since> = shards.iter().filter(|shard| self.cover.wants(shard)).copied().collect();
        let is_listed = |shard: u32| shards.iter().any(|(number, _)| *number == shard);
        let revision = listed.revision;
        let mut fresh = BTreeMap::new();
        for item in listed.items {
            let raw = RawObject { object: item.object, revision: 0, cause: item.cause };
            match self.decode(&raw) {
                // A server without shard selectors returns everything.
                Ok(entry) if !is_listed(self.shard_of(&*entry.object)) => {}
                Ok(entry) => {
                    fresh.insert(entry.object.key(), entry);
                }
                // The object exists, so its last decodable version stays.
                Err(error) => {
                    let key = self.unreadable(&raw, &error).map(|meta| meta.key());
                    let known = key.and_then(|key| Some((self.snapshot.get(&key)?.clone(), key)));
                    fresh.extend(known.map(|(entry, key)| (key, entry)));
                }
            }
        }
        let events = self.replace(fresh, revision, &is_listed);
        let before: Vec<u32> = self.cover.shards().map(|(shard, _)| shard).collect();
        self.cover.list(&shards, revision);
        self.store.publish(self.snapshot.clone());
        for (change, cause, at) in events {
            let known = before.contains(&self.shard_of(&**change.object()));
            self.tell(change, cause, at, if known { Origin::News } else { Origin::Horizon });
        }
        self.tell_cover();
    }

    /// Replaces the objects of the listed shards in the snapshot.
    fn replace(
        &mut self,
        fresh: BTreeMap<ObjectKey, Entry<K>>,
        revision: i64,
        is_listed: &dyn Fn(u32) -> bool,
    ) -> Vec<(Change<K>, Cause, i64)> {
        let mut events = Vec::new();
        // New shards have no objects to replace.
        let is_known = self.cover.shards().any(|(shard, _)| is_listed(shard));
        let kept = self.snapshot.iter().filter(|_| is_known);
        let gone: Vec<ObjectKey> = kept
            .filter(|(key, entry)| !fresh.contains_key(key) && is_listed(self.shard_of(&*entry.object)))
            .map(|(key, _)| key.clone())
            .collect();
        for key in gone {
            if let Some(old) = self.snapshot.remove(&key, &self.store.indexes) {
                events.push((Change::Deleted(old.object), Cause::default(), revision));
            }
        }
        for (key, entry) in fresh {
            let (object, cause, at) = (entry.object.clone(), entry.cause, entry.revision);
            let known = self.snapshot.get(&key);
            if known.is_some_and(|k| k.revision == at && k.object.uid() == object.uid()) {
                continue;
            }
            match self.snapshot.insert(key, entry, &self.store.indexes) {
                None => events.push((Change::Added(object), cause, at)),
                Some(old) if old.object.uid() == object.uid() => {
                    events.push((Change::Updated { old: old.object, new: object }, cause, at));
                }
                Some(old) => {
                    events.push((Change::Deleted(old.object), Cause::default(), at));
                    events.push((Change::Added(object), cause, at));
                }
            }
        }
        events
    }

    // --- watches

    /// Records that the watch has reached a revision.
    pub(super) fn pass(&mut self, revision: i64) {
        self.cover.pass(revision);
    }

    /// Applies a watch event.
    pub(super) fn apply(&mut self, raw: &RawObject, deleted: bool) {
        let entry = match self.decode(raw) {
            Ok(entry) => entry,
            Err(error) => return self.pass_over(raw, deleted, &error),
        };
        let (key, cause, revision) = (entry.object.key(), entry.cause, entry.revision);
        if !self.cover.is_new(self.shard_of(&*entry.object), revision) {
            tracing::debug!(%key, revision, "ignoring a duplicate event or one of an unwatched shard");
            return self.pass(revision);
        }
        let object = entry.object.clone();
        let change = if deleted {
            let old = self.snapshot.remove(&key, &self.store.indexes);
            old.map(|_| Change::Deleted(object))
        } else {
            match self.snapshot.insert(key, entry, &self.store.indexes) {
                None => Some(Change::Added(object)),
                Some(old) => Some(Change::Updated { old: old.object, new: object }),
            }
        };
        self.store.publish(self.snapshot.clone());
        if let Some(change) = change {
            self.tell(change, cause, revision, Origin::News);
        }
        self.pass(revision);
    }

    /// Skips an undecodable object. Its last decodable version stays until it is deleted.
    fn pass_over(&mut self, raw: &RawObject, deleted: bool, error: &Error) {
        let meta = self.unreadable(raw, error);
        let revision = if raw.revision > 0 { raw.revision } else { meta.as_ref().map_or(0, Kept::revision) };
        let gone = meta.filter(|meta| deleted && self.cover.is_new(self.shard_of(meta), revision));
        if let Some(old) = gone.and_then(|meta| self.snapshot.remove(&meta.key(), &self.store.indexes)) {
            self.store.publish(self.snapshot.clone());
            self.tell(Change::Deleted(old.object), raw.cause, revision, Origin::News);
        }
        self.pass(revision);
    }

    // --- both

    fn decode(&self, raw: &RawObject) -> Result<Entry<K>, Error> {
        let mut object: K = decode(&self.resource.kind, &raw.object)?;
        object.trim();
        if let Some(transform) = &self.transform {
            transform(&mut object);
        }
        let revision = if raw.revision > 0 { raw.revision } else { object.revision() };
        // Deserialized vectors have a capacity of at least four and mostly hold one item. Cloning shrinks them.
        Ok(Entry { object: Arc::new(object.clone()), cause: raw.cause, revision })
    }

    /// Reports an undecodable object, and returns its metadata if that is valid.
    fn unreadable(&self, raw: &RawObject, error: &Error) -> Option<MetaObject> {
        let resource = self.resource.group_resource();
        let meta: Option<MetaObject> = decode(&self.resource.kind, &raw.object).ok();
        let key = meta.as_ref().map(|meta| meta.key().to_string()).unwrap_or_default();
        metrics::counter!("trireme_informer_unreadable_total", "resource" => resource.clone()).increment(1);
        tracing::error!(%resource, key, %error, "skipping an object that cannot be decoded");
        meta
    }

    fn tell(&mut self, change: Change<K>, cause: Cause, revision: i64, told: Origin) {
        let initial = told == Origin::Horizon && matches!(change, Change::Added(_));
        let event = Event { change, cause: cause.over(Hop::Informer), revision, initial };
        self.subscribers.retain(|subscriber| {
            if told == Origin::Horizon && subscriber.news_only() {
                subscriber.is_wanted()
            } else {
                subscriber.send(event.clone())
            }
        });
    }
}
