//! An informer's objects. No I/O: the actor passes in lists and events, and the results go to the publisher.

use std::collections::BTreeMap;
use std::sync::Arc;

use trireme_machinery::gvk::GroupResource;
use trireme_telemetry::Cause;

use super::compression::Compressor;
use super::erased::{AnyChange, AnyEntry, Cached};
use super::event::Change;
use super::publisher::{Origin, Publisher, Update};
use super::reflector::{Decoded, Decoder, Listing, WatchEvent};
use super::shard_revisions::ShardRevisions;
use super::snapshot::{Entry, Snapshot};
use crate::key::ObjectKey;
use crate::leases::Holdings;
use crate::object::ApiResource;

pub(super) struct Replica {
    /// Needed to compute an object's shard.
    resource: GroupResource,
    snapshot: Snapshot,
    shard_revisions: ShardRevisions,
    publisher: Arc<Publisher>,
    compression: Option<Compression>,
}

struct Compression {
    compressor: Arc<Compressor>,
    decoder: Decoder,
    /// The number of compressed objects.
    gauge: metrics::Gauge,
}

impl Replica {
    /// Starts from the last published state, so that after a restart a list yields only the differences.
    pub(super) fn resume(
        resource: &ApiResource,
        publisher: Arc<Publisher>,
        compression: Option<(Arc<Compressor>, Decoder)>,
    ) -> Self {
        let shard_revisions =
            ShardRevisions::resume(publisher.synced_shards.borrow().clone(), *publisher.revision.borrow());
        let snapshot = Snapshot::clone(&publisher.store.snapshot());
        let compression = compression.map(|(compressor, decoder)| {
            let gauge = metrics::gauge!("trireme_informer_compressed_objects", "resource" => resource.group_resource());
            Compression { compressor, decoder, gauge }
        });
        let resource = GroupResource::new(&resource.group, &resource.plural);
        Self { resource, snapshot, shard_revisions, publisher, compression }
    }

    pub(super) fn shard_revisions(&self) -> &ShardRevisions {
        &self.shard_revisions
    }

    /// Applies new holdings, and drops the objects of lost shards. Returns whether any shard was lost.
    pub(super) fn set_holdings(&mut self, holdings: &Holdings) -> bool {
        let lost = self.drop_lost_shards(holdings);
        if self.compression.as_ref().is_some_and(|it| it.compressor.set_foreign_parts(holdings.foreign_parts())) {
            self.convert_forms();
        }
        lost
    }

    /// Compresses the objects of other workers' parts, and decodes the rest. Subscribers see no change.
    fn convert_forms(&mut self) {
        let Some(Compression { compressor, decoder, gauge }) = &self.compression else { return };
        for (key, entry) in self.snapshot.clone().iter() {
            if let Some(converted) = compressor.convert(&*entry.object, decoder) {
                self.snapshot.set_form(key, converted);
            }
        }
        self.publisher.store.publish(self.snapshot.clone());
        gauge.set(self.snapshot.compressed_len() as f64);
    }

    fn drop_lost_shards(&mut self, holdings: &Holdings) -> bool {
        if !self.shard_revisions.set_holdings(Arc::new(holdings.shards_to_cache())) {
            return false;
        }
        self.publish_coverage();
        let lost =
            self.snapshot.iter().filter(|(_, entry)| !self.shard_revisions.contains(self.shard_of(&*entry.object)));
        let lost: Vec<ObjectKey> = lost.map(|(key, _)| key.clone()).collect();
        let mut updates = Vec::new();
        for old in lost.iter().filter_map(|key| self.snapshot.remove(key, &self.publisher.store.indexes)) {
            let change = Change::Deleted(old.object);
            updates.push(Update { change, cause: Cause::default(), revision: old.revision, origin: Origin::Shard });
        }
        self.publisher.publish(&self.snapshot, updates);
        self.publish_revision();
        true
    }

    fn publish_coverage(&self) {
        self.publisher.synced_shards.send_replace(Arc::new(self.shard_revisions.holdings()));
    }

    /// Notifies even if the revision is unchanged, so that waiters for an object check again.
    fn publish_revision(&self) {
        self.publisher.revision.send_replace(self.shard_revisions.revision());
        if let Some(compression) = &self.compression {
            compression.gauge.set(self.snapshot.compressed_len() as f64);
        }
    }

    fn shard_of(&self, object: &dyn Cached) -> u32 {
        self.shard_revisions.shard_of(object.id().shard_key(&self.resource))
    }

    // --- lists

