//! Values that are computed from cached objects and read more often than they change.

use std::sync::Arc;

use arc_swap::ArcSwap;
use trireme_kinds::Kind;

use super::Reader;

/// A value derived from all objects of `N` kinds, and rebuilt when one of them changes.
///
/// Invariant: it is never older than the cache was at the time of the call.
pub(crate) struct Derived<T, const N: usize> {
    built: ArcSwap<Built<T, N>>,
}

struct Built<T, const N: usize> {
    /// The kinds' editions, taken before their objects were read.
    editions: [u64; N],
    value: T,
}

// === impl Derived ===

impl<T: Clone, const N: usize> Derived<T, N> {
    /// Returns the current value. `make` receives the previous value, so that it can reuse unchanged parts.
    pub(crate) fn now(&self, reader: &dyn Reader, kinds: [&Kind; N], make: impl FnOnce(&T) -> T) -> T {
        let editions = kinds.map(|kind| reader.edition(kind));
        let built = self.built.load();
        if built.editions == editions {
            return built.value.clone();
        }
        // Two callers may both rebuild it. Both results are correct, and the later one is kept.
        let value = make(&built.value);
        self.built.store(Arc::new(Built { editions, value: value.clone() }));
        value
    }
}

impl<T: Default, const N: usize> Default for Derived<T, N> {
    fn default() -> Self {
        Self { built: ArcSwap::from_pointee(Built { editions: [u64::MAX; N], value: T::default() }) }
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
        let reader = Objects::of([]);
        let kind = Registry::builtin().by_resource("", "v1", "namespaces").unwrap();
        let (names, built) = (Derived::<Vec<String>, 1>::default(), Cell::new(0));
        let now = || {
            names.now(&*reader, [&kind], |_| {
                built.set(built.get() + 1);
                reader.list(&kind, None).iter().map(|stored| stored.name.to_string()).collect()
            })
        };
        assert!(now().is_empty() && now().is_empty());
        assert_eq!(built.get(), 1);
        reader.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}}));
        assert_eq!((now(), now()), (vec!["a".to_owned()], vec!["a".to_owned()]));
        assert_eq!(built.get(), 2);
    }
}
