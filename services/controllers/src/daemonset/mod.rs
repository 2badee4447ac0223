//! DaemonSets: a pod on every node that fits.

mod plan;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
use k8s_openapi::api::core::v1::Node;
use parking_lot::Mutex;
use tokio::time::Instant;
use trireme_client::backoff::exponential;
use trireme_client::{
    Action, Clock, Controller, DeleteParams, EventType, Object, ObjectKey, PostParams, ReconcileError, Reconciler,
    Store,
};

use crate::cluster::{Cluster, POD_CONTROLLER};
use crate::common::history::{self, Current, hash_of};
use crate::common::podmaker::{PodMaker, from_template};
use crate::common::{adopt, owner, pods, revisions, selector};
use crate::slim::Pod;
use plan::{Observed, Plan};

const NAME: &str = "daemonset";
/// The most Pods that one reconciliation creates or deletes.
const BURST: usize = 250;
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(15 * 60);

struct DaemonSets {
    maker: PodMaker,
    sets: Store<DaemonSet>,
    pods: Store<Pod>,
    nodes: Store<Node>,
    revisions: Store<ControllerRevision>,
    clock: Clock,
    /// For each set and node: how often its Pod has failed, and when the next may be created.
    failures: Mutex<HashMap<(String, String), (u32, Instant)>>,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (sets, pods, nodes, revisions) = (cluster.daemon_sets(), cluster.pods(), cluster.nodes(), cluster.revisions());
    let (of_pod, of_node) = (sets.store(), sets.store());
    let controller = cluster
        .controller(NAME)
        .watch(&sets, |set| vec![set.key()])
        .watch(&pods, move |pod| owner::concerned(pod, &of_pod, |set| selector::of(&set.spec.selector)))
        .watch(&revisions, |revision| owner::controller_key::<DaemonSet>(revision).into_iter().collect())
        .depends_on(&nodes, move |change| match change {
            trireme_client::Change::Updated { old, new } if same_for_pods(old, new) => Vec::new(),
            _ => of_node.list().iter().map(|s| s.key()).collect(),
        });
    let reconciler = DaemonSets {
        maker: PodMaker { client: cluster.client.clone(), events: cluster.events("daemonset-controller") },
        sets: sets.store(),
        pods: pods.store(),
        nodes: nodes.store(),
        revisions: revisions.store(),
        clock: cluster.clock.clone(),
        failures: Mutex::default(),
    };
    (controller, Arc::new(reconciler))
}

/// Whether two versions of a node are equivalent for placing Pods.
fn same_for_pods(old: &Node, new: &Node) -> bool {
    let taints = |node: &Node| -> Vec<(String, String, Option<String>)> {
        let taints = node.spec.as_ref().and_then(|s| s.taints.as_ref());
        taints.into_iter().flatten().map(|t| (t.key.clone(), t.effect.clone(), t.value.clone())).collect()
    };
    old.metadata.labels == new.metadata.labels && taints(old) == taints(new)
}

#[async_trait::async_trait]
impl Reconciler for DaemonSets {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(set) = self.sets.get(key) else { return Ok(Action::Done) };
        if selector::is_empty(&set.spec.selector) {
            let text = "This daemon set is selecting all pods. A non-empty selector is required.";
            self.maker.events.event(&*set, EventType::Warning, "SelectingAll", text);
            return Ok(Action::Done);
        }
        let wanted = selector::of(&set.spec.selector);
        let mut known = self.pods.by_index(POD_CONTROLLER, set.uid());
        known.extend(self.pods.by_index(POD_CONTROLLER, &crate::cluster::orphans_of(&key.namespace)));
        let own = adopt::settle(&self.maker.client, &*set, owner::sort(&*set, &wanted, known)).await?;
        let revisions = self.revisions.in_namespace(&key.namespace);
        let revisions = owner::sort(&*set, &wanted, revisions).mine;
        let collisions = set.status.as_ref().and_then(|s| s.collision_count);
        let current = history::current(&*set, &set.spec.template, collisions, &revisions);
        let hash = current.hash().to_owned();
        if !set.is_deleting() {
            self.keep(&set, &current).await?;
        }
        let nodes = self.nodes.list();
        let backing_off = |node: &str| self.is_backing_off(set.uid(), node);
        let observed = Observed {
            set: &set,
            nodes: &nodes,
            pods: &own,
            hash: &hash,
            now: self.clock.now(),
            backing_off: &backing_off,
        };
        let done = self.execute(&set, plan::plan(&observed), &hash).await;
        if let Some(status) = plan::status(&observed) {
            let mut updated = (*set).clone();
            updated.status = Some(status);
            let api = self.maker.client.namespaced::<DaemonSet>(&key.namespace);
            api.update_status(&PostParams::default(), &updated).await?;
        }
        done?;
        self.forget_history(&set, &current, &own).await?;
        Ok(self.requeue_after(&set, &own).map_or(Action::Done, Action::RequeueAfter))
    }
}

