//! Compresses the cached objects of a split shard that other workers reconcile.
//!
//! Any reconciler may read any object of its namespace: a Service selects Pods of every owner. So nothing is dropped. A
//! compressed object stays in the store and in all indexes, and each read decodes it, so that readers see no difference.
//! Which objects are compressed affects only memory and CPU time.

use std::any::Any;
use std::sync::Arc;

use arc_swap::ArcSwap;
use lz4_flex::block;
use parking_lot::Mutex;
use trireme_machinery::shard::{self, Identity};

use super::erased::{Cached, downcast_ref};
use super::reflector::Decoder;
use crate::decode::decode;
use crate::key::ObjectKey;
use crate::leases::ForeignParts;
use crate::object::Object;

/// An object that compresses less than this replaces the dictionary.
const TARGET_RATIO: usize = 8;
/// How many objects use a dictionary before it may be replaced. It stays in memory as long as any of them.
const MIN_DICTIONARY_USES: usize = 32;

type OwnerFn = Box<dyn Fn(&dyn Cached) -> &str + Send + Sync>;
type DecodeFn = fn(&[u8]) -> Option<Arc<dyn Cached>>;

/// Chooses the form in which an informer stores each object.
pub(super) struct Compressor {
    /// The name of the key whose reconciler reads an object most.
    owner: OwnerFn,
    encode: fn(&dyn Cached) -> Option<Vec<u8>>,
    foreign: ArcSwap<ForeignParts>,
    /// The current dictionary, and how many more objects must use it.
    dictionary: Mutex<(Arc<Dictionary>, usize)>,
}

/// The JSON of an earlier object. Objects of one kind have most of their text in common.
struct Dictionary {
    json: Box<[u8]>,
    decode: DecodeFn,
}

/// A compressed object, which stands in for the decoded one in a snapshot.
pub(crate) struct Compressed {
    /// `namespace/name/uid`
    identity: Box<str>,
    revision: i64,
    is_terminating: bool,
    /// The part of its owner's key.
    pub(crate) part: u32,
    block: Box<[u8]>,
    dictionary: Arc<Dictionary>,
}

/// The object in the form that readers get.
pub(super) fn decompress(object: Arc<dyn Cached>) -> Arc<dyn Cached> {
    let Some(compressed) = Compressed::cast(&*object) else { return object };
    let decoded = compressed.json().and_then(|json| (compressed.dictionary.decode)(&json));
    decoded.unwrap_or_else(|| unreachable!("an object is compressed only if its JSON can be decoded"))
}

// === impl Compressor ===

impl Compressor {
    pub(super) fn new<K: Object>(owner: fn(&K) -> &str) -> Self {
        let decode: DecodeFn = |json| Some(Arc::new(decode::<K>("cached object", json).ok()?));
        Self {
            owner: Box::new(move |object| owner(downcast_ref(object))),
            encode: |object| trireme_codecs::encode(downcast_ref::<K>(object)).ok(),
            foreign: ArcSwap::default(),
            dictionary: Mutex::new((Arc::new(Dictionary { json: Box::default(), decode }), 0)),
        }
    }

    /// Sets the parts whose objects are compressed. Returns whether they have changed.
    pub(super) fn set_foreign_parts(&self, parts: ForeignParts) -> bool {
        let parts = Arc::new(parts);
        self.foreign.swap(parts.clone()) != parts
    }

