//! DaemonSets: one Pod on every eligible node.

mod plan;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
use k8s_openapi::api::core::v1::Node;
use parking_lot::Mutex;
use tokio::time::Instant;
use trireme_client::{
    Action, Clock, Controller, DeleteParams, EventType, Object, ObjectKey, PostParams, ReconcileError, Reconciler,
    Store,
};
use trireme_service::backoff::exponential;

use crate::cluster::{Cluster, PODS_BY_CONTROLLER};
use crate::common::history::{self, CurrentRevision, hash_of};
use crate::common::pod_control::{PodControl, from_template};
use crate::common::waits::{self, Waits};
use crate::common::{adopt, owner, pods, revisions, selector};
use crate::slim::Pod;
use plan::{Observed, Plan};

const NAME: &str = "daemonset";
/// The maximum number of Pods that one reconcile creates or deletes.
const BURST_REPLICAS: usize = 250;
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(15 * 60);

struct DaemonSets {
    pod_control: PodControl,
    sets: Store<DaemonSet>,
    pods: Store<Pod>,
    nodes: Store<Node>,
    revisions: Store<ControllerRevision>,
    clock: Clock,
    waits: Waits,
    /// For each set and node: how many times its Pod has failed, and when the next may be created.
    failures: Mutex<HashMap<(String, String), (u32, Instant)>>,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (sets, pods, nodes, revisions) = (cluster.daemon_sets(), cluster.pods(), cluster.nodes(), cluster.revisions());
    let (sets_for_pod, sets_for_node) = (sets.store(), sets.store());
    let controller = cluster
        .controller(NAME)
        .watch(&sets, |set| vec![set.key()])
        .watch(&pods, move |pod| {
            owner::affected_keys(pod, &sets_for_pod, |set| selector::from_typed(&set.spec.selector))
        })
        .watch(&revisions, |revision| owner::controller_key::<DaemonSet>(revision).into_iter().collect())
        .depends_on(&nodes, move |change| match change {
            trireme_client::Change::Updated { old, new } if has_same_placement(old, new) => Vec::new(),
            _ => sets_for_node.list().iter().map(|s| s.key()).collect(),
        });
    let reconciler = DaemonSets {
        pod_control: PodControl {
            client: cluster.client.clone(),
            events: cluster.event_recorder("daemonset-controller"),
        },
        sets: sets.store(),
        pods: pods.store(),
        nodes: nodes.store(),
        revisions: revisions.store(),
        clock: cluster.clock.clone(),
        waits: Waits::new("daemonsets.apps"),
        failures: Mutex::default(),
    };
    (controller, Arc::new(reconciler))
}

/// Whether two versions of a node are equivalent for placing Pods.
fn has_same_placement(old: &Node, new: &Node) -> bool {
    let taints = |node: &Node| -> Vec<(String, String, Option<String>)> {
        let taints = node.spec.as_ref().and_then(|s| s.taints.as_ref());
        taints.into_iter().flatten().map(|t| (t.key.clone(), t.effect.clone(), t.value.clone())).collect()
    };
    old.metadata.labels == new.metadata.labels && taints(old) == taints(new)
}

#[async_trait::async_trait]
impl Reconciler for DaemonSets {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(set) = self.sets.get(key) else {
            self.waits.forget(key);
            return Ok(Action::Done);
        };
        let waits = self.waits.of(key);
        if selector::is_empty(&set.spec.selector) {
            let message = "This daemon set is selecting all pods. A non-empty selector is required.";
            self.pod_control.events.event(&*set, EventType::Warning, "SelectingAll", message);
            return Ok(Action::Done);
        }
        let pod_selector = selector::from_typed(&set.spec.selector);
        let mut candidates = self.pods.by_index(PODS_BY_CONTROLLER, set.uid());
        candidates.extend(self.pods.by_index(PODS_BY_CONTROLLER, &crate::cluster::orphan_index_key(&key.namespace)));
        let owned =
            adopt::claim(&self.pod_control.client, &*set, owner::classify(&*set, &pod_selector, candidates)).await?;
        let revisions = self.revisions.in_namespace(&key.namespace);
        let revisions = owner::classify(&*set, &pod_selector, revisions).owned;
        let collisions = set.status.as_ref().and_then(|s| s.collision_count);
        let current = history::current(&*set, &set.spec.template, collisions, &revisions);
        let hash = current.hash().to_owned();
        if !set.is_deleting() {
            self.ensure_revision(&set, &current).await?;
        }
        let nodes = self.nodes.list();
        let is_backing_off = |node: &str| self.is_backing_off(set.uid(), node);
        let observed = Observed {
            set: &set,
            nodes: &nodes,
            pods: &owned,
            hash: &hash,
            now: self.clock.now(),
            is_backing_off: &is_backing_off,
        };
        let plan = plan::plan(&observed);
        let is_idle = plan.create.is_empty() && plan.delete.is_empty();
        let result = self.execute(&set, plan, &hash).await;
        waits.step(&result);
        waits.min_ready(owned.iter().map(Arc::as_ref), set.spec.min_ready_seconds.unwrap_or(0), observed.now);
        if let Some(status) = plan::status(&observed) {
            let is_complete = is_idle && plan::is_complete(&set, &status);
            let mut updated = (*set).clone();
            updated.status = Some(status);
            let api = self.pod_control.client.namespaced::<DaemonSet>(&key.namespace);
            api.update_status(&PostParams::default(), &updated).await?;
            if is_complete {
                waits::mark_complete();
            }
        }
        result?;
        self.prune_history(&set, &current, &owned).await?;
        Ok(self.requeue_after(&set, &owned).map_or(Action::Done, Action::RequeueAfter))
    }
}

