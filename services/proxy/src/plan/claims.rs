//! A map to which each Service contributes entries, and which records its changes.

use std::collections::BTreeMap;

use crate::catalog::ServiceName;

/// Several Services may claim a key, such as a shared chain or the same external IP. The last in name order wins.
#[derive(Debug)]
pub(super) struct ServiceEntries<K, V> {
    /// Each key's claims, sorted by Service.
    claims: BTreeMap<K, Vec<(ServiceName, V)>>,
    keys: BTreeMap<ServiceName, Vec<K>>,
    /// The values that keys had at the last [`ServiceEntries::take_changes`], if they may have changed since.
    previous: BTreeMap<K, Option<V>>,
}

impl<K, V> Default for ServiceEntries<K, V> {
    fn default() -> Self {
        Self { claims: BTreeMap::new(), keys: BTreeMap::new(), previous: BTreeMap::new() }
    }
}

impl<K: Clone + Ord, V: Clone + PartialEq> ServiceEntries<K, V> {
    /// Replaces a Service's entries, whose keys must be distinct.
    pub(super) fn set(&mut self, service: &ServiceName, entries: impl IntoIterator<Item = (K, V)>) {
        for key in self.keys.remove(service).unwrap_or_default() {
            self.edit(key, service, None);
        }
        let mut keys = Vec::new();
        for (key, value) in entries {
            keys.push(key.clone());
            self.edit(key, service, Some(value));
        }
        if !keys.is_empty() {
            self.keys.insert(service.clone(), keys);
        }
    }

    fn edit(&mut self, key: K, service: &ServiceName, value: Option<V>) {
        let claims = self.claims.entry(key.clone()).or_insert_with(|| Vec::with_capacity(1));
        self.previous.entry(key.clone()).or_insert_with(|| claims.last().map(|(_, value)| value.clone()));
        let at = claims.partition_point(|(other, _)| other < service);
        match value {
            Some(value) => claims.insert(at, (service.clone(), value)),
            None => drop(claims.remove(at)),
        }
        if claims.is_empty() {
            self.claims.remove(&key);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.claims.len()
    }

    /// The key's winning value.
    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.claims.get(key)?.last().map(|(_, value)| value)
    }

    /// Each key with its winning value.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.claims.iter().filter_map(|(key, claims)| Some((key, &claims.last()?.1)))
    }

    pub(super) fn to_map(&self) -> BTreeMap<K, V> {
        self.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    /// The entries that have changed since the last call.
    pub(super) fn take_changes(&mut self) -> Changes<K, V> {
        let mut changes = Changes { before: BTreeMap::new(), after: BTreeMap::new() };
        for (key, before) in std::mem::take(&mut self.previous) {
            let after = self.claims.get(&key).and_then(|claims| claims.last()).map(|(_, value)| value);
            if before.as_ref() != after {
                changes.after.extend(after.map(|value| (key.clone(), value.clone())));
                changes.before.extend(before.map(|value| (key, value)));
            }
        }
        changes
    }
}

/// The entries of a map that differ between two points in time.
pub(crate) struct Changes<K, V> {
    pub(crate) before: BTreeMap<K, V>,
    pub(crate) after: BTreeMap<K, V>,
}

impl<K: Ord, V> Changes<K, V> {
    /// Applies the changes to a copy of the map. Returns whether a key was added or removed.
    pub(crate) fn apply(self, map: &mut BTreeMap<K, V>) -> bool {
        let keys_differ = !self.before.keys().eq(self.after.keys());
        for key in self.before.keys() {
            map.remove(key);
        }
        map.extend(self.after);
        keys_differ
    }
}
