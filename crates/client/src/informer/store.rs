//! The read interface of an informer.

use std::sync::Arc;

use arc_swap::ArcSwap;

use super::erased::{AnyEntry, Cached, Downcast};
use super::snapshot::{Entry, Index, IndexFn, Snapshot};
use crate::key::ObjectKey;
use crate::object::Cacheable;

/// An informer's cached objects. Reads never block, and each sees a consistent snapshot.
pub struct Store<K> {
    pub(super) cache: Arc<Cache>,
    pub(super) downcast: Downcast<K>,
}

/// The contents of a [`Store`], without their type.
pub(crate) struct Cache {
    current: ArcSwap<Snapshot>,
    pub(super) indexes: Vec<Index>,
}

// === impl Store ===

impl<K> Clone for Store<K> {
    fn clone(&self) -> Self {
        Self { cache: self.cache.clone(), downcast: self.downcast }
    }
}

impl<K> std::fmt::Debug for Store<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.cache.fmt(f)
    }
}

impl<K> Store<K> {
    /// A store with fixed objects, for tests.
    #[must_use]
    pub fn of(indexes: Vec<(&'static str, IndexFn<K>)>, objects: impl IntoIterator<Item = K>) -> Self
    where
        K: Cacheable,
    {
        let indexes = indexes.into_iter().map(|(name, values)| Index::new(name, values)).collect();
        let objects = objects.into_iter().map(|object| Arc::new(object) as Arc<dyn Cached>).collect();
        Self { cache: Cache::new(indexes, objects), downcast: Downcast::new() }
    }

    /// How many objects there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.cache.len()
    }

    /// Whether there are no objects.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The object at a key.
    #[must_use]
    pub fn get(&self, key: &ObjectKey) -> Option<Arc<K>> {
        Some(self.downcast.object(self.cache.entry(key)?.object))
    }

    /// The object with this namespace and name. The namespace is empty for a cluster-scoped one.
    #[must_use]
    pub fn find(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.get(&ObjectKey::new(namespace, name))
    }

    /// All objects, in the order of their keys.
    #[must_use]
    pub fn list(&self) -> Vec<Arc<K>> {
        self.select(Selection::All)
    }

    /// The objects of a namespace, in the order of their names.
    #[must_use]
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        self.select(Selection::Namespace(namespace))
    }

    /// Like [`Self::in_namespace`], but decodes compressed objects one at a time.
    pub fn scan_namespace(&self, namespace: &str) -> impl Iterator<Item = Arc<K>> + use<K> {
        let (mut objects, downcast) = (Vec::new(), self.downcast);
        self.cache.select(Selection::Namespace(namespace), &mut |object| objects.push(object));
        objects.into_iter().map(move |object| downcast.object(object))
    }

    /// The objects with this value in the named index.
    #[must_use]
    pub fn by_index(&self, name: &'static str, value: &str) -> Vec<Arc<K>> {
        self.select(Selection::Index(name, value))
    }

    /// The number of objects that [`Self::by_index`] would return, without visiting them.
    #[must_use]
    pub fn count_by_index(&self, name: &'static str, value: &str) -> usize {
        self.cache.count_by_index(name, value)
    }

    fn select(&self, selection: Selection<'_>) -> Vec<Arc<K>> {
        let mut objects = Vec::new();
        self.cache.select(selection, &mut |object| objects.push(self.downcast.object(object)));
        objects
    }
}

// === impl Cache ===

#[derive(Clone, Copy)]
enum Selection<'a> {
    All,
    Namespace(&'a str),
    /// The name of an index, and a value in it.
    Index(&'static str, &'a str),
}

impl Cache {
    pub(super) fn new(indexes: Vec<Index>, objects: Vec<Arc<dyn Cached>>) -> Arc<Self> {
        let mut snapshot = Snapshot::default();
        for object in objects {
            let (key, revision) = (object.object_key(), object.object_revision());
            snapshot.insert(key, Entry { object, cause: trireme_telemetry::Cause::default(), revision }, &indexes);
        }
        Arc::new(Self { current: ArcSwap::from_pointee(snapshot), indexes })
    }

    pub(super) fn publish(&self, snapshot: Snapshot) {
        self.current.store(Arc::new(snapshot));
    }

    pub(super) fn snapshot(&self) -> Arc<Snapshot> {
        self.current.load_full()
    }

    pub(super) fn entry(&self, key: &ObjectKey) -> Option<AnyEntry> {
        self.current.load().get(key).cloned()
    }

    /// Calls `visit` for every entry.
    pub(crate) fn for_each(&self, visit: &mut dyn FnMut(&ObjectKey, &AnyEntry)) {
        self.snapshot().iter().for_each(|(key, entry)| visit(key, entry));
    }

    fn select(&self, selection: Selection<'_>, add: &mut dyn FnMut(Arc<dyn Cached>)) {
        let (snapshot, add) = (self.current.load(), |entry: &AnyEntry| add(entry.object.clone()));
        match selection {
            Selection::All => snapshot.iter().map(|(_, entry)| entry).for_each(add),
            Selection::Namespace(namespace) => snapshot.in_namespace(namespace).for_each(add),
            Selection::Index(name, value) => snapshot.by_index(name, value).for_each(add),
        }
    }

    fn len(&self) -> usize {
        self.current.load().len()
    }

    fn count_by_index(&self, name: &'static str, value: &str) -> usize {
        self.current.load().count_by_index(name, value)
    }
}

impl std::fmt::Debug for Cache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Store({} objects)", self.len())
    }
}