impl DaemonSets {
    /// Ensures that the current template's revision exists and is the newest.
    async fn keep(&self, set: &DaemonSet, current: &Current) -> Result<(), ReconcileError> {
        let collided = || {
            let mut set = set.clone();
            *set.status.get_or_insert_default().collision_count.get_or_insert(0) += 1;
            set
        };
        Ok(revisions::store(&self.maker.client, set, current, collided).await?)
    }

    async fn execute(&self, set: &DaemonSet, plan: Plan, hash: &str) -> Result<(), ReconcileError> {
        for (pod, node) in &plan.terminated {
            let key = pod.key();
            if pods::phase(pod) == "Failed" {
                self.record_failure(set.uid(), node);
                let text = format!("Found failed daemon pod {key} on node {node}, will try to kill it");
                self.maker.events.event(set, EventType::Warning, "FailedDaemonPod", text);
            } else {
                let text = format!("Found succeeded daemon pod {key} on node {node}, will try to delete it");
                self.maker.events.event(set, EventType::Normal, "SucceededDaemonPod", text);
            }
        }
        let nodes: Vec<String> = plan.create.into_iter().take(BURST).collect();
        let should_create = |n: usize| from_template(&plan::template_for(set, hash, &nodes[n]), set);
        self.maker.create(set, nodes.len(), || true, should_create).await?;
        let delete: Vec<_> = plan.delete.into_iter().take(BURST).collect();
        self.maker.delete(set, &delete).await?;
        Ok(())
    }

    async fn forget_history(&self, set: &DaemonSet, current: &Current, own: &[Arc<Pod>]) -> Result<(), ReconcileError> {
        let live: BTreeSet<String> = own.iter().map(|p| hash_of(&p.metadata).to_owned()).collect();
        let api = self.maker.client.namespaced::<ControllerRevision>(set.key().namespace);
        for old in history::superfluous(&current.old, set.spec.revision_history_limit, &live) {
            match api.delete(&old.key().name, &DeleteParams::uid(old.uid())).await {
                Err(error) if error.is_not_found() => {}
                other => drop(other?),
            }
        }
        Ok(())
    }

    fn is_backing_off(&self, set: &str, node: &str) -> bool {
        let failures = self.failures.lock();
        failures.get(&(set.to_owned(), node.to_owned())).is_some_and(|(_, until)| *until > Instant::now())
    }

    fn record_failure(&self, set: &str, node: &str) {
        let now = Instant::now();
        let mut failures = self.failures.lock();
        failures.retain(|_, (_, until)| now.saturating_duration_since(*until) < 2 * MAX_BACKOFF);
        let entry = failures.entry((set.to_owned(), node.to_owned())).or_insert((0, now));
        *entry = (entry.0 + 1, now + exponential(INITIAL_BACKOFF, MAX_BACKOFF, entry.0));
    }

    fn requeue_after(&self, set: &DaemonSet, own: &[Arc<Pod>]) -> Option<Duration> {
        let seconds = set.spec.min_ready_seconds.unwrap_or(0);
        let ready = pods::next_available(own.iter().map(Arc::as_ref), seconds, self.clock.now());
        let now = Instant::now();
        let failures = self.failures.lock();
        let waits = failures.iter().filter(|((uid, _), (_, until))| uid == set.uid() && *until > now);
        waits.map(|(_, (_, until))| until.saturating_duration_since(now)).chain(ready).min()
    }
}
