//! A small least-recently-used list.
//!
//! Unlike [`trireme_service::cache::LookupCache`], it needs no `Hash` for its keys, which are parts of a Pod's spec,
//! and its values are updated in place.

/// At most `CAPACITY` entries, searched linearly from the most recently used.
#[derive(Debug)]
pub(crate) struct Lru<K, V, const CAPACITY: usize> {
    /// The most recently used entry is last.
    entries: Vec<Entry<K, V>>,
}

#[derive(Debug)]
struct Entry<K, V> {
    key: K,
    value: V,
    /// Whether it was looked up since the last [`Lru::evict_idle`].
    used: bool,
}

impl<K, V, const CAPACITY: usize> Default for Lru<K, V, CAPACITY> {
    fn default() -> Self {
        Self { entries: Vec::new() }
    }
}

impl<K: PartialEq, V, const CAPACITY: usize> Lru<K, V, CAPACITY> {
    pub(crate) fn get_or_insert_with(&mut self, key: K, create: impl FnOnce(&K) -> V) -> &mut V {
        match self.entries.iter().rposition(|entry| entry.key == key) {
            Some(at) => self.entries[at..].rotate_left(1),
            None => {
                if self.entries.len() == CAPACITY {
                    self.entries.remove(0);
                }
                self.entries.push(Entry { value: create(&key), key, used: true });
            }
        }
        let last = self.entries.len() - 1;
        let entry = &mut self.entries[last];
        entry.used = true;
        &mut entry.value
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.entries.iter_mut().map(|entry| &mut entry.value)
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&K) -> bool) {
        self.entries.retain(|entry| keep(&entry.key));
    }

    /// Evicts the entries that were not looked up since the previous call.
    pub(crate) fn evict_idle(&mut self) {
        self.entries.retain_mut(|entry| std::mem::take(&mut entry.used));
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks up the keys, and returns those that were missing.
    fn misses(lru: &mut Lru<char, (), 2>, keys: &str) -> String {
        let mut missing = String::new();
        keys.chars().for_each(|key| *lru.get_or_insert_with(key, |key| missing.push(*key)) = ());
        missing
    }

    #[test]
    fn evicts_the_least_recently_used_entry() {
        assert_eq!(misses(&mut Lru::default(), "abacab"), "abcb");
    }

    #[test]
    fn evicts_entries_that_were_idle_for_a_whole_period() {
        let mut lru = Lru::default();
        misses(&mut lru, "ab");
        lru.evict_idle();
        assert_eq!(misses(&mut lru, "a"), "");
        lru.evict_idle();
        assert_eq!(misses(&mut lru, "ab"), "b");
    }
}
