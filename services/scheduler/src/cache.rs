//! The scheduler's view of the cluster: nodes, their Pods, and the Pods that it has just placed.
//!
//! A placed Pod is *assumed*: it counts against its node's resources at once, before the binding appears in the watch. The
//! watch event confirms it, and a failed binding removes it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;

use crate::model::{LabelMap, NodeInfo, PodInfo, Storage};
use crate::snapshot::Snapshot;

/// The scheduler's view of the cluster.
#[derive(Debug, Default)]
pub struct Cache {
    nodes: BTreeMap<String, Arc<NodeInfo>>,
    /// Pods by UID, including those on unknown nodes.
    pods: HashMap<String, Placed>,
    /// Preempting Pods by UID, with their nominated nodes.
    nominated: HashMap<String, (Arc<PodInfo>, String)>,
    namespaces: Arc<BTreeMap<String, LabelMap>>,
    storage: Arc<Storage>,
}

#[derive(Debug)]
struct Placed {
    pod: Arc<PodInfo>,
    node: String,
    assumed: bool,
}

// === impl Cache ===

impl Cache {
    /// Adds or updates a node.
    pub fn set_node(&mut self, node: Arc<Node>) {
        let mut info = NodeInfo::new(node);
        match self.nodes.get(info.name()) {
            Some(existing) => existing.pods().iter().for_each(|pod| info.add_pod(pod.clone())),
            None => {
                let here = self.pods.values().filter(|placed| placed.node == info.name());
                let mut here: Vec<Arc<PodInfo>> = here.map(|placed| placed.pod.clone()).collect();
                here.sort_by(|a, b| a.uid().cmp(b.uid()));
                here.into_iter().for_each(|pod| info.add_pod(pod));
            }
        }
        self.nodes.insert(info.name().to_owned(), Arc::new(info));
    }

    /// Removes a node.
    pub fn remove_node(&mut self, name: &str) {
        self.nodes.remove(name);
    }

    /// The cached node.
    pub fn node(&self, name: &str) -> Option<&Arc<NodeInfo>> {
        self.nodes.get(name)
    }

    /// Adds or updates a bound Pod, which may have been assumed.
    pub fn set_pod(&mut self, pod: Arc<PodInfo>) {
        let node = pod.node_name().to_owned();
        self.place(pod, node, false);
    }

    /// Counts a Pod against a node while its binding is in flight.
    pub fn assume(&mut self, pod: Arc<PodInfo>, node: &str) {
        self.place(pod, node.to_owned(), true);
    }

    /// Removes an assumed Pod after its binding has failed. A Pod that was seen bound meanwhile stays.
    pub fn forget(&mut self, uid: &str) {
        if self.pods.get(uid).is_some_and(|placed| placed.assumed) {
            self.remove_pod(uid);
        }
    }

    /// Removes all assumed Pods, because another scheduler has taken over.
    pub fn forget_all(&mut self) {
        let assumed: Vec<String> =
            self.pods.iter().filter(|(_, placed)| placed.assumed).map(|(uid, _)| uid.clone()).collect();
        assumed.iter().for_each(|uid| {
            self.remove_pod(uid);
        });
    }

    /// Whether a pod is assumed.
    pub fn is_assumed(&self, uid: &str) -> bool {
        self.pods.get(uid).is_some_and(|placed| placed.assumed)
    }

    /// A bound or assumed pod.
    pub fn pod(&self, uid: &str) -> Option<&Arc<PodInfo>> {
        self.pods.get(uid).map(|placed| &placed.pod)
    }

    /// Reserves the node's resources for a preempting Pod against Pods of equal or lower priority.
    pub fn nominate(&mut self, pod: Arc<PodInfo>, node: &str) {
        self.nominated.insert(pod.uid().to_owned(), (pod, node.to_owned()));
    }

    /// Removes a Pod's nomination.
    pub fn unnominate(&mut self, uid: &str) {
        self.nominated.remove(uid);
    }

