//! A persistent ordered map of objects, which the cache publishes as snapshots.
//!
//! It is a list of sorted chunks. A change copies one chunk and, if a snapshot still shares it, the list. The same map
//! serves as a field index, ordered by value and then by key.

use std::sync::Arc;

use crate::contract::Stored;

/// A chunk is split when it grows past this.
const MAX_CHUNK_LEN: usize = 256;

type Chunk = Arc<Vec<Arc<Stored>>>;
/// An object's sort position: the field's value (empty if there is none) and its key.
type SortKey<'a> = (&'a str, &'a str);

/// Objects by key.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ordered {
    field: Option<&'static str>,
    chunks: Arc<Vec<Chunk>>,
    len: usize,
    bytes: usize,
}

// === impl Ordered ===

impl Ordered {
    /// Builds the collection from objects sorted by key.
    pub(crate) fn from_sorted(items: Vec<Arc<Stored>>) -> Self {
        let len = items.len();
        let bytes = items.iter().map(|item| item.body.len()).sum();
        let chunks = items.chunks(MAX_CHUNK_LEN / 2).map(|chunk| Arc::new(chunk.to_vec())).collect();
        Self { field: None, chunks: Arc::new(chunks), len, bytes }
    }

    /// Builds a collection ordered by the value of a field.
    pub(crate) fn by(field: &'static str, items: &[Arc<Stored>]) -> Self {
        let mut items = items.to_vec();
        items.sort_by(|a, b| a.field(field).cmp(b.field(field)));
        Self { field: Some(field), ..Self::from_sorted(items) }
    }

    /// The number of objects.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The total size of the objects.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The object at a key.
    pub(crate) fn get(&self, key: &str) -> Option<&Arc<Stored>> {
        let chunk = self.chunks.get(self.chunk_of(("", key))?)?;
        let at = chunk.binary_search_by(|item| sort_key(self.field, item).cmp(&("", key))).ok()?;
        chunk.get(at)
    }

    /// Inserts an object, and returns the one it replaced.
    pub(crate) fn insert(&mut self, item: Arc<Stored>) -> Option<Arc<Stored>> {
        self.bytes += item.body.len();
        let field = self.field;
        let index = self.chunk_of(sort_key(field, &item));
        let chunks = Arc::make_mut(&mut self.chunks);
        let Some(index) = index else {
            chunks.push(Arc::new(vec![item]));
            self.len = 1;
            return None;
        };
        let chunk = Arc::make_mut(&mut chunks[index]);
        match chunk.binary_search_by(|other| sort_key(field, other).cmp(&sort_key(field, &item))) {
            Ok(at) => {
                let before = std::mem::replace(&mut chunk[at], item);
                self.bytes -= before.body.len();
                Some(before)
            }
            Err(at) => {
                chunk.insert(at, item);
                self.len += 1;
                if chunk.len() > MAX_CHUNK_LEN {
                    let tail = chunk.split_off(MAX_CHUNK_LEN / 2);
                    chunks.insert(index + 1, Arc::new(tail));
                }
                None
            }
        }
    }

    /// Removes an object.
    pub(crate) fn remove(&mut self, key: &str) -> Option<Arc<Stored>> {
        self.take(("", key))
    }

    /// Applies an update, insertion or removal, to keep this collection in sync with another.
    pub(crate) fn change(&mut self, before: Option<&Arc<Stored>>, now: Option<&Arc<Stored>>) {
        let field = self.field;
        if let Some(before) = before.map(|before| sort_key(field, before))
            && now.is_none_or(|now| sort_key(field, now) != before)
        {
            self.take(before);
        }
        if let Some(now) = now {
            self.insert(now.clone());
        }
    }

    fn take(&mut self, from: SortKey<'_>) -> Option<Arc<Stored>> {
        let field = self.field;
        let index = self.chunk_of(from)?;
        let at = self.chunks[index].binary_search_by(|other| sort_key(field, other).cmp(&from)).ok()?;
        let chunks = Arc::make_mut(&mut self.chunks);
        let chunk = Arc::make_mut(&mut chunks[index]);
        let removed = chunk.remove(at);
        if chunk.is_empty() {
            chunks.remove(index);
        }
        self.len -= 1;
        self.bytes -= removed.body.len();
        Some(removed)
    }

