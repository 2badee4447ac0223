//! Lets cached objects share their equal fields, such as the labels of one ReplicaSet's Pods.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;

/// The minimum number of calls between two sweeps.
const MIN_SWEEP_INTERVAL: usize = 64;

/// The latest value of each group of objects, for use in an informer's transform.
///
/// Values that no object uses are dropped soon, since each would keep a page of the allocator from being released.
/// Deleted objects pass through the transform too, so that also happens when a cache only shrinks.
#[derive(Debug)]
pub struct Interner<T: ?Sized> {
    hasher: RandomState,
    state: Mutex<State<T>>,
}

#[derive(Debug)]
struct State<T: ?Sized> {
    /// By the hash of the group. A collision only prevents sharing.
    values: HashMap<u64, Arc<T>>,
    calls_until_sweep: usize,
}

impl<T: ?Sized> Default for Interner<T> {
    fn default() -> Self {
        Self { hasher: RandomState::new(), state: Mutex::new(State { values: HashMap::new(), calls_until_sweep: 0 }) }
    }
}

impl<T: ?Sized + PartialEq> Interner<T> {
    /// The group's previous value if it is equal to this one, and otherwise this one.
    #[must_use]
    pub fn share(&self, group: impl Hash, value: Arc<T>) -> Arc<T> {
        let State { values, calls_until_sweep } = &mut *self.state.lock();
        *calls_until_sweep = calls_until_sweep.checked_sub(1).unwrap_or_else(|| {
            values.retain(|_, value| Arc::strong_count(value) > 1);
            values.shrink_to(2 * values.len());
            values.len().max(MIN_SWEEP_INTERVAL)
        });
        let latest = values.entry(self.hasher.hash_one(group)).or_insert_with(|| value.clone());
        if *latest != value {
            *latest = value;
        }
        latest.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_values_are_shared() {
        let interner = Interner::<str>::default();
        let [first, sibling, resized] = ["1", "1", "2"].map(|cpu| interner.share("web", cpu.into()));
        assert!(Arc::ptr_eq(&first, &sibling));
        assert_eq!((&*first, &*resized), ("1", "2"));
    }

    #[test]
    fn only_unused_values_are_dropped() {
        let interner = Interner::<str>::default();
        let used = interner.share("used", "a".into());
        let unused = Arc::downgrade(&interner.share("unused", "b".into()));
        (0..2 * MIN_SWEEP_INTERVAL).for_each(|group| drop(interner.share(group, "c".into())));
        assert!(unused.upgrade().is_none());
        assert!(Arc::ptr_eq(&used, &interner.share("used", "a".into())));
    }
}
