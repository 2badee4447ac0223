//! Values that are computed from cached objects and read more often than they change.

use std::sync::Arc;

use arc_swap::ArcSwap;
use trireme_kinds::Kind;

use super::Reader;

/// A value derived from all objects of `N` kinds, and rebuilt when one of them changes.
///
/// Invariant: it is never older than the cache was at the time of the call.
pub(crate) struct Derived<T, const N: usize> {
    entry: ArcSwap<Entry<T, N>>,
}

struct Entry<T, const N: usize> {
    /// The IDs of the kinds' snapshots, taken before their objects were read.
    snapshot_ids: [u64; N],
    value: T,
}

// === impl Derived ===

impl<T: Clone, const N: usize> Derived<T, N> {
    /// Returns the current value. `build` receives the previous value, so that it can reuse unchanged parts.
    pub(crate) fn get(&self, reader: &dyn Reader, kinds: [&Kind; N], build: impl FnOnce(&T) -> T) -> T {
        let snapshot_ids = kinds.map(|kind| reader.snapshot_id(kind));
        let entry = self.entry.load();
        if entry.snapshot_ids == snapshot_ids {
            return entry.value.clone();
        }
        // Two callers may both rebuild it. Both results are correct, and the later one is kept.
        let value = build(&entry.value);
        self.entry.store(Arc::new(Entry { snapshot_ids, value: value.clone() }));
        value
    }

    /// Inspects the value without rebuilding it. Returns `None` if it is outdated.
    pub(crate) fn peek<R>(&self, reader: &dyn Reader, kinds: [&Kind; N], inspect: impl FnOnce(&T) -> R) -> Option<R> {
        let entry = self.entry.load();
        (entry.snapshot_ids == kinds.map(|kind| reader.snapshot_id(kind))).then(|| inspect(&entry.value))
    }
}

impl<T: Default, const N: usize> Default for Derived<T, N> {
    fn default() -> Self {
        Self { entry: ArcSwap::from_pointee(Entry { snapshot_ids: [u64::MAX; N], value: T::default() }) }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use serde_json::json;
    use trireme_kinds::Registry;

    use super::*;
    use crate::auth::testing::Objects;

    #[test]
    fn rebuilds_only_after_a_change() {
        let reader = Objects::new([]);
        let kind = Registry::builtin().by_resource("", "v1", "namespaces").unwrap();
        let (names, builds) = (Derived::<Vec<String>, 1>::default(), Cell::new(0));
        let current = || {
            names.get(&*reader, [&kind], |_| {
                builds.set(builds.get() + 1);
                reader.list(&kind, None).iter().map(|stored| stored.name.to_string()).collect()
            })
        };
        assert!(current().is_empty() && current().is_empty());
        assert_eq!(builds.get(), 1);
        reader.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}}));
        assert_eq!((current(), current()), (vec!["a".to_owned()], vec!["a".to_owned()]));
        assert_eq!(builds.get(), 2);
    }
}
