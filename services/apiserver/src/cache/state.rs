//! The cache's contents, and how the feed changes them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use tokio::sync::watch;
use trireme_kinds::Registry;
use trireme_proto::mvccpb::event::EventType;
use trireme_proto::mvccpb::{self, KeyValue};
use trireme_telemetry::attributes::REVISION;
use trireme_telemetry::{Cause, Hop, Kind, Step};

use super::definitions::{self, Definitions};
use super::pending_writes::{PendingWriteQueue, PendingWrites};
use super::resource::Resource;
use super::slice_index::SliceIndex;
use super::watchers::Delivery;
use super::{Head, Selection, Slot, Slots, Subscription, TooOld, Unreadable, WatchStart};
use crate::error::Error;
use crate::storage::codec::{self, Codec};
use crate::storage::follow::{Feed, key_of};
use crate::storage::{Encryption, causes, keys};
use crate::types::Stored;

/// The settings and the published data, which outlive a restart of the writer.
#[derive(Clone)]
pub(super) struct Shared {
    root: Arc<str>,
    pub(super) encryption: Encryption,
    /// The built-in kinds that clients can see.
    builtin_kinds: Arc<Registry>,
    builtin_slots: Slots,
    pub(super) slots: Arc<ArcSwap<Slots>>,
    pub(super) kinds: Arc<ArcSwap<Registry>>,
    pub(super) head: watch::Sender<Head>,
    pub(super) slices: Arc<SliceIndex>,
    announcements: PendingWriteQueue,
}

/// Everything that the writer owns. It is rebuilt from the store after a panic.
pub(super) struct State {
    root: Arc<str>,
    encryption: Encryption,
    resources: foldhash::HashMap<String, Resource>,
    definitions: Definitions,
    /// The progress so far. It is published only while it is synced.
    head: Head,
    published_head: watch::Sender<Head>,
    /// The revision at which the replay after a list is complete.
    target: i64,
    pending_writes: PendingWrites,
    /// Values whose encryption key the KMS plugin has not provided yet, by store key.
    undecrypted: BTreeMap<Box<str>, KeyValue>,
}

/// The kinds that a cache holds besides custom resources.
pub(crate) struct BuiltinKinds<'a> {
    pub(crate) all: &'a Registry,
    /// Kinds among them that are hidden from clients. The server still uses them.
    pub(crate) disabled: Vec<Arc<trireme_kinds::Kind>>,
    /// Further kinds that are stored but never served.
    pub(crate) internal: Vec<Arc<trireme_kinds::Kind>>,
}

/// What the events of one revision have done so far.
#[derive(Default)]
struct Effects {
    /// The number of events that were sent to watchers.
    delivered: usize,
    /// Whether a CustomResourceDefinition was written or deleted.
    crds_changed: bool,
}

// === impl Effects ===

impl Effects {
    /// Counts the watchers that have received an event, and reports those that were too slow for it.
    fn record(&mut self, delivery: Delivery) {
        self.delivered += delivery.delivered;
        if delivery.disconnected > 0 {
            metrics::counter!("apiserver_terminated_watchers_total").increment(delivery.disconnected as u64);
            tracing::warn!(watchers = delivery.disconnected, "terminated slow watchers");
        }
    }
}

// === impl Shared ===

impl Shared {
    pub(super) fn new(
        kinds: BuiltinKinds<'_>,
        root: Arc<str>,
        encryption: Encryption,
        announcements: PendingWriteQueue,
    ) -> Self {
        let slots: Slots = codecs(kinds.all)
            .chain(kinds.internal.into_iter().map(Codec::new))
            .map(|codec| (codec.kind.storage.clone(), Arc::new(Slot::new(codec))))
            .collect();
        let mut served = kinds.all.clone();
        for kind in &kinds.disabled {
            served.remove(&kind.group, &kind.version, &kind.plural);
        }
        let served = Arc::new(served);
        Self {
            root,
            encryption,
            slots: Arc::new(ArcSwap::from_pointee(slots.clone())),
            kinds: Arc::new(ArcSwap::new(served.clone())),
            builtin_kinds: served,
            builtin_slots: slots,
            head: watch::Sender::default(),
            slices: Arc::default(),
            announcements,
        }
    }
}