    /// The compressed form of a decoded object, if another worker reconciles its owner.
    pub(super) fn compress(&self, object: &dyn Cached) -> Option<Arc<dyn Cached>> {
        let foreign = self.foreign.load();
        if foreign.is_empty() {
            return None;
        }
        let Identity { namespace, name, uid } = object.id();
        let part = shard::part(namespace, (self.owner)(object)).filter(|part| foreign.contains(namespace, *part))?;
        let json = (self.encode)(object)?;
        let dictionary = self.dictionary.lock().0.clone();
        // Not every value can be read back, such as a time before the year 0.
        (dictionary.decode)(&json)?;
        let block = block::compress_prepend_size_with_dict(&json, &dictionary.json);
        self.update_dictionary(&json, block.len());
        Some(Arc::new(Compressed {
            identity: [namespace, name, uid].join("/").into(),
            revision: object.object_revision(),
            is_terminating: object.is_terminating(),
            part,
            // Copied, since the vector has room for the worst case.
            block: block.as_slice().into(),
            dictionary,
        }))
    }

    /// The other form of a stored object, if its part has moved. `decoder` is the informer's.
    pub(super) fn convert(&self, object: &dyn Cached, decoder: &Decoder) -> Option<Arc<dyn Cached>> {
        match Compressed::cast(object) {
            None => self.compress(object),
            Some(compressed) if self.foreign.load().contains(object.id().namespace, compressed.part) => None,
            Some(compressed) => decoder("cached object", &compressed.json()?).ok(),
        }
    }

    fn update_dictionary(&self, json: &[u8], compressed_len: usize) {
        let (dictionary, remaining_uses) = &mut *self.dictionary.lock();
        *remaining_uses = remaining_uses.saturating_sub(1);
        if *remaining_uses == 0 && compressed_len * TARGET_RATIO > json.len() {
            *dictionary = Arc::new(Dictionary { json: json.into(), decode: dictionary.decode });
            *remaining_uses = MIN_DICTIONARY_USES;
        }
    }
}

// === impl Compressed ===

impl Compressed {
    /// `None` for a decoded object.
    pub(crate) fn cast(object: &dyn Cached) -> Option<&Self> {
        (object as &dyn Any).downcast_ref()
    }

    fn json(&self) -> Option<Vec<u8>> {
        block::decompress_size_prepended_with_dict(&self.block, &self.dictionary.json).ok()
    }
}