impl DaemonSets {
    /// Ensures that the current template's revision exists and is the newest.
    async fn ensure_revision(&self, set: &DaemonSet, current: &CurrentRevision) -> Result<(), ReconcileError> {
        let on_collision = || {
            let mut set = set.clone();
            *set.status.get_or_insert_default().collision_count.get_or_insert(0) += 1;
            set
        };
        Ok(revisions::ensure_current(&self.pod_control.client, set, current, on_collision).await?)
    }

    async fn execute(&self, set: &DaemonSet, plan: Plan, hash: &str) -> Result<(), ReconcileError> {
        for (pod, node) in &plan.terminated {
            let key = pod.key();
            if pods::phase(pod) == "Failed" {
                self.record_failure(set.uid(), node);
                let message = format!("Found failed daemon pod {key} on node {node}, will try to kill it");
                self.pod_control.events.event(set, EventType::Warning, "FailedDaemonPod", message);
            } else {
                let message = format!("Found succeeded daemon pod {key} on node {node}, will try to delete it");
                self.pod_control.events.event(set, EventType::Normal, "SucceededDaemonPod", message);
            }
        }
        let nodes: Vec<String> = plan.create.into_iter().take(BURST_REPLICAS).collect();
        let build_pod = |n: usize| from_template(&plan::template_for(set, hash, &nodes[n]), set);
        self.pod_control.create(set, nodes.len(), || true, build_pod).await?;
        let delete: Vec<_> = plan.delete.into_iter().take(BURST_REPLICAS).collect();
        self.pod_control.delete(set, &delete).await?;
        Ok(())
    }

    async fn prune_history(
        &self,
        set: &DaemonSet,
        current: &CurrentRevision,
        owned: &[Arc<Pod>],
    ) -> Result<(), ReconcileError> {
        let live: BTreeSet<String> = owned.iter().map(|p| hash_of(&p.metadata).to_owned()).collect();
        let api = self.pod_control.client.namespaced::<ControllerRevision>(set.key().namespace);
        for old in history::prunable(&current.old, set.spec.revision_history_limit, &live) {
            match api.delete(&old.key().name, &DeleteParams::uid(old.uid())).await {
                Err(error) if error.is_not_found() => {}
                other => drop(other?),
            }
        }
        Ok(())
    }

    fn is_backing_off(&self, set_uid: &str, node: &str) -> bool {
        let failures = self.failures.lock();
        failures.get(&(set_uid.to_owned(), node.to_owned())).is_some_and(|(_, until)| *until > Instant::now())
    }

    fn record_failure(&self, set_uid: &str, node: &str) {
        let now = Instant::now();
        let mut failures = self.failures.lock();
        failures.retain(|_, (_, until)| now.saturating_duration_since(*until) < 2 * MAX_BACKOFF);
        let entry = failures.entry((set_uid.to_owned(), node.to_owned())).or_insert((0, now));
        *entry = (entry.0 + 1, now + exponential(INITIAL_BACKOFF, MAX_BACKOFF, entry.0));
    }

    fn requeue_after(&self, set: &DaemonSet, owned: &[Arc<Pod>]) -> Option<Duration> {
        let seconds = set.spec.min_ready_seconds.unwrap_or(0);
        let ready = pods::next_available_time(owned.iter().map(Arc::as_ref), seconds, self.clock.now());
        let now = Instant::now();
        let failures = self.failures.lock();
        let backoffs = failures.iter().filter(|((uid, _), (_, until))| uid == set.uid() && *until > now);
        backoffs.map(|(_, (_, until))| until.saturating_duration_since(now)).chain(ready).min()
    }
}