    /// Returns the objects whose key starts with `prefix`, in order, starting after the key `after` (from the first if
    /// it is empty).
    pub(crate) fn range<'a>(&'a self, prefix: &'a str, after: &str) -> impl Iterator<Item = &'a Arc<Stored>> + use<'a> {
        self.under("", prefix, after)
    }

    /// Returns the objects in such a range whose field has this value.
    pub(crate) fn under<'a>(
        &'a self,
        value: &'a str,
        prefix: &'a str,
        after: &str,
    ) -> impl Iterator<Item = &'a Arc<Stored>> + use<'a> {
        let field = self.field;
        let start = (value, if after > prefix { after } else { prefix });
        let first = self.chunk_of(start).unwrap_or(0);
        let offset = self.chunks.get(first).map_or(0, |chunk| {
            chunk.partition_point(|item| {
                let sort_key = sort_key(field, item);
                sort_key < start || (!after.is_empty() && sort_key == (value, after))
            })
        });
        let head = self.chunks.get(first).map(|chunk| &chunk[offset..]).unwrap_or_default();
        let tail = self.chunks.get(first + 1..).unwrap_or_default().iter().flat_map(|chunk| chunk.iter());
        head.iter().chain(tail).take_while(move |item| {
            let (found, key) = sort_key(field, item);
            found == value && key.starts_with(prefix)
        })
    }

    /// Returns the chunk that holds or would hold a sort key, or `None` if there are no chunks.
    fn chunk_of(&self, sought: SortKey<'_>) -> Option<usize> {
        if self.chunks.is_empty() {
            return None;
        }
        let begins = |chunk: &Chunk| chunk.first().is_some_and(|item| sort_key(self.field, item) <= sought);
        Some(self.chunks.partition_point(begins).saturating_sub(1))
    }
}

fn sort_key<'a>(field: Option<&str>, item: &'a Stored) -> SortKey<'a> {
    (field.map_or("", |field| item.field(field)), &item.key)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::cache::testing::stored;

    proptest! {
        #[test]
        fn behaves_like_a_sorted_map(ops in proptest::collection::vec((0u32..700, any::<bool>()), 0..1500), after in 0u32..700) {
            let mut ordered = Ordered::default();
            let mut model = BTreeMap::new();
            for (number, put) in ops {
                let key = format!("/registry/pods/a/{number:04}");
                if put {
                    ordered.insert(Arc::new(stored(&key, i64::from(number))));
                    model.insert(key, i64::from(number));
                } else {
                    prop_assert_eq!(ordered.remove(&key).is_some(), model.remove(&key).is_some());
                }
            }
            prop_assert_eq!(ordered.len(), model.len());
            prop_assert_eq!(ordered.bytes(), ordered.range("", "").map(|item| item.body.len()).sum::<usize>());
            let keys: Vec<&str> = ordered.range("", "").map(|item| &*item.key).collect();
            prop_assert_eq!(keys, model.keys().map(String::as_str).collect::<Vec<_>>());
            let after = format!("/registry/pods/a/{after:04}");
            let behind: Vec<&str> = ordered.range("/registry/pods/a/", &after).map(|item| &*item.key).collect();
            prop_assert_eq!(behind, model.keys().map(String::as_str).filter(|key| **key > *after).collect::<Vec<_>>());
            prop_assert_eq!(ordered.range("/registry/pods/a/", "").count(), model.len());
            prop_assert_eq!(ordered.range("/registry/pods/b/", "").count(), 0);
        }
    }

    #[test]
    fn a_clone_does_not_change() {
        let mut map = Ordered::default();
        map.insert(Arc::new(stored("/a/1", 1)));
        let before = map.clone();
        map.insert(Arc::new(stored("/a/2", 2)));
        map.remove("/a/1");
        assert_eq!(before.range("", "").map(|item| item.revision).collect::<Vec<_>>(), [1]);
        assert_eq!(map.range("", "").map(|item| item.revision).collect::<Vec<_>>(), [2]);
    }
}
