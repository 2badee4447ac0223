//! The read interface of an informer.

use std::sync::Arc;

use arc_swap::ArcSwap;

use super::snapshot::{Entry, IndexFn, Snapshot};
use crate::key::ObjectKey;

/// An informer's cached objects. Reads never block, and each sees a consistent snapshot.
pub struct Store<K> {
    current: Arc<ArcSwap<Snapshot<K>>>,
    pub(super) indexes: Arc<[(&'static str, IndexFn<K>)]>,
}

impl<K> Clone for Store<K> {
    fn clone(&self) -> Self {
        Self { current: self.current.clone(), indexes: self.indexes.clone() }
    }
}

impl<K> std::fmt::Debug for Store<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Store({} objects)", self.current.load().len())
    }
}

impl<K> Store<K> {
    pub(super) fn new(indexes: Vec<(&'static str, IndexFn<K>)>) -> Self {
        Self { current: Arc::new(ArcSwap::from_pointee(Snapshot::default())), indexes: indexes.into() }
    }

    pub(super) fn publish(&self, snapshot: Snapshot<K>) {
        self.current.store(Arc::new(snapshot));
    }

    pub(super) fn snapshot(&self) -> Arc<Snapshot<K>> {
        self.current.load_full()
    }

    /// A store with fixed objects, for tests.
    #[must_use]
    pub fn of(indexes: Vec<(&'static str, IndexFn<K>)>, objects: impl IntoIterator<Item = K>) -> Self
    where
        K: crate::object::Cacheable,
    {
        let store = Self::new(indexes);
        let mut snapshot = Snapshot::default();
        for object in objects {
            let (key, revision) = (object.key(), object.revision());
            let entry = Entry { object: Arc::new(object), cause: trireme_telemetry::Cause::default(), revision };
            snapshot.insert(key, entry, &store.indexes);
        }
        store.publish(snapshot);
        store
    }

    /// How many objects there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.current.load().len()
    }

    /// Whether there are no objects.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The object at a key.
    #[must_use]
    pub fn get(&self, key: &ObjectKey) -> Option<Arc<K>> {
        self.current.load().get(key).map(|entry| entry.object.clone())
    }

    /// The object with this namespace and name. The namespace is empty for a cluster-scoped one.
    #[must_use]
    pub fn find(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.get(&ObjectKey::new(namespace, name))
    }

    /// The object at a key with the cause and revision of its version.
    #[must_use]
    pub fn entry(&self, key: &ObjectKey) -> Option<Entry<K>> {
        self.current.load().get(key).cloned()
    }

    /// All objects, in the order of their keys.
    #[must_use]
    pub fn list(&self) -> Vec<Arc<K>> {
        self.current.load().iter().map(|(_, entry)| entry.object.clone()).collect()
    }

    /// All entries, in the order of their keys.
    #[must_use]
    pub fn entries(&self) -> Vec<Entry<K>> {
        self.current.load().iter().map(|(_, entry)| entry.clone()).collect()
    }

    /// Calls `visit` for every entry.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(&ObjectKey, &Entry<K>)) {
        self.current.load_full().iter().for_each(|(key, entry)| visit(key, entry));
    }

    /// The objects of a namespace, in the order of their names.
    #[must_use]
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        self.current.load().in_namespace(namespace).map(|entry| entry.object.clone()).collect()
    }

    /// The objects with this value in the named index.
    #[must_use]
    pub fn by_index(&self, name: &'static str, value: &str) -> Vec<Arc<K>> {
        self.current.load().by_index(name, value).map(|entry| entry.object.clone()).collect()
    }

    /// The number of objects that [`Self::by_index`] would return, without visiting them.
    #[must_use]
    pub fn count_by_index(&self, name: &'static str, value: &str) -> usize {
        self.current.load().count_by_index(name, value)
    }
}
