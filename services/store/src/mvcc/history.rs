//! Views that combine the latest versions with the older ones.
use std::sync::Arc;

use super::{Bounds, Key, State, Version, VersionKey};

impl Version {
    /// Its key in the history.
    pub(super) fn history_key(&self) -> VersionKey {
        (self.key.clone(), self.main, self.sub_revision)
    }
}

impl State {
    /// All stored versions, by key and then by revision.
    pub(super) fn all_versions(&self) -> impl Iterator<Item = &Arc<Version>> {
        merge_by_key(self.history.values(), self.live.values())
    }

    /// The last version of a key, deletions included, at a revision.
    pub(super) fn version_at(&self, key: &Key, at: i64) -> Option<&Arc<Version>> {
        self.live.get(key).filter(|version| version.main <= at).or_else(|| {
            let (found, version) = self.history.get_prev(&(key.clone(), at, i64::MAX))?;
            (found.0 == *key).then_some(version)
        })
    }

    /// Visits each key in the bounds as of a revision, in key order.
    pub(super) fn for_each_at(&self, bounds: &Bounds, at: i64, visit: &mut impl FnMut(&Arc<Version>)) {
        if bounds.is_empty() {
            return;
        }
        let live = self.live.range::<_, [u8]>(bounds.as_range()).map(|(_, version)| version);
        let unchanged = live.filter(|version| version.main <= at);
        let changed_since = self
            .keys_with_history(bounds)
            .filter(|key| self.live.get(*key).is_none_or(|version| version.main > at))
            .filter_map(|key| self.version_at(key, at))
            .filter(|version| !version.is_deletion());
        merge_by_key(changed_since, unchanged).for_each(visit);
    }

    fn keys_with_history(&self, bounds: &Bounds) -> impl Iterator<Item = &Key> {
        let key_from = |from: VersionKey| self.history.get_next(&from).map(|((key, _, _), _)| key);
        let first = key_from((Key::from(&*bounds.key), i64::MIN, i64::MIN));
        std::iter::successors(first, move |key| key_from(((*key).clone(), i64::MAX, i64::MAX)))
            .take_while(|key| bounds.contains(key))
    }
}

/// Merges two sequences that are sorted by key. For equal keys, `older` comes first.
fn merge_by_key<'a>(
    older: impl Iterator<Item = &'a Arc<Version>>,
    newer: impl Iterator<Item = &'a Arc<Version>>,
) -> impl Iterator<Item = &'a Arc<Version>> {
    let (mut older, mut newer) = (older.peekable(), newer.peekable());
    std::iter::from_fn(move || {
        older.next_if(|old| newer.peek().is_none_or(|new| old.key <= new.key)).or_else(|| newer.next())
    })
}
