//! Counts the watches that a write notifies.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;
use trireme_machinery::fields;

use crate::contract::{Request, RequestInfo};

/// The watches of this server, counted by what they watch.
#[derive(Debug, Default)]
pub(super) struct Watches {
    hasher: RandomState,
    /// By the hash of group, resource, namespace and name.
    counts: Mutex<HashMap<u64, usize>>,
}

/// Counts a watch until it is dropped.
#[derive(Debug)]
pub(crate) struct Watching {
    watches: Arc<Watches>,
    of: u64,
}

// === impl Watches ===

impl Watches {
    /// Counts a watch. Returns `None` for a watch that few writes affect, such as that of one node's Pods.
    pub(super) fn begin(self: &Arc<Self>, request: &Request) -> Option<Watching> {
        let info = &request.info;
        if info.resource == "pods" && pins_node(request) {
            return None;
        }
        let of = self.hash(info, &info.namespace, &info.name);
        *self.counts.lock().entry(of).or_default() += 1;
        Some(Watching { watches: self.clone(), of })
    }

    /// How many watches a write may notify: cluster-wide ones, and those of its namespace and its object.
    pub(super) fn affected(&self, info: &RequestInfo) -> usize {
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

impl Drop for Watching {
    fn drop(&mut self) {
        let mut counts = self.watches.counts.lock();
        if let Some(count) = counts.get_mut(&self.of) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.of);
            }
        }
    }
}

fn pins_node(request: &Request) -> bool {
    let selector = request.param("fieldSelector").and_then(|text| fields::Selector::parse(text).ok());
    selector.is_some_and(|selector| selector.requires_exact("spec.nodeName").is_some_and(|node| !node.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watch(path: &str, selector: &str) -> Request {
        let mut request = Request { query: vec![("fieldSelector".into(), selector.into())], ..Request::default() };
        request.info = RequestInfo::parse("GET", path, true, request.pinned_name().as_deref());
        request
    }

    /// Upstream's table.
    #[test]
    fn counts_watchers_affected_by_a_write() {
        let watches = Arc::new(Watches::default());
        let begin = |path, selector| watches.begin(&watch(path, selector));
        let held = [
            begin("/api/v1/pods", ""),
            begin("/api/v1/namespaces/foo/pods", ""),
            begin("/api/v1/namespaces/foo/pods", "metadata.name=mypod"),
            begin("/api/v1/namespaces/bar/pods", "metadata.name=mypod"),
            begin("/apis/group/v1/namespaces/foo/pods", ""),
            begin("/apis/group/v1/namespaces/bar/pods", "metadata.name=mypod"),
        ];
        assert!(held.iter().all(Option::is_some));
        assert!(begin("/api/v1/pods", "spec.nodeName=n").is_none());
        let concerned = |method, path| watches.affected(&RequestInfo::parse(method, path, false, None));
        for (method, path, expected) in [
            ("POST", "/api/v1/namespaces/foo/pods", 2),
            ("PUT", "/api/v1/namespaces/foo/pods/mypod", 3),
            ("DELETE", "/api/v1/namespaces/foo/pods/mypod", 3),
            ("PUT", "/api/v1/namespaces/foo/pods/otherpod", 2),
            ("PUT", "/apis/group/v1/namespaces/foo/pods/mypod", 1),
            ("PUT", "/apis/group/v1/namespaces/bar/pods/mypod", 1),
        ] {
            assert_eq!(concerned(method, path), expected, "{method} {path}");
        }
        drop(held);
        assert_eq!(concerned("PUT", "/api/v1/namespaces/foo/pods/mypod"), 0);
        assert!(watches.counts.lock().is_empty());
    }
}