// === impl State ===

impl State {
    /// Creates an empty state, and marks what an earlier writer published as out of date.
    pub(super) fn new(shared: Shared) -> Self {
        let resource = |slot: &Arc<Slot>| {
            let mut resource = Resource::new(slot.clone());
            if slot.codec.kind.group == "discovery.k8s.io" && slot.codec.kind.plural == "endpointslices" {
                resource.set_slice_index(shared.slices.clone());
            }
            resource
        };
        let resources = shared.builtin_slots.iter().map(|(name, slot)| (name.clone(), resource(slot))).collect();
        let mut state = Self {
            root: shared.root,
            encryption: shared.encryption,
            resources,
            definitions: Definitions::new(shared.builtin_kinds, shared.builtin_slots, shared.slots, shared.kinds),
            head: Head::default(),
            published_head: shared.head,
            target: i64::MAX,
            pending_writes: PendingWrites::new(shared.announcements),
            undecrypted: BTreeMap::new(),
        };
        state.publish();
        state
    }

    /// Applies a batch of messages from the store's feed, and then publishes the result to readers once.
    pub(super) fn apply(&mut self, batch: Vec<Feed>) {
        // A write is announced before it is sent, so any announcement for this batch is in the queue by now.
        self.pending_writes.drain_queue();

        for message in batch {
            match message {
                // A full list from a slightly earlier revision. The cache is not synced until it has reached `target`.
                Feed::Reset { items, revision, target } => {
                    self.head = Head { revision, synced: false };
                    self.target = target;
                    self.reset(items, revision);
                    self.sync_crds(revision);
                }
                // A duplicate, whose events the watchers have received already.
                Feed::Revision { revision, .. } if revision <= self.head.revision => {}
                Feed::Revision { revision, events } => {
                    self.apply_revision(revision, events);
                    self.head.revision = revision;
                }
                // Nothing has changed up to this revision, but readers may be waiting for it.
                Feed::Progress(revision) => self.head.revision = self.head.revision.max(revision),
            }
        }

        // The replay after a list has caught up. The objects are published first, so that no kind is served without them.
        if !self.head.synced && self.head.revision >= self.target {
            self.head.synced = true;
            self.resources.values_mut().for_each(Resource::publish);
            self.definitions.publish();
        }

        self.publish();
    }

    /// Publishes the snapshots and then the head. A replay starts in the past, so until it is complete readers keep
    /// the snapshots that they had.
    fn publish(&mut self) {
        if self.head.synced {
            self.resources.values_mut().for_each(Resource::publish);
            self.published_head.send_replace(self.head);
        } else {
            self.published_head.send_if_modified(|head| std::mem::take(&mut head.synced));
        }
    }

    pub(super) fn is_synced(&self) -> bool {
        self.head.synced
    }

    /// Starts a watch. Returns `None` if there is no such resource.
    pub(super) fn subscribe(
        &mut self,
        name: &str,
        selection: Arc<Selection>,
        start: WatchStart,
    ) -> Option<Result<Subscription, TooOld>> {
        let resource = self.resources.get_mut(name)?;
        Some(resource.subscribe(selection, start, self.head.revision))
    }

    /// Ends all watches without an error.
    pub(super) fn close_watchers(&mut self) {
        self.resources.values_mut().for_each(Resource::close_watchers);
    }

    /// Removes closed watchers, old events, and pending writes that never committed.
    pub(super) fn sweep(&mut self) {
        self.resources.values_mut().for_each(Resource::sweep);
        self.pending_writes.clear();
    }

