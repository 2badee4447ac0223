//! The cache's only writer.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, interval_at};
use trireme_kinds::Registry;
use trireme_proto::mvccpb::event::EventType;
use trireme_proto::mvccpb::{self, KeyValue};
use trireme_telemetry::attributes::REVISION;
use trireme_telemetry::{Cause, Hop, Kind, Parent, SpanExt as _};

use super::definitions::{self, Definitions};
use super::pending_writes::PendingWrites;
use super::resource::Resource;
use super::slices::Slices;
use super::{Cache, Head, Slot, Subscribe, Unreadable};
use crate::contract::Stored;
use crate::error::Error;
use crate::storage::codec::{self, Codec};
use crate::storage::follow::{Feed, key_of};
use crate::storage::{Encryption, causes, keys};

/// The maximum number of feed messages applied before publishing.
const BATCH: usize = 256;
const COMMANDS: usize = 256;
/// How often closed watchers of idle resources, and pending writes that never committed, are removed.
const SWEEP: Duration = Duration::from_secs(30);

/// Owns the resources. Run it with [`Actor::run`].
pub(crate) struct Actor {
    root: String,
    sealing: Encryption,
    resources: HashMap<String, Resource>,
    definitions: Definitions,
    head: watch::Sender<Head>,
    target: i64,
    commands: mpsc::Receiver<Subscribe>,
    feed: mpsc::Receiver<Feed>,
    pending_writes: PendingWrites,
    /// Values whose encryption key the KMS plugin has not provided yet, by store key.
    locked: BTreeMap<Box<str>, KeyValue>,
    /// The number of snapshots published.
    editions: u64,
    answers: watch::Receiver<()>,
}

// === impl Actor ===

impl Actor {
    /// Creates the cache and its actor for all stored kinds, including those that are stored but not served.
    pub(crate) fn new(
        kinds: &Registry,
        unserved: impl IntoIterator<Item = Arc<trireme_kinds::Kind>>,
        root: &str,
        sealing: Encryption,
        feed: mpsc::Receiver<Feed>,
    ) -> (Cache, Self) {
        let slots: HashMap<String, Arc<Slot>> = codecs(kinds)
            .chain(unserved.into_iter().map(Codec::new))
            .map(|codec| {
                let resource = codec.kind.storage.clone();
                (resource, Arc::new(Slot { codec, snapshot: ArcSwap::default() }))
            })
            .collect();
        let mut resources: HashMap<String, Resource> =
            slots.iter().map(|(name, slot)| (name.clone(), Resource::new(slot.clone()))).collect();
        let slices = Arc::new(Slices::default());
        if let Some(kind) = kinds.by_resource("discovery.k8s.io", "v1", "endpointslices")
            && let Some(resource) = resources.get_mut(&kind.storage)
        {
            resource.index(slices.clone());
        }
        let definitions = Definitions::new(kinds, slots);
        let (head, heads) = watch::channel(Head::default());
        let (sender, commands) = mpsc::channel(COMMANDS);
        let (written, pending_writes) = PendingWrites::new();
        let (slots, kinds) = (definitions.slots(), definitions.kinds());
        let cache = Cache { slots, kinds, head: heads, commands: sender, slices, written };
        let actor = Self {
            root: root.to_owned(),
            answers: sealing.answers(),
            sealing,
            resources,
            definitions,
            head,
            target: i64::MAX,
            commands,
            feed,
            pending_writes,
            locked: BTreeMap::new(),
            editions: 0,
        };
        (cache, actor)
    }

    /// Hides some built-in kinds from clients. The server still uses them internally. Call this before the kinds are
    /// first read.
    pub(crate) fn hide(&mut self, kinds: &[Arc<trireme_kinds::Kind>]) {
        if !kinds.is_empty() {
            self.definitions.hide(kinds);
        }
    }

    /// Runs until the feed ends.
    pub(crate) async fn run(mut self) {
        let mut batch = Vec::with_capacity(BATCH);
        let mut sweep = interval_at(Instant::now() + SWEEP, SWEEP);
        loop {
            tokio::select! {
                taken = self.feed.recv_many(&mut batch, BATCH) => {
                    if taken == 0 {
                        return;
                    }
                    self.pending_writes.listen();
                    self.sealing.learn(batch.iter().flat_map(Feed::values)).await;
                    self.apply(batch.drain(..));
                }
                Ok(()) = self.answers.changed(), if !self.locked.is_empty() => self.unlock().await,
                Some(command) = self.commands.recv() => self.subscribe(command),
                _ = sweep.tick() => {
                    self.resources.values_mut().for_each(Resource::sweep);
                    self.pending_writes.forget();
                }
            }
        }
    }

    fn apply(&mut self, batch: impl Iterator<Item = Feed>) {
        let mut head = *self.head.borrow();
        for step in batch {
            match step {
                Feed::Reset { items, revision, target } => {
                    self.reset(items, revision);
                    self.define(revision);
                    self.target = target;
                    head = Head { revision, synced: false };
                }
                Feed::Revision { revision, events } => {
                    // Ignore duplicate messages.
                    if revision > head.revision {
                        self.revision(revision, events);
                        head.revision = revision;
                    }
                }
                Feed::Progress(revision) => head.revision = head.revision.max(revision),
            }
        }
        head.synced |= head.revision >= self.target;
        self.publish();
        self.head.send_replace(head);
    }