impl Cached for Compressed {
    fn id(&self) -> Identity<'_> {
        let (namespace, rest) = self.identity.split_once('/').unwrap_or_default();
        let (name, uid) = rest.split_once('/').unwrap_or_default();
        Identity { namespace, name, uid }
    }
    fn object_key(&self) -> ObjectKey {
        let Identity { namespace, name, .. } = self.id();
        ObjectKey::new(namespace, name)
    }
    fn object_uid(&self) -> &str {
        self.id().uid
    }
    fn object_revision(&self) -> i64 {
        self.revision
    }
    fn is_terminating(&self) -> bool {
        self.is_terminating
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use k8s_openapi::api::core::v1::ConfigMap;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use serde_json::json;
    use trireme_machinery::shard::PARTS_PER_SHARD;
    use trireme_telemetry::Cause;

    use super::super::erased::Downcast;
    use super::super::publisher::Publisher;
    use super::super::reflector::{self, Decoded, Listing, WatchEvent};
    use super::super::replica::Replica;
    use super::super::snapshot::Index;
    use super::super::store::Cache;
    use super::super::{Change, Entry, IndexFn, Store, Subscription, subscription};
    use super::*;
    use crate::leases::Holdings;
    use crate::object::ApiResource;

    fn owner(map: &ConfigMap) -> &str {
        map.data.as_ref().map_or("", |data| &data["owner"])
    }

    fn config_map(name: &str, owner: &str, revision: i64) -> ConfigMap {
        let metadata = json!({"namespace": "a", "name": name, "uid": name, "resourceVersion": revision.to_string()});
        serde_json::from_value(json!({"metadata": metadata, "data": {"owner": owner}})).unwrap()
    }

    fn decoded(object: Arc<dyn Cached>, revision: i64) -> Decoded {
        Decoded::Object(Entry { object, cause: Cause::default(), revision })
    }

    /// Objects are written, given to other owners, deleted and relisted while parts move.
    #[test]
    fn readers_see_every_object_wherever_its_part_is() {
        let by_owner: IndexFn<ConfigMap> = Arc::new(|map| vec![owner(map).to_owned()]);
        let cache = Cache::new(vec![Index::new("owner", by_owner)], Vec::new());
        let (store, publisher) =
            (Store::<ConfigMap> { cache: cache.clone(), downcast: Downcast::new() }, Publisher::new(cache));
        let (subscriber, receiver) = subscription::pair(None);
        publisher.subscribe(subscriber);
        let mut changes = Subscription::<ConfigMap> { receiver, downcast: Downcast::new() };
        let compressor = Arc::new(Compressor::new(owner));
        let compression = Some((compressor.clone(), reflector::decoder::<ConfigMap>(None)));
        let mut replica = Replica::resume(&ApiResource::of::<ConfigMap>(), Arc::new(publisher), compression);
        let mut held = vec![0];
        replica.set_holdings(&Holdings::of_parts(&held));
        replica.apply_list(Listing { shards: vec![(0, 1)], revision: 1, objects: Vec::new() });

        let (mut rng, mut expected, mut notified) = (StdRng::seed_from_u64(1), BTreeMap::new(), BTreeMap::new());
        for revision in 2..500 {
            let name = format!("m-{}", rng.random_range(0..40));
            let map = config_map(&name, &format!("owner-{}", rng.random_range(0..8)), revision);
            match rng.random_range(0..10) {
                0 => {
                    held = (0..PARTS_PER_SHARD).filter(|part| *part == 0 || rng.random_bool(0.5)).collect();
                    replica.set_holdings(&Holdings::of_parts(&held));
                }
                1 => {
                    expected.pop_first();
                    expected.insert(name, map);
                    let listed = |map: &ConfigMap| {
                        decoded(compressor.compress(map).unwrap_or_else(|| Arc::new(map.clone())), map.revision())
                    };
                    let objects = expected.values().map(listed).collect();
                    replica.apply_list(Listing { shards: vec![(0, 1)], revision, objects });
                }
                2 => {
                    expected.remove(&name);
                    replica.apply(vec![WatchEvent::Deleted(decoded(Arc::new(map), revision))]);
                }
                _ => {
                    expected.insert(name, map.clone());
                    replica.apply(vec![WatchEvent::Written(decoded(Arc::new(map), revision))]);
                }
            }
            while let Ok(event) = changes.try_recv() {
                let (name, new) = (event.change.object().key().name, ConfigMap::clone(event.change.object()));
                match event.change {
                    Change::Added(_) => assert_eq!(notified.insert(name, new), None),
                    Change::Updated { old, .. } => assert_eq!(notified.insert(name, new).as_ref(), Some(&*old)),
                    Change::Deleted(_) => assert!(notified.remove(&name).is_some()),
                }
            }
            assert_eq!(notified, expected);
            assert!(store.in_namespace("a").iter().map(Arc::as_ref).eq(expected.values()));
            for name in (0..8).map(|n| format!("owner-{n}")) {
                let owned = expected.values().filter(|map| owner(map) == name);
                assert!(store.by_index("owner", &name).iter().map(Arc::as_ref).eq(owned));
            }
            let is_foreign = |map: &&ConfigMap| !held.contains(&shard::part("a", owner(map)).unwrap());
            assert_eq!(store.cache.snapshot().compressed_len(), expected.values().filter(is_foreign).count());
        }
    }

    #[test]
    fn an_object_that_cannot_be_read_back_stays_decoded() {
        let compressor = Compressor::new(owner);
        compressor.set_foreign_parts(Holdings::of_parts(&[]).foreign_parts());
        let mut map = config_map("m", "owner", 1);
        assert!(compressor.compress(&map).is_some());
        let time = k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(jiff::Timestamp::MIN);
        map.metadata.creation_timestamp = Some(time);
        assert!(compressor.compress(&map).is_none());
    }
}