    /// Replaces the contents of the listed shards that are still held, and publishes the differences.
    pub(super) fn apply_list(&mut self, Listing { mut shards, revision, objects }: Listing) {
        shards.retain(|shard| self.shard_revisions.is_held(shard));
        let is_listed = |shard: u32| shards.iter().any(|(number, _)| *number == shard);
        let entries = objects.into_iter().filter_map(|object| match object {
            Decoded::Object(entry) => Some(entry),
            // The object exists, so its last decodable version stays.
            Decoded::Invalid { metadata, .. } => self.snapshot.get(&metadata?.object_key()).cloned(),
        });
        // A server without shard selectors returns everything.
        let entries = entries.filter(|entry| is_listed(self.shard_of(&*entry.object)));
        let listed = entries.map(|entry| (entry.object.object_key(), entry)).collect();
        let changes = self.replace(listed, revision, &is_listed).into_iter().map(|(change, cause, revision)| {
            let was_watched = self.shard_revisions.contains(self.shard_of(&**change.object()));
            Update { change, cause, revision, origin: if was_watched { Origin::Write } else { Origin::Shard } }
        });
        let updates = changes.collect();
        self.shard_revisions.mark_listed(&shards, revision);
        self.publisher.publish(&self.snapshot, updates);
        // Parts may have moved during the list.
        self.convert_forms();
        self.publish_coverage();
        self.publish_revision();
    }

    /// Replaces the objects of the listed shards in the snapshot.
    fn replace(
        &mut self,
        listed: BTreeMap<ObjectKey, AnyEntry>,
        revision: i64,
        is_listed: &dyn Fn(u32) -> bool,
    ) -> Vec<(AnyChange, Cause, i64)> {
        let mut events = Vec::new();
        // New shards have no objects to replace.
        let has_cached = self.shard_revisions.shards().any(|(shard, _)| is_listed(shard));
        let cached = self.snapshot.iter().filter(|_| has_cached);
        let deleted: Vec<ObjectKey> = cached
            .filter(|(key, entry)| !listed.contains_key(key) && is_listed(self.shard_of(&*entry.object)))
            .map(|(key, _)| key.clone())
            .collect();
        for key in deleted {
            if let Some(old) = self.snapshot.remove(&key, &self.publisher.store.indexes) {
                events.push((Change::Deleted(old.object), Cause::default(), revision));
            }
        }
        for (key, entry) in listed {
            let (object, cause, new_revision) = (entry.object.clone(), entry.cause, entry.revision);
            let existing = self.snapshot.get(&key);
            if existing
                .is_some_and(|old| old.revision == new_revision && old.object.object_uid() == object.object_uid())
            {
                continue;
            }
            match self.snapshot.insert(key, entry, &self.publisher.store.indexes) {
                None => events.push((Change::Added(object), cause, new_revision)),
                Some(old) if old.object.object_uid() == object.object_uid() => {
                    events.push((Change::Updated { old: old.object, new: object }, cause, new_revision));
                }
                Some(old) => {
                    events.push((Change::Deleted(old.object), Cause::default(), new_revision));
                    events.push((Change::Added(object), cause, new_revision));
                }
            }
        }
        events
    }

    // --- watches

    /// Applies watch events, and publishes the result as one snapshot.
    pub(super) fn apply(&mut self, events: Vec<WatchEvent>) {
        let mut updates = Vec::new();
        for event in events {
            let (change, cause, revision) = match event {
                WatchEvent::Written(Decoded::Object(entry)) => (self.write(&entry), entry.cause, entry.revision),
                WatchEvent::Deleted(Decoded::Object(Entry { object, cause, revision })) => {
                    (self.delete(&*object, revision).map(|_| Change::Deleted(object)), cause, revision)
                }
                // An undecodable object's last decodable version stays until it is deleted.
                WatchEvent::Written(Decoded::Invalid { cause, revision, .. }) => (None, cause, revision),
                WatchEvent::Deleted(Decoded::Invalid { metadata, cause, revision }) => {
                    let old = metadata.and_then(|metadata| self.delete(&*metadata, revision));
                    (old.map(Change::Deleted), cause, revision)
                }
                WatchEvent::Bookmark(revision) | WatchEvent::Progress(revision) => (None, Cause::default(), revision),
            };
            updates.extend(change.map(|change| Update { change, cause, revision, origin: Origin::Write }));
            self.shard_revisions.advance(revision);
        }
        self.publisher.publish(&self.snapshot, updates);
        self.publish_revision();
    }

    fn write(&mut self, entry: &AnyEntry) -> Option<AnyChange> {
        if !self.is_new(&*entry.object, entry.revision) {
            return None;
        }
        let new = entry.object.clone();
        let old = self.snapshot.insert(new.object_key(), entry.clone(), &self.publisher.store.indexes);
        // The event has the decoded object, which all subscribers share.
        if let Some(compressed) = self.compression.as_ref().and_then(|it| it.compressor.compress(&*new)) {
            self.snapshot.set_form(&new.object_key(), compressed);
        }
        Some(match old {
            None => Change::Added(new),
            Some(old) => Change::Updated { old: old.object, new },
        })
    }

    /// Removes an object, and returns its cached version.
    fn delete(&mut self, object: &dyn Cached, revision: i64) -> Option<Arc<dyn Cached>> {
        if !self.is_new(object, revision) {
            return None;
        }
        self.snapshot.remove(&object.object_key(), &self.publisher.store.indexes).map(|old| old.object)
    }

    fn is_new(&self, object: &dyn Cached, revision: i64) -> bool {
        let is_new = self.shard_revisions.is_new_event(self.shard_of(object), revision);
        if !is_new {
            tracing::debug!(key = %object.object_key(), revision, "ignoring a duplicate event or one of an unwatched shard");
        }
        is_new
    }
}