    /// Takes a step in compressing each large resource. Returns whether there are more.
    pub(super) fn compress(&mut self) -> bool {
        let unfinished = self.resources.values_mut().map(Resource::compress).filter(|has_more| *has_more).count();
        if self.head.synced {
            self.resources.values_mut().for_each(Resource::publish);
        }
        unfinished > 0
    }

    /// Whether any value is waiting for its KMS plugin.
    pub(super) fn has_undecrypted(&self) -> bool {
        !self.undecrypted.is_empty()
    }

    /// The values that are waiting for their KMS plugin.
    pub(super) fn undecrypted_values(&self) -> Vec<Bytes> {
        self.undecrypted.values().map(|kv| kv.value.clone()).collect()
    }

    /// Retries the values that could not be decrypted. Successes reach every consumer: watchers relist, derived data is
    /// rebuilt because the snapshot ID changes, and tasks waiting for changes are notified although nothing was
    /// written.
    pub(super) fn retry_decryption(&mut self) {
        let head = self.head.revision;
        for (key, kv) in std::mem::take(&mut self.undecrypted) {
            if self.encryption.is_key_missing(&kv.value) {
                self.undecrypted.insert(key, kv);
                continue;
            }
            // A value of an undefined kind is decoded once its CRD arrives.
            let Some((resource, Ok(stored))) = self.decode(&kv) else { continue };
            if let Some(resource) = self.resources.get_mut(resource) {
                resource.insert_recovered(stored, head);
            }
        }
        // The decrypted values may include CRDs.
        self.sync_crds(head);
        self.publish();
    }

    /// Holds a value that can be decrypted once its KMS plugin responds.
    fn hold_undecrypted(&mut self, kv: &KeyValue) {
        if let Some(key) = key_of(kv)
            && self.encryption.is_key_missing(&kv.value)
        {
            self.undecrypted.insert(key.into(), kv.clone());
        }
    }

    fn reset(&mut self, items: Vec<KeyValue>, revision: i64) {
        let mut orphans = Vec::new();
        let mut by_resource: HashMap<&str, Vec<_>> = HashMap::new();
        let mut unreadable: HashMap<String, Unreadable> = HashMap::new();
        self.definitions.orphans.clear();
        self.undecrypted.clear();
        for kv in &items {
            match self.decode(kv) {
                Some((resource, Ok(stored))) => by_resource.entry(resource).or_default().push(Arc::new(stored)),
                Some((resource, Err(reason))) => {
                    let key = key_of(kv).unwrap_or_default().into();
                    unreadable.entry(resource.to_owned()).or_default().insert(key, reason);
                }
                None => orphans.push(kv.clone()),
            }
        }
        let mut by_resource: HashMap<String, Vec<_>> =
            by_resource.into_iter().map(|(k, v)| (k.to_owned(), v)).collect();
        for (name, resource) in &mut self.resources {
            let unreadable = unreadable.remove(name).unwrap_or_default();
            resource.reset(by_resource.remove(name).unwrap_or_default(), unreadable, revision);
        }
        items.iter().for_each(|kv| self.hold_undecrypted(kv));
        orphans.into_iter().for_each(|kv| self.hold_orphan(kv));
        tracing::info!(revision, keys = items.len(), "loaded the watch cache from the store");
    }

    /// Applies the events of one revision to the cached objects, and sends them to the watchers.
    fn apply_revision(&mut self, revision: i64, events: Vec<mvccpb::Event>) {
        let mut effects = Effects::default();
        let mut span = None;

        for event in events {
            let Some(kv) = &event.kv else { continue };
            let cause = read_cause(kv);

            // The revision has one span, which continues the trace of the first event whose write was traced.
            if span.is_none() {
                span = dispatch_span(cause.as_deref(), revision);
            }

            // This event supersedes an earlier value of its key that still waits to be decrypted.
            if !self.undecrypted.is_empty() {
                self.undecrypted.remove(key_of(kv).unwrap_or_default());
            }

            match event.r#type() {
                EventType::Put => self.apply_put(kv, revision, cause, &mut effects),
                EventType::Delete => self.apply_delete(kv, revision, cause, &mut effects),
            }
        }

