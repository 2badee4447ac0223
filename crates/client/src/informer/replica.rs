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
use super::shard_revisions::{ShardEpoch, ShardRevisions};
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

    /// Replaces the cached objects of the listed shards with the list's, and publishes the differences.
    pub(super) fn apply_list(&mut self, Listing { mut shards, revision, objects }: Listing) {
        // A shard may have been lost while the list was in progress.
        shards.retain(|shard| self.shard_revisions.is_held(shard));

        let listed = self.listed_entries(objects, &shards);
        let mut updates = self.remove_unlisted(&listed, &shards, revision);
        for (key, entry) in listed {
            self.insert_listed(key, entry, &mut updates);
        }

        self.shard_revisions.mark_listed(&shards, revision);
        self.publisher.publish(&self.snapshot, updates);

        // The parts of a split shard may have moved between workers during the list, and only others' are compressed.
        self.convert_forms();

        // These come last, so that a caller that waits for a shard or a revision finds the objects in the store.
        self.publish_coverage();
        self.publish_revision();
    }

    /// The objects of a list that belong to these shards, by key.
    fn listed_entries(&self, objects: Vec<Decoded>, shards: &[ShardEpoch]) -> BTreeMap<ObjectKey, AnyEntry> {
        let entries = objects.into_iter().filter_map(|object| match object {
            Decoded::Object(entry) => Some(entry),
            // The object exists, so its last decodable version stays.
            Decoded::Invalid { metadata, .. } => self.snapshot.get(&metadata?.object_key()).cloned(),
        });

        // A server without shard selectors returns everything.
        let entries = entries.filter(|entry| includes(shards, self.shard_of(&*entry.object)));
        entries.map(|entry| (entry.object.object_key(), entry)).collect()
    }

    /// Removes the cached objects of these shards that a list at `revision` no longer has, and returns their deletions.
    fn remove_unlisted(
        &mut self,
        listed: &BTreeMap<ObjectKey, AnyEntry>,
        shards: &[ShardEpoch],
        revision: i64,
    ) -> Vec<Update> {
        // Newly acquired shards have no cached objects, so there is no need to go through the cache.
        let is_relist = self.shard_revisions.shards().any(|(shard, _)| includes(shards, shard));
        if !is_relist {
            return Vec::new();
        }

        let unlisted: Vec<ObjectKey> = self
            .snapshot
            .iter()
            .filter(|(key, entry)| !listed.contains_key(key) && includes(shards, self.shard_of(&*entry.object)))
            .map(|(key, _)| key.clone())
            .collect();

        // The informer has missed the events of these deletions, so their causes are unknown.
        let mut updates = Vec::new();
        for key in unlisted {
            if let Some(old) = self.snapshot.remove(&key, &self.publisher.store.indexes) {
                updates.push(self.listed_update(Change::Deleted(old.object), Cause::default(), revision));
            }
        }
        updates
    }

    /// Caches an object from a list, and adds to `updates` how it differs from the cached one.
    fn insert_listed(&mut self, key: ObjectKey, entry: AnyEntry, updates: &mut Vec<Update>) {
        let Entry { object, cause, revision } = entry.clone();

        // A relist finds most objects unchanged, and subscribers get no event for those.
        if let Some(cached) = self.snapshot.get(&key)
            && cached.revision == revision
            && cached.object.object_uid() == object.object_uid()
        {
            return;
        }

        match self.snapshot.insert(key, entry, &self.publisher.store.indexes) {
            None => updates.push(self.listed_update(Change::Added(object), cause, revision)),
            Some(old) if old.object.object_uid() == object.object_uid() => {
                updates.push(self.listed_update(Change::Updated { old: old.object, new: object }, cause, revision));
            }
            // The object was deleted, and another was created with the same name. Subscribers must see both steps.
            Some(old) => {
                updates.push(self.listed_update(Change::Deleted(old.object), Cause::default(), revision));
                updates.push(self.listed_update(Change::Added(object), cause, revision));
            }
        }
    }

    /// A difference that a list has shown. In a shard that was watched before, it is a write that the watch has missed.
    fn listed_update(&self, change: AnyChange, cause: Cause, revision: i64) -> Update {
        let was_watched = self.shard_revisions.contains(self.shard_of(&**change.object()));
        let origin = if was_watched { Origin::Write } else { Origin::Shard };
        Update { change, cause, revision, origin }
    }

    // --- watches

    /// Applies watch events, and publishes the result as one snapshot.
    pub(super) fn apply(&mut self, events: Vec<WatchEvent>) {
        let mut updates = Vec::new();
        for event in events {
            let revision = event.revision();
            updates.extend(self.apply_event(event));
            self.shard_revisions.advance(revision);
        }

        self.publisher.publish(&self.snapshot, updates);
        self.publish_revision();
    }

    /// Applies one watch event to the cached objects. Returns the update for the subscribers, unless nothing has
    /// changed, as with a duplicate event.
    fn apply_event(&mut self, event: WatchEvent) -> Option<Update> {
        let revision = event.revision();
        let (change, cause) = match event {
            WatchEvent::Written(Decoded::Object(entry)) => (self.write(&entry)?, entry.cause),
            // Subscribers get the object's last state from the event, which may be newer than the cached one.
            WatchEvent::Deleted(Decoded::Object(Entry { object, cause, .. })) => {
                self.delete(&*object, revision)?;
                (Change::Deleted(object), cause)
            }

            // If a version cannot be decoded, the last decodable one stays in the cache. A deletion needs only the
            // metadata, and subscribers then get that cached version.
            WatchEvent::Written(Decoded::Invalid { .. }) => return None,
            WatchEvent::Deleted(Decoded::Invalid { metadata, cause, .. }) => {
                let cached = self.delete(&*metadata?, revision)?;
                (Change::Deleted(cached), cause)
            }

            // These change no object. The caller advances the revision.
            WatchEvent::Bookmark(_) | WatchEvent::Progress(_) => return None,
        };
        Some(Update { change, cause, revision, origin: Origin::Write })
    }

    /// Caches a new version of an object, and returns the change, unless the event is not new.
    fn write(&mut self, entry: &AnyEntry) -> Option<AnyChange> {
        if !self.is_new(&*entry.object, entry.revision) {
            return None;
        }

        let new = entry.object.clone();
        let old = self.snapshot.insert(new.object_key(), entry.clone(), &self.publisher.store.indexes);

        // The cache may hold the object compressed. The event has the decoded object, which all subscribers share.
        if let Some(compression) = &self.compression
            && let Some(compressed) = compression.compressor.compress(&*new)
        {
            self.snapshot.set_form(&new.object_key(), compressed);
        }

        match old {
            None => Some(Change::Added(new)),
            Some(old) => Some(Change::Updated { old: old.object, new }),
        }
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

/// Whether the shard with this number is among `shards`.
fn includes(shards: &[ShardEpoch], shard: u32) -> bool {
    shards.iter().any(|(number, _)| *number == shard)
}