    fn publish(&mut self) {
        self.resources.values_mut().for_each(|resource| resource.publish(&mut self.editions));
    }

    /// Retries the values that could not be decrypted. Successes reach every consumer: watchers relist, derived data is
    /// rebuilt because the edition changes, and tasks waiting for changes are woken although nothing was written.
    async fn unlock(&mut self) {
        let locked = std::mem::take(&mut self.locked);
        self.sealing.learn(locked.values().map(|kv| &kv.value)).await;
        let head = self.head.borrow().revision;
        for (key, kv) in locked {
            if self.sealing.is_locked(&kv.value) {
                self.locked.insert(key, kv);
                continue;
            }
            // A value of an undefined kind is decoded once its CRD arrives.
            let Some((resource, Ok(stored))) = self.read(&kv) else { continue };
            if let Some(resource) = self.resources.get_mut(resource) {
                resource.find(stored, head);
            }
        }
        // The decrypted values may include CRDs.
        self.define(head);
        self.publish();
        self.head.send_modify(|_| {});
    }

    /// Holds a value that can be decrypted once its KMS plugin responds.
    fn keep_locked(&mut self, kv: &KeyValue) {
        if let Some(key) = key_of(kv).filter(|_| self.sealing.is_locked(&kv.value)) {
            self.locked.insert(key.into(), kv.clone());
        }
    }

    fn reset(&mut self, items: Vec<KeyValue>, revision: i64) {
        let mut strays = Vec::new();
        let mut sorted: HashMap<&str, Vec<_>> = HashMap::new();
        let mut unreadable: HashMap<String, Unreadable> = HashMap::new();
        self.definitions.strays.clear();
        self.locked.clear();
        for kv in &items {
            match self.read(kv) {
                Some((resource, Ok(stored))) => sorted.entry(resource).or_default().push(Arc::new(stored)),
                Some((resource, Err(why))) => {
                    let key = key_of(kv).unwrap_or_default().into();
                    unreadable.entry(resource.to_owned()).or_default().insert(key, why);
                }
                None => strays.push(kv.clone()),
            }
        }
        let mut sorted: HashMap<String, Vec<_>> = sorted.into_iter().map(|(k, v)| (k.to_owned(), v)).collect();
        for (name, resource) in &mut self.resources {
            let unreadable = unreadable.remove(name).unwrap_or_default();
            resource.reset(sorted.remove(name).unwrap_or_default(), unreadable, revision);
        }
        items.iter().for_each(|kv| self.keep_locked(kv));
        strays.into_iter().for_each(|kv| self.stray(kv));
        tracing::info!(revision, keys = items.len(), "the watch cache has synced");
    }