        if let Some(mut span) = span {
            span.attribute("watch.delivered", i64::try_from(effects.delivered).unwrap_or(i64::MAX));
        }

        // A change of a CustomResourceDefinition adds, replaces or removes a served resource.
        if effects.crds_changed {
            self.sync_crds(revision);
        }
    }

    /// Caches a new version of an object, and sends it to the watchers of its resource.
    fn apply_put(&mut self, kv: &KeyValue, revision: i64, cause: Option<Arc<Cause>>, effects: &mut Effects) {
        let Some((name, decoded)) = self.reuse_or_decode(kv, cause) else {
            // The key belongs to no cached resource. If it is a custom resource, it is decoded once its CRD arrives.
            self.hold_orphan(kv.clone());
            return;
        };
        effects.crds_changed |= name == definitions::RESOURCE;

        let Some(resource) = self.resources.get_mut(name) else { return };
        match decoded {
            Ok(stored) => effects.record(resource.put(stored)),
            // The previous version must no longer be served. If only a KMS plugin's key is missing, the value is retried.
            Err(reason) => {
                resource.mark_unreadable(key_of(kv).unwrap_or_default(), reason, revision);
                self.hold_undecrypted(kv);
            }
        }
    }

    /// Removes an object from the cache, and sends its last version to the watchers of its resource.
    fn apply_delete(&mut self, kv: &KeyValue, revision: i64, cause: Option<Arc<Cause>>, effects: &mut Effects) {
        let Some(key) = key_of(kv) else { return };
        let Some(name) = self.resource_of(key) else {
            // The value may have been waiting for its CRD.
            self.definitions.orphans.remove(key);
            return;
        };
        effects.crds_changed |= name == definitions::RESOURCE;

        if let Some(resource) = self.resources.get_mut(name) {
            effects.record(resource.delete(key, revision, cause));
        }
    }

    /// Like [`Self::decode`], but reuses the object if this server has written it.
    fn reuse_or_decode<'a>(
        &mut self,
        kv: &'a KeyValue,
        cause: Option<Arc<Cause>>,
    ) -> Option<(&'a str, Result<Stored, String>)> {
        match self.pending_writes.take(kv, cause) {
            Some(stored) => Some((self.resource_of(key_of(kv)?)?, Ok(stored))),
            None => self.decode(kv),
        }
    }

    /// Holds a value of a kind that has no CRD yet.
    fn hold_orphan(&mut self, kv: KeyValue) {
        if let Some(key) = key_of(&kv).filter(|key| keys::resource_candidates(&self.root, key).next().is_some()) {
            self.definitions.orphans.insert(key.into(), kv);
        }
    }

    /// Updates the served resources to match the current CRDs.
    fn sync_crds(&mut self, revision: i64) {
        let Some(definitions) = self.resources.get(definitions::RESOURCE) else { return };
        let Some(changes) = self.definitions.update(definitions.objects()) else { return };
        for (name, slot) in changes {
            // Its watches end without an error after their queued events, as upstream's do.
            let mut previous = self.resources.remove(&name);
            previous.iter_mut().for_each(Resource::close_watchers);
            let Some(slot) = slot else {
                // Objects outlive a CRD whose finalizer was removed, and the next CRD of that name inherits them.
                self.resources
                    .extend(previous.filter(|previous| !previous.is_empty()).map(|previous| (name, previous)));
                continue;
            };
            let objects: Vec<Arc<Stored>> = previous.iter().flat_map(Resource::objects).cloned().collect();
            let old_unreadable = previous.as_ref().map(|previous| previous.unreadable().clone()).unwrap_or_default();
            let (mut items, mut unreadable) = (Vec::new(), old_unreadable);
            let mut add = |key: &str, decoded: Result<Stored, String>| match decoded {
                Ok(stored) => items.push(Arc::new(stored)),
                Err(reason) => _ = unreadable.insert(key.into(), reason),
            };
            for object in objects {
                // Decode it as if it were read from the store now.
                let value = object.raw.as_deref().cloned().unwrap_or_else(|| codec::value(&object.value()));
                let decoded = slot.codec.read(&object.key, &value, object.revision, object.cause.clone());
                add(&object.key, decoded.map_err(|error| error.to_string()));
            }
            self.resources.insert(name.clone(), Resource::new(slot));
            for kv in self.definitions.take_orphans(&format!("{}/{name}/", self.root)) {
                if let Some((_, decoded)) = self.decode(&kv) {
                    add(key_of(&kv).unwrap_or_default(), decoded);
                }
                self.hold_undecrypted(&kv);
            }
            items.sort_by(|a, b| a.key.cmp(&b.key));
            if let Some(resource) = self.resources.get_mut(&name) {
                resource.reset(items, unreadable, revision);
                resource.publish();
            }
        }
        if self.head.synced {
            self.definitions.publish();
        }
    }

    /// The name of the cached resource that a key belongs to.
    fn resource_of<'a>(&self, key: &'a str) -> Option<&'a str> {
        keys::resource_candidates(&self.root, key).map(|(name, _)| name).find(|name| self.resources.contains_key(*name))
    }

    /// Returns a stored value's resource, and the decoded value or the decoding error.
    fn decode<'a>(&self, kv: &'a KeyValue) -> Option<(&'a str, Result<Stored, String>)> {
        let key = key_of(kv)?;
        let (name, resource) =
            keys::resource_candidates(&self.root, key).find_map(|(name, _)| Some((name, self.resources.get(name)?)))?;
        let codec = &resource.slot.codec;
        let decoded = self
            .encryption
            .decrypt(&codec.kind.group_resource(), key, &kv.value)
            .and_then(|decrypted| codec.read(key, &decrypted.value, kv.mod_revision, read_cause(kv)));
        if let Err(error) = &decoded {
            tracing::error!(%error, "skipping a stored value that cannot be decoded");
        }
        Some((
            name,
            decoded.map_err(|error| match error {
                Error::StoredValue { source, .. } => source.to_string(),
                other => other.to_string(),
            }),
        ))
    }
}

