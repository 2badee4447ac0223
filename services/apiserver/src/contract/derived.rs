//! Values that are computed from cached objects and read more often than they change.

use std::sync::Arc;

use arc_swap::ArcSwap;
use trireme_kinds::Kind;

use super::Reader;

/// A value derived from all objects of `N` kinds, and rebuilt when one of them changes.
///
/// Invariant: it is never older than the cache was at the time of the call.
pub(crate) struct Derived<T, const N: usize> {
    made: ArcSwap<Made<T, N>>,
}

struct Made<T, const N: usize> {
    /// The kinds' editions, taken before their objects were read.
    editions: [u64; N],
    it: T,
}

// === impl Derived ===

impl<T: Clone, const N: usize> Derived<T, N> {
    /// Returns the current value. `make` receives the previous value, so that it can reuse unchanged parts.
    pub(crate) fn now(&self, reader: &dyn Reader, kinds: [&Kind; N], make: impl FnOnce(&T) -> T) -> T {
        let editions = kinds.map(|kind| reader.edition(kind));
        let made = self.made.load();
        if made.editions == editions {
            return made.it.clone();
        }
        // Two callers may both rebuild it. Both results are correct, and the later one is kept.
        let it = make(&made.it);
        self.made.store(Arc::new(Made { editions, it: it.clone() }));
        it
    }
}

impl<T: Default, const N: usize> Default for Derived<T, N> {
    fn default() -> Self {
        Self { made: ArcSwap::from_pointee(Made { editions: [u64::MAX; N], it: T::default() }) }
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
    fn it_is_made_when_something_changed() {
        let reader = Objects::of([]);
        let kind = Registry::builtin().by_resource("", "v1", "namespaces").unwrap();
        let (names, made) = (Derived::<Vec<String>, 1>::default(), Cell::new(0));
        let now = || {
            names.now(&*reader, [&kind], |_| {
                made.set(made.get() + 1);
                reader.list(&kind, None).iter().map(|stored| stored.name.to_string()).collect()
            })
        };
        assert!(now().is_empty() && now().is_empty());
        assert_eq!(made.get(), 1);
        reader.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}}));
        assert_eq!((now(), now()), (vec!["a".to_owned()], vec!["a".to_owned()]));
        assert_eq!(made.get(), 2);
    }
}
