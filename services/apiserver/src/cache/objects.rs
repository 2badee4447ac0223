//! Persistent maps of objects, which the cache publishes as snapshots. A clone shares its contents with the original.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;

use crate::types::Stored;

/// The field by which kubelets select their Pods.
pub(super) const NODE_NAME: &str = "spec.nodeName";

/// Objects, ordered by key.
#[derive(Debug, Clone, Default)]
pub(crate) struct Objects {
    by_key: OrdMap<Arc<str>, Arc<Stored>>,
    bytes: usize,
}

/// Objects, grouped by [`NODE_NAME`].
#[derive(Debug, Clone, Default)]
pub(super) struct NodeIndex(OrdMap<Arc<str>, Objects>);

// === impl Objects ===

impl Objects {
    /// The number of objects.
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// The total size of the objects.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The object at a key.
    pub(crate) fn get(&self, key: &str) -> Option<&Arc<Stored>> {
        self.by_key.get(key)
    }

    /// Inserts an object, and returns the one it replaced.
    pub(crate) fn insert(&mut self, object: Arc<Stored>) -> Option<Arc<Stored>> {
        self.bytes += object.body.len();
        self.by_key.insert(object.key.clone(), object).inspect(|replaced| self.bytes -= replaced.body.len())
    }

    /// Removes an object.
    pub(crate) fn remove(&mut self, key: &str) -> Option<Arc<Stored>> {
        self.by_key.remove(key).inspect(|removed| self.bytes -= removed.body.len())
    }

    /// Returns the objects whose key starts with `prefix`, in order, starting after the key `after` (from the first if
    /// it is empty).
    pub(crate) fn range<'a>(&'a self, prefix: &'a str, after: &str) -> impl Iterator<Item = &'a Arc<Stored>> + use<'a> {
        let start = if after.is_empty() || after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };
        let entries = self.by_key.range::<_, str>((start, Bound::Unbounded));
        entries.map_while(move |(key, object)| key.starts_with(prefix).then_some(object))
    }
}

impl FromIterator<Arc<Stored>> for Objects {
    fn from_iter<I: IntoIterator<Item = Arc<Stored>>>(items: I) -> Self {
        let mut objects = Self::default();
        for object in items {
            objects.insert(object);
        }
        objects
    }
}

// === impl NodeIndex ===

impl NodeIndex {
    /// Indexes these objects.
    pub(super) fn new(objects: &[Arc<Stored>]) -> Self {
        let mut index = Self::default();
        for object in objects {
            index.update(None, Some(object));
        }
        index
    }

    /// The objects of a node, or `None` if it has none.
    pub(super) fn get(&self, node: &str) -> Option<&Objects> {
        self.0.get(node)
    }

    /// Applies the creation, update or deletion of an object.
    pub(super) fn update(&mut self, old: Option<&Arc<Stored>>, new: Option<&Arc<Stored>>) {
        if let Some(old) = old
            && new.is_none_or(|new| new.field(NODE_NAME) != old.field(NODE_NAME))
        {
            self.remove(old);
        }
        if let Some(new) = new {
            let node = new.field(NODE_NAME);
            match self.0.get_mut(node) {
                Some(objects) => _ = objects.insert(new.clone()),
                None => _ = self.0.insert(node.into(), Objects::from_iter([new.clone()])),
            }
        }
    }

    fn remove(&mut self, object: &Stored) {
        let node = object.field(NODE_NAME);
        let Some(objects) = self.0.get_mut(node) else { return };
        objects.remove(&object.key);
        if objects.len() == 0 {
            self.0.remove(node);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::cache::testing::stored;

    fn key(number: u32) -> String {
        format!("/registry/pods/a/{number:04}")
    }

    proptest! {
        #[test]
        fn behaves_like_a_sorted_map(
            operations in proptest::collection::vec((0u32..700, any::<bool>()), 0..1500),
            after in 0u32..700,
            initial in 0u32..100,
        ) {
            let mut model: BTreeMap<_, _> = (0..initial).map(|n| (key(n * 7), i64::from(n))).collect();
            let snapshot: Objects = model.iter().map(|(key, revision)| Arc::new(stored(key, *revision))).collect();
            let mut objects = snapshot.clone();
            for (number, is_insert) in operations {
                let (key, revision) = (key(number), i64::from(number));
                if is_insert {
                    let replaced = objects.insert(Arc::new(stored(&key, revision)));
                    prop_assert_eq!(replaced.map(|object| object.revision), model.insert(key, revision));
                } else {
                    prop_assert_eq!(objects.remove(&key).is_some(), model.remove(&key).is_some());
                }
            }
            prop_assert_eq!(objects.len(), model.len());
            prop_assert_eq!(objects.bytes(), objects.range("", "").map(|object| object.body.len()).sum::<usize>());

            let keys = |prefix, after| objects.range(prefix, after).map(|object| &*object.key).collect::<Vec<_>>();
            let after = key(after);
            prop_assert_eq!(objects.get(&after).map(|object| &object.revision), model.get(&after));
            prop_assert_eq!(keys("", ""), model.keys().collect::<Vec<_>>());
            prop_assert_eq!(keys("/registry/pods/a/", "/registry/"), model.keys().collect::<Vec<_>>());
            prop_assert_eq!(keys("/registry/pods/a/", &after), model.keys().filter(|key| **key > after).collect::<Vec<_>>());
            prop_assert!(keys("/registry/nodes/", "").is_empty());
            prop_assert!(keys("/registry/pods/b/", "").is_empty());

            let revisions = snapshot.range("", "").map(|object| object.revision);
            prop_assert!(revisions.eq(0..i64::from(initial)), "a snapshot does not change");
        }
    }

    #[test]
    fn a_replaced_object_is_freed() {
        let first: Vec<_> = (0..500).map(|n| Arc::new(stored(&key(n), 1))).collect();
        let mut objects: Objects = first.iter().cloned().collect();
        for n in 0..500 {
            objects.insert(Arc::new(stored(&key(n), 2)));
        }
        assert!(first.iter().all(|object| Arc::strong_count(object) == 1));
    }
}
