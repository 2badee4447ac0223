//! The scheduler's view of the cluster: nodes, their Pods, and the Pods that it has just placed.
//!
//! A scheduled Pod is *assumed*: it counts against its node's resources at once, before the binding appears in the
//! watch. The watch event confirms it, and a failed binding removes it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;

use crate::devices::Devices;
use crate::model::{LabelMap, NodeInfo, PodInfo, Storage};
use crate::snapshot::Snapshot;

/// The scheduler's view of the cluster.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    snapshot: Snapshot,
    /// Pods by UID, including those on unknown nodes.
    pods: HashMap<String, PodState>,
    /// The node names and UIDs of the Pods on unknown nodes.
    orphans: BTreeSet<(String, String)>,
    /// Preempting Pods by UID, with their nominated nodes.
    nominated: HashMap<String, (Arc<PodInfo>, String)>,
}

#[derive(Debug)]
struct PodState {
    pod: Arc<PodInfo>,
    node: String,
    assumed: bool,
}

// === impl Cache ===

impl Cache {
    /// Adds or updates a node.
    pub(crate) fn set_node(&mut self, node: Arc<Node>) {
        let mut info = NodeInfo::new(node);
        match self.snapshot.node(info.name()) {
            Some(existing) => existing.pods().iter().for_each(|pod| info.add_pod(pod.clone())),
            None => self.adopt_orphans(info.name()).into_iter().for_each(|pod| info.add_pod(pod)),
        }
        self.snapshot.set_node(info);
    }

    fn adopt_orphans(&mut self, node: &str) -> Vec<Arc<PodInfo>> {
        let range = self.orphans.range((node.to_owned(), String::new())..);
        let adopted: Vec<_> = range.take_while(|(name, _)| name == node).cloned().collect();
        adopted.iter().for_each(|orphan| {
            self.orphans.remove(orphan);
        });
        adopted.iter().filter_map(|(_, uid)| self.pod(uid).cloned()).collect()
    }

    /// Removes a node.
    pub(crate) fn remove_node(&mut self, name: &str) {
        if let Some(node) = self.snapshot.remove_node(name) {
            self.orphans.extend(node.pods().iter().map(|pod| (name.to_owned(), pod.uid().to_owned())));
        }
    }

    /// The cached node.
    pub(crate) fn node(&self, name: &str) -> Option<&Arc<NodeInfo>> {
        self.snapshot.node(name)
    }

    /// Adds or updates a bound Pod, which may have been assumed.
    pub(crate) fn set_pod(&mut self, pod: Arc<PodInfo>) {
        let node = pod.node_name().to_owned();
        self.insert_pod(pod, node, false);
    }

    /// Counts a Pod against a node while its binding is in flight.
    pub(crate) fn assume(&mut self, pod: Arc<PodInfo>, node: &str) {
        self.insert_pod(pod, node.to_owned(), true);
    }

    /// Removes an assumed Pod after its binding has failed. A Pod that was seen bound meanwhile stays.
    pub(crate) fn forget(&mut self, uid: &str) {
        if self.pods.get(uid).is_some_and(|state| state.assumed) {
            self.remove_pod(uid);
        }
    }

    /// Removes all assumed Pods, because another scheduler has taken over.
    pub(crate) fn forget_all(&mut self) {
        let assumed: Vec<String> =
            self.pods.iter().filter(|(_, state)| state.assumed).map(|(uid, _)| uid.clone()).collect();
        assumed.iter().for_each(|uid| {
            self.remove_pod(uid);
        });
    }

    /// Whether a pod is assumed.
    pub(crate) fn is_assumed(&self, uid: &str) -> bool {
        self.pods.get(uid).is_some_and(|state| state.assumed)
    }

    /// A bound or assumed pod.
    pub(crate) fn pod(&self, uid: &str) -> Option<&Arc<PodInfo>> {
        self.pods.get(uid).map(|state| &state.pod)
    }

    /// Reserves the node's resources for a preempting Pod against Pods of equal or lower priority.
    pub(crate) fn nominate(&mut self, pod: Arc<PodInfo>, node: &str) {
        self.nominated.insert(pod.uid().to_owned(), (pod, node.to_owned()));
    }

    /// Removes a Pod's nomination.
    pub(crate) fn unnominate(&mut self, uid: &str) {
        self.nominated.remove(uid);
    }

    /// Removes a Pod.
    pub(crate) fn remove_pod(&mut self, uid: &str) -> Option<Arc<PodInfo>> {
        let state = self.pods.remove(uid)?;
        if !self.snapshot.remove_pod(&state.node, &state.pod) {
            self.orphans.remove(&(state.node, uid.to_owned()));
        }
        Some(state.pod)
    }

    fn insert_pod(&mut self, pod: Arc<PodInfo>, node: String, assumed: bool) {
        self.remove_pod(pod.uid());
        if !self.snapshot.add_pod(&node, &pod) {
            self.orphans.insert((node.clone(), pod.uid().to_owned()));
        }
        self.pods.insert(pod.uid().to_owned(), PodState { pod, node, assumed });
    }

    /// Records a namespace's labels.
    pub(crate) fn set_namespace(&mut self, name: &str, labels: Option<&LabelMap>) {
        self.snapshot.set_namespace(name, Some(labels.cloned().unwrap_or_default()));
    }

