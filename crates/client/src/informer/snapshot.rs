//! An immutable state of an informer's objects. A change copies only one path of the tree.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use trireme_telemetry::Cause;

use super::compression::{Compressed, decompress};
use super::erased::{AnyEntry, Cached, downcast_ref};
use crate::key::ObjectKey;
use crate::object::Cacheable;

/// Computes an object's index values.
pub type IndexFn<K> = Arc<dyn Fn(&K) -> Vec<String> + Send + Sync>;

/// An object with the cause and revision of its version.
#[derive(Debug)]
pub struct Entry<K: ?Sized> {
    /// The object.
    pub object: Arc<K>,
    /// The cause of this version.
    pub cause: Cause,
    /// Its revision.
    pub revision: i64,
}

impl<K: ?Sized> Clone for Entry<K> {
    fn clone(&self) -> Self {
        Self { object: self.object.clone(), cause: self.cause, revision: self.revision }
    }
}

type Values = dyn Fn(&dyn Cached) -> Vec<String> + Send + Sync;

/// A named index.
pub(super) struct Index {
    name: &'static str,
    values: Box<Values>,
}

impl Index {
    pub(super) fn new<K: Cacheable>(name: &'static str, values: IndexFn<K>) -> Self {
        Self { name, values: Box::new(move |object| values(downcast_ref(object))) }
    }
}

/// Keys are shared, since copying a node of a tree clones all of its keys.
type Key = Arc<ObjectKey>;
/// The name of an index, and a value in it.
type IndexValue = (&'static str, String);

/// An immutable state of an informer's objects.
#[derive(Clone, Default)]
pub(super) struct Snapshot {
    objects: OrdMap<Key, AnyEntry>,
    index: OrdMap<Arc<IndexValue>, OrdSet<Key>>,
    /// How many of the objects are compressed.
    compressed: usize,
}

impl Snapshot {
    pub(super) fn len(&self) -> usize {
        self.objects.len()
    }

    pub(super) fn compressed_len(&self) -> usize {
        self.compressed
    }

    pub(super) fn get(&self, key: &ObjectKey) -> Option<&AnyEntry> {
        self.objects.get(key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&ObjectKey, &AnyEntry)> {
        self.objects.iter().map(|(key, entry)| (&**key, entry))
    }

    pub(super) fn in_namespace<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a AnyEntry> {
        let from = Arc::new(ObjectKey::new(namespace, ""));
        self.objects
            .range::<_, Key>(from..)
            .take_while(move |(key, _)| key.namespace == namespace)
            .map(|(_, entry)| entry)
    }

    pub(super) fn by_index<'a>(&'a self, name: &'static str, value: &str) -> impl Iterator<Item = &'a AnyEntry> {
        let index_key: IndexValue = (name, value.to_owned());
        let keys = self.index.get(&index_key);
        keys.into_iter().flatten().filter_map(|key| self.objects.get(key))
    }

    pub(super) fn count_by_index(&self, name: &'static str, value: &str) -> usize {
        let index_key: IndexValue = (name, value.to_owned());
        self.index.get(&index_key).map_or(0, OrdSet::len)
    }

    /// Inserts an object, and returns the one that it replaces, decoded.
    pub(super) fn insert(&mut self, key: ObjectKey, entry: AnyEntry, indexes: &[Index]) -> Option<AnyEntry> {
        let (key, old) = match self.objects.get_key_value(&key) {
            Some((key, old)) => (key.clone(), Some(Entry { object: decompress(old.object.clone()), ..*old })),
            None => (Arc::new(key), None),
        };
        let new = decompress(entry.object.clone());
        for Index { name, values } in indexes {
            let before = old.as_ref().map(|e| values(&*e.object)).unwrap_or_default();
            let after = values(&*new);
            before.iter().filter(|v| !after.contains(v)).for_each(|v| self.unindex(name, v, &key));
            for value in after.into_iter().filter(|v| !before.contains(v)) {
                self.index.entry(Arc::new((*name, value))).or_default().insert(key.clone());
            }
        }
        self.compressed += count_compressed(&entry);
        self.compressed -= self.objects.insert(key, entry).as_ref().map_or(0, count_compressed);
        old
    }

    /// Replaces an object with another form of the same version.
    pub(super) fn set_form(&mut self, key: &ObjectKey, object: Arc<dyn Cached>) {
        let Some(entry) = self.objects.get_mut(key) else { return };
        self.compressed -= count_compressed(entry);
        entry.object = object;
        self.compressed += count_compressed(entry);
    }

    /// Removes an object.
    pub(super) fn remove(&mut self, key: &ObjectKey, indexes: &[Index]) -> Option<AnyEntry> {
        let old = self.objects.remove(key)?;
        self.compressed -= count_compressed(&old);
        let object = decompress(old.object.clone());
        for Index { name, values } in indexes {
            values(&*object).iter().for_each(|value| self.unindex(name, value, key));
        }
        Some(old)
    }

    fn unindex(&mut self, name: &'static str, value: &str, key: &ObjectKey) {
        let index_key: IndexValue = (name, value.to_owned());
        let Some(keys) = self.index.get_mut(&index_key) else { return };
        keys.remove(key);
        if keys.is_empty() {
            self.index.remove(&index_key);
        }
    }
}

fn count_compressed(entry: &AnyEntry) -> usize {
    usize::from(Compressed::cast(&*entry.object).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::MetaObject;

    fn entry(text: &str) -> AnyEntry {
        Entry {
            object: Arc::new(MetaObject { kind: text.to_owned(), ..MetaObject::default() }),
            cause: Cause::default(),
            revision: 1,
        }
    }

    #[test]
    fn indexes_follow_changes_and_old_snapshots_stay() {
        let words: IndexFn<MetaObject> = Arc::new(|object| object.kind.split(' ').map(str::to_owned).collect());
        let indexes = [Index::new("word", words)];
        let key = ObjectKey::new("a", "x");
        let mut snapshot = Snapshot::default();
        snapshot.insert(key.clone(), entry("red blue"), &indexes);
        let before = snapshot.clone();
        snapshot.insert(key.clone(), entry("blue green"), &indexes);
        assert_eq!(snapshot.by_index("word", "red").count(), 0);
        assert_eq!(snapshot.by_index("word", "green").count(), 1);
        assert_eq!(before.by_index("word", "red").count(), 1);
        snapshot.remove(&key, &indexes);
        assert!(snapshot.index.is_empty());
    }

    #[test]
    fn a_namespace_is_a_range() {
        let mut snapshot = Snapshot::default();
        for (namespace, name) in [("", "n"), ("a", "x"), ("a", "y"), ("a-b", "z"), ("b", "x")] {
            snapshot.insert(ObjectKey::new(namespace, name), entry(name), &[]);
        }
        let names: Vec<_> = snapshot.in_namespace("a").map(|e| &downcast_ref::<MetaObject>(&*e.object).kind).collect();
        assert_eq!(names, ["x", "y"]);
    }
}
