//! Counts the watches that a write notifies.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;
use trireme_machinery::fields;

use crate::types::{Request, RequestInfo};

/// The watches of this server, counted by what they watch.
#[derive(Debug, Default)]
pub(super) struct WatchTracker {
    hasher: RandomState,
    /// By the hash of group, resource, namespace and name.
    counts: Mutex<HashMap<u64, usize>>,
}

/// Counts a watch until it is dropped.
#[derive(Debug)]
pub(crate) struct WatchGuard {
    watches: Arc<WatchTracker>,
    key: u64,
}

// === impl WatchTracker ===

impl WatchTracker {
    /// Counts a watch. Returns `None` for a watch that few writes affect, such as that of one node's Pods.
    pub(super) fn register(self: &Arc<Self>, request: &Request) -> Option<WatchGuard> {
        let info = &request.info;
        if info.resource == "pods" && selects_one_node(request) {
            return None;
        }
        let key = self.hash(info, &info.namespace, &info.name);
        *self.counts.lock().entry(key).or_default() += 1;
        Some(WatchGuard { watches: self.clone(), key })
    }

    /// How many watches a write may notify: cluster-wide ones, and those of its namespace and its object.
    pub(super) fn interested_watch_count(&self, info: &RequestInfo) -> usize {
        let mut hashes = [Some(self.hash(info, "", "")), None, None];
        if !info.namespace.is_empty() {
            hashes[1] = Some(self.hash(info, &info.namespace, ""));
        }
        if !info.name.is_empty() {
            hashes[2] = Some(self.hash(info, &info.namespace, &info.name));
        }
        let counts = self.counts.lock();
        hashes.into_iter().flatten().filter_map(|hash| counts.get(&hash)).sum()
    }

    fn hash(&self, info: &RequestInfo, namespace: &str, name: &str) -> u64 {
        self.hasher.hash_one((&*info.group, &*info.resource, namespace, name))
    }
}

impl Drop for WatchGuard {
    fn drop(&mut self) {
        let mut counts = self.watches.counts.lock();
        if let Some(count) = counts.get_mut(&self.key) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.key);
            }
        }
    }
}

fn selects_one_node(request: &Request) -> bool {
    let selector = request.param("fieldSelector").and_then(|text| fields::Selector::parse(text).ok());
    selector.is_some_and(|selector| selector.requires_exact("spec.nodeName").is_some_and(|node| !node.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watch(path: &str, selector: &str) -> Request {
        let mut request = Request { query: vec![("fieldSelector".into(), selector.into())], ..Request::default() };
        request.info = RequestInfo::parse("GET", path, true, request.selected_name().as_deref());
        request
    }

    /// Based on upstream's test table.
    #[test]
    fn counts_watchers_affected_by_a_write() {
        let watches = Arc::new(WatchTracker::default());
        let register = |path, selector| watches.register(&watch(path, selector));
        let guards = [
            register("/api/v1/pods", ""),
            register("/api/v1/namespaces/foo/pods", ""),
            register("/api/v1/namespaces/foo/pods", "metadata.name=mypod"),
            register("/api/v1/namespaces/bar/pods", "metadata.name=mypod"),
            register("/apis/group/v1/namespaces/foo/pods", ""),
            register("/apis/group/v1/namespaces/bar/pods", "metadata.name=mypod"),
        ];
        assert!(guards.iter().all(Option::is_some));
        assert!(register("/api/v1/pods", "spec.nodeName=n").is_none());
        let affected = |method, path| watches.interested_watch_count(&RequestInfo::parse(method, path, false, None));
        for (method, path, expected) in [
            ("POST", "/api/v1/namespaces/foo/pods", 2),
            ("PUT", "/api/v1/namespaces/foo/pods/mypod", 3),
            ("DELETE", "/api/v1/namespaces/foo/pods/mypod", 3),
            ("PUT", "/api/v1/namespaces/foo/pods/otherpod", 2),
            ("PUT", "/apis/group/v1/namespaces/foo/pods/mypod", 1),
            ("PUT", "/apis/group/v1/namespaces/bar/pods/mypod", 1),
        ] {
            assert_eq!(affected(method, path), expected, "{method} {path}");
        }
        drop(guards);
        assert_eq!(affected("PUT", "/api/v1/namespaces/foo/pods/mypod"), 0);
        assert!(watches.counts.lock().is_empty());
    }
}