    fn revision(&mut self, revision: i64, events: Vec<mvccpb::Event>) {
        let (mut told, mut defines) = (0, false);
        let mut span = None;
        for event in events {
            let Some(kv) = &event.kv else { continue };
            let cause = read_cause(kv);
            if !self.locked.is_empty() {
                self.locked.remove(key_of(kv).unwrap_or_default());
            }
            if span.is_none() {
                span = dispatch_span(cause.as_deref(), revision);
            }
            let _entered = span.as_ref().map(tracing::Span::enter);
            let reach = if event.r#type() == EventType::Delete {
                let Some(key) = key_of(kv) else { continue };
                let Some(resource) = self.resource_of(kv) else {
                    self.definitions.strays.remove(key);
                    continue;
                };
                defines |= resource == definitions::RESOURCE;
                let Some(resource) = self.resources.get_mut(&resource) else { continue };
                resource.delete(key, revision, cause)
            } else {
                let own = self.pending_writes.take(kv, cause);
                let own = own.and_then(|stored| Some((self.resource_of(kv)?, Ok(stored))));
                let read = own.or_else(|| self.read(kv).map(|(resource, read)| (resource.to_owned(), read)));
                let Some((resource, read)) = read else {
                    self.stray(kv.clone());
                    continue;
                };
                defines |= resource == definitions::RESOURCE;
                let Some(resource) = self.resources.get_mut(&resource) else { continue };
                match read {
                    Ok(stored) => resource.put(stored),
                    Err(why) => {
                        resource.lose(key_of(kv).unwrap_or_default(), why, revision);
                        self.keep_locked(kv);
                        continue;
                    }
                }
            };
            told += reach.told;
            if reach.cut > 0 {
                metrics::counter!("apiserver_terminated_watchers_total").increment(reach.cut as u64);
                tracing::warn!(watchers = reach.cut, "terminated slow watchers");
            }
        }
        if let Some(span) = span {
            span.attribute("watch.told", i64::try_from(told).unwrap_or(i64::MAX));
        }
        if defines {
            self.define(revision);
        }
    }

    /// Holds a value of a kind that has no CRD yet.
    fn stray(&mut self, kv: KeyValue) {
        if let Some(key) = key_of(&kv).filter(|key| keys::resources(&self.root, key).next().is_some()) {
            self.definitions.strays.insert(key.into(), kv);
        }
    }

    /// Updates the served resources to match the current CRDs.
    fn define(&mut self, revision: i64) {
        let Some(definitions) = self.resources.get(definitions::RESOURCE) else { return };
        let Some(changes) = self.definitions.update(definitions.objects()) else { return };
        for (name, slot) in changes {
            // Its watches end without an error after their queued events, as upstream's do.
            let before = self.resources.remove(&name).map(Resource::unwatched);
            let Some(slot) = slot else {
                // Objects outlive a CRD whose finalizer was removed, and the next CRD of that name inherits them.
                self.resources.extend(before.filter(|before| !before.is_empty()).map(|before| (name, before)));
                continue;
            };
            let known: Vec<Arc<Stored>> = before.iter().flat_map(Resource::objects).cloned().collect();
            let lost = before.as_ref().map(|before| before.unreadable().clone()).unwrap_or_default();
            let (mut items, mut unreadable) = (Vec::new(), lost);
            let mut take = |key: &str, read: Result<Stored, String>| match read {
                Ok(stored) => items.push(Arc::new(stored)),
                Err(why) => _ = unreadable.insert(key.into(), why),
            };
            for object in known {
                // Decode it as if it were read from the store now.
                let value = object.raw.clone().unwrap_or_else(|| codec::value(&object.value()));
                let read = slot.codec.read(&object.key, &value, object.revision, object.cause.clone());
                take(&object.key, read.map_err(|error| error.to_string()));
            }
            self.resources.insert(name.clone(), Resource::new(slot));
            for kv in self.definitions.take(&format!("{}/{name}/", self.root)) {
                if let Some((_, read)) = self.read(&kv) {
                    take(key_of(&kv).unwrap_or_default(), read);
                }
                self.keep_locked(&kv);
            }
            items.sort_by(|a, b| a.key.cmp(&b.key));
            if let Some(resource) = self.resources.get_mut(&name) {
                resource.reset(items, unreadable, revision);
                resource.publish(&mut self.editions);
            }
        }
        self.definitions.publish();
    }

    fn resource_of(&self, kv: &KeyValue) -> Option<String> {
        let key = key_of(kv)?;
        keys::resources(&self.root, key)
            .map(|(name, _)| name)
            .find(|name| self.resources.contains_key(*name))
            .map(str::to_owned)
    }

    /// Returns a stored value's resource, and the decoded value or the decoding error.
    fn read<'a>(&self, kv: &'a KeyValue) -> Option<(&'a str, Result<Stored, String>)> {
        let key = key_of(kv)?;
        let (name, resource) =
            keys::resources(&self.root, key).find_map(|(name, _)| Some((name, self.resources.get(name)?)))?;
        let codec = &resource.slot.codec;
        let read = self
            .sealing
            .open(&codec.kind.group_resource(), key, &kv.value)
            .and_then(|opened| codec.read(key, &opened.value, kv.mod_revision, read_cause(kv)));
        if let Err(error) = &read {
            tracing::error!(%error, "skipping a stored value that cannot be decoded");
        }
        Some((
            name,
            read.map_err(|error| match error {
                Error::Value { source, .. } => source.to_string(),
                other => other.to_string(),
            }),
        ))
    }

    fn subscribe(&mut self, command: Subscribe) {
        let head = self.head.borrow().revision;
        let Some(resource) = self.resources.get_mut(&command.resource) else { return };
        let _ = command.reply.send(resource.subscribe(command.selection, command.begin, head));
        metrics::gauge!("apiserver_longrunning_requests", "resource" => command.resource)
            .set(resource.watchers() as f64);
    }
}

/// Returns one codec per storage prefix, for the kind's storage version.
fn codecs(kinds: &Registry) -> impl Iterator<Item = Codec> {
    let mut chosen: HashMap<String, Arc<trireme_kinds::Kind>> = HashMap::new();
    for kind in kinds.iter().filter(|kind| !kind.storage.is_empty()) {
        let known = chosen.get(&kind.storage).is_some_and(|known| known.api_version() == known.storage_version);
        if !known {
            chosen.insert(kind.storage.clone(), kind.clone());
        }
    }
    chosen.into_values().map(Codec::new)
}

fn read_cause(kv: &KeyValue) -> Option<Arc<Cause>> {
    let cause = causes::from_store(kv.cause.as_ref()?)?.over(Hop::Bus);
    (!cause.is_empty()).then(|| Arc::new(cause))
}

/// Returns the span for dispatching a revision, a child of the write's span, or `None` if the trace is not recorded.
fn dispatch_span(cause: Option<&Cause>, revision: i64) -> Option<tracing::Span> {
    let parent = cause?.cause.filter(|cause| cause.sampled())?;
    let span = trireme_telemetry::span("watch.dispatch").kind(Kind::Consumer).parent(Parent::Remote(parent));
    Some(span.attribute(REVISION, revision).start())
}