    /// Removes a Pod.
    pub fn remove_pod(&mut self, uid: &str) -> Option<Arc<PodInfo>> {
        let placed = self.pods.remove(uid)?;
        if let Some(node) = self.nodes.get_mut(&placed.node) {
            Arc::make_mut(node).remove_pod(uid);
        }
        Some(placed.pod)
    }

    fn place(&mut self, pod: Arc<PodInfo>, node: String, assumed: bool) {
        self.remove_pod(pod.uid());
        if let Some(info) = self.nodes.get_mut(&node) {
            Arc::make_mut(info).add_pod(pod.clone());
        }
        self.pods.insert(pod.uid().to_owned(), Placed { pod, node, assumed });
    }

    /// Records a namespace's labels.
    pub fn set_namespace(&mut self, name: &str, labels: Option<&LabelMap>) {
        Arc::make_mut(&mut self.namespaces).insert(name.to_owned(), labels.cloned().unwrap_or_default());
    }

    /// Removes a namespace.
    pub fn remove_namespace(&mut self, name: &str) {
        Arc::make_mut(&mut self.namespaces).remove(name);
    }

    /// The storage objects.
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// The storage objects, to change them. This copies them if a snapshot is still alive.
    pub fn storage_mut(&mut self) -> &mut Storage {
        Arc::make_mut(&mut self.storage)
    }

    /// A snapshot in which nominated Pods of equal or higher priority count against their nodes.
    pub fn snapshot_for(&self, pod: &PodInfo) -> Snapshot {
        let mut snapshot = self.snapshot();
        for (uid, (other, node)) in &self.nominated {
            let counts = uid != pod.uid() && other.priority() >= pod.priority() && !self.pods.contains_key(uid);
            if let Some(node) = snapshot.node(node).filter(|_| counts) {
                let mut with = NodeInfo::clone(node);
                with.add_pod(other.clone());
                snapshot = snapshot.with_node(with);
            }
        }
        snapshot
    }

    /// A snapshot of the cluster.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::new(self.nodes.values().cloned().collect(), self.namespaces.clone())
            .with_storage(self.storage.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{node, pod};

    #[test]
    fn an_assumed_pod_counts_until_forgotten() {
        let mut cache = Cache::default();
        cache.set_node(node("n1").build());
        let placed = pod("p").cpu("1").info();
        cache.assume(placed.clone(), "n1");
        let used = |cache: &Cache| cache.snapshot().node("n1").unwrap().requested().milli_cpu;
        assert_eq!(used(&cache), 1000);
        cache.set_pod(pod("p").cpu("1").on("n1").info());
        assert_eq!(used(&cache), 1000);
        cache.forget(placed.uid());
        assert_eq!(used(&cache), 1000, "a confirmed pod is not forgotten");
        cache.remove_pod(placed.uid());
        assert_eq!(used(&cache), 0);
        cache.assume(placed.clone(), "n1");
        cache.forget(placed.uid());
        assert_eq!(used(&cache), 0);
    }

    #[test]
    fn nominated_pods_count_against_lower_priorities() {
        let mut cache = Cache::default();
        cache.set_node(node("n1").build());
        cache.nominate(pod("high").cpu("3").priority(9).info(), "n1");
        let used = |name: &str, priority| {
            let snapshot = cache.snapshot_for(&pod(name).priority(priority).info());
            snapshot.node("n1").unwrap().requested().milli_cpu
        };
        assert_eq!(used("low", 1), 3000);
        assert_eq!(used("higher", 10), 0);
        assert_eq!(used("high", 9), 0);
    }

    #[test]
    fn a_new_node_gets_its_cached_pods() {
        let mut cache = Cache::default();
        cache.set_pod(pod("p").cpu("2").on("n1").info());
        cache.set_node(node("n1").build());
        assert_eq!(cache.snapshot().node("n1").unwrap().requested().milli_cpu, 2000);
        cache.set_node(node("n1").label("a", "b").build());
        assert_eq!(cache.snapshot().node("n1").unwrap().requested().milli_cpu, 2000);
        cache.remove_node("n1");
        assert!(cache.snapshot().nodes().is_empty());
    }
}