impl Drop for State {
    /// A panic may have interrupted a revision. A watcher that resumed after it would miss the rest, so all relist.
    fn drop(&mut self) {
        self.resources.values_mut().for_each(Resource::expire_watchers);
    }
}

/// Returns one codec per storage prefix, for the kind's storage version.
fn codecs(kinds: &Registry) -> impl Iterator<Item = Codec> {
    let mut by_storage: HashMap<String, Arc<trireme_kinds::Kind>> = HashMap::new();
    for kind in kinds.iter().filter(|kind| !kind.storage.is_empty()) {
        let has_storage_version =
            by_storage.get(&kind.storage).is_some_and(|existing| existing.api_version() == existing.storage_version);
        if !has_storage_version {
            by_storage.insert(kind.storage.clone(), kind.clone());
        }
    }
    by_storage.into_values().map(Codec::new)
}

fn read_cause(kv: &KeyValue) -> Option<Arc<Cause>> {
    let cause = causes::from_store(kv.cause.as_ref()?)?.after_hop(Hop::Bus);
    (!cause.is_empty()).then(|| Arc::new(cause))
}

/// Returns the span for dispatching a revision, a child of the write's span, or `None` if the trace is not recorded.
fn dispatch_span(cause: Option<&Cause>, revision: i64) -> Option<Step> {
    let parent = cause?.cause.filter(|cause| cause.sampled())?;
    let mut span = Step::below(Some(parent), "watch.dispatch", Kind::Consumer);
    span.attribute(trireme_telemetry::attributes::MESSAGING_OPERATION, "receive");
    span.attribute(REVISION, revision);
    Some(span)
}