    /// Removes a namespace.
    pub(crate) fn remove_namespace(&mut self, name: &str) {
        self.snapshot.set_namespace(name, None);
    }

    /// The storage objects.
    pub(crate) fn storage(&self) -> &Storage {
        self.snapshot.storage()
    }

    /// Mutable access to the storage objects. This copies them if a snapshot is still alive.
    pub(crate) fn storage_mut(&mut self) -> &mut Storage {
        self.snapshot.storage_mut()
    }

    pub(crate) fn devices(&self) -> &Devices {
        self.snapshot.devices()
    }

    pub(crate) fn devices_mut(&mut self) -> &mut Devices {
        self.snapshot.devices_mut()
    }

    /// Calls `read` with a snapshot in which nominated Pods of equal or higher priority count against their nodes.
    pub(crate) fn with_snapshot_for<T>(&mut self, pod: &PodInfo, read: impl FnOnce(&Snapshot) -> T) -> T {
        let nominated = self.nominated_ahead_of(pod);
        for (other, node) in &nominated {
            self.snapshot.add_pod(node, other);
        }
        let result = read(&self.snapshot);
        for (other, node) in &nominated {
            self.snapshot.remove_pod(node, other);
        }
        result
    }

    /// The nominated Pods that take precedence over this one, with their nodes.
    fn nominated_ahead_of(&self, pod: &PodInfo) -> Vec<(Arc<PodInfo>, String)> {
        let takes_precedence = |other: &PodInfo| {
            other.uid() != pod.uid() && other.priority() >= pod.priority() && !self.pods.contains_key(other.uid())
        };
        self.nominated.values().filter(|(other, _)| takes_precedence(other)).cloned().collect()
    }

    /// A snapshot of the cluster. The next change copies the cluster if the snapshot is still alive.
    #[cfg(test)]
    pub(crate) fn snapshot(&self) -> Snapshot {
        self.snapshot.clone()
    }

    /// Frees the counts that were not used since the previous call, and the capacity that removed Pods have left.
    pub(crate) fn evict_idle(&mut self) {
        self.snapshot.evict_idle();
        self.pods.shrink_to(2 * self.pods.len());
        self.nominated.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{node, pod};

    #[test]
    fn nodes_are_listed_by_name_through_every_change() {
        let mut cache = Cache::default();
        let listed = |snapshot: &Snapshot| -> Vec<String> {
            snapshot.nodes().map(|node| format!("{}{}", node.name(), node.pods().len())).collect()
        };
        ["c", "d", "a", "b"].into_iter().for_each(|name| cache.set_node(node(name).build()));
        assert_eq!(listed(&cache.snapshot()), ["a0", "b0", "c0", "d0"]);
        cache.remove_node("c");
        assert_eq!(listed(&cache.snapshot()), ["a0", "b0", "d0"]);
        cache.set_pod(pod("p").on_node("b").info());
        assert_eq!(listed(&cache.snapshot()), ["a0", "b1", "d0"]);
        let mut reversed = Vec::from_iter(cache.snapshot().nodes().cloned());
        reversed.reverse();
        assert_eq!(listed(&Snapshot::new(reversed, Arc::default())), ["d0", "b1", "a0"]);
    }

    #[test]
    fn an_assumed_pod_counts_until_forgotten() {
        let mut cache = Cache::default();
        cache.set_node(node("n1").build());
        let assumed = pod("p").cpu("1").info();
        cache.assume(assumed.clone(), "n1");
        let used = |cache: &Cache| cache.snapshot().node("n1").unwrap().requested().milli_cpu;
        assert_eq!(used(&cache), 1000);
        cache.set_pod(pod("p").cpu("1").on_node("n1").info());
        assert_eq!(used(&cache), 1000);
        cache.forget(assumed.uid());
        assert_eq!(used(&cache), 1000, "a confirmed pod is not forgotten");
        cache.remove_pod(assumed.uid());
        assert_eq!(used(&cache), 0);
        cache.assume(assumed.clone(), "n1");
        cache.forget(assumed.uid());
        assert_eq!(used(&cache), 0);
    }

    #[test]
    fn nominated_pods_count_against_lower_priorities() {
        let mut cache = Cache::default();
        cache.set_node(node("n1").build());
        cache.nominate(pod("high").cpu("3").priority(9).info(), "n1");
        let mut used = |name: &str, priority| {
            let snapshot = cache.with_snapshot_for(&pod(name).priority(priority).info(), Clone::clone);
            snapshot.node("n1").unwrap().requested().milli_cpu
        };
        assert_eq!(used("low", 1), 3000);
        assert_eq!(used("higher", 10), 0);
        assert_eq!(used("high", 9), 0);
    }

    #[test]
    fn a_new_node_gets_its_cached_pods() {
        let mut cache = Cache::default();
        cache.set_pod(pod("p").cpu("2").on_node("n1").info());
        cache.set_node(node("n1").build());
        assert_eq!(cache.snapshot().node("n1").unwrap().requested().milli_cpu, 2000);
        cache.set_node(node("n1").label("a", "b").build());
        assert_eq!(cache.snapshot().node("n1").unwrap().requested().milli_cpu, 2000);
        cache.remove_node("n1");
        assert!(cache.snapshot().nodes().next().is_none());
    }
}
