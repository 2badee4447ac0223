//! Sizes NodePools: grows them for unschedulable Pods, and shrinks them by their idle nodes.
//!
//! It runs here because only the scheduler has the filters and every Pod. It writes only a pool's `replicas`, and names
//! the zones or the idle node in an annotation of the same write. The cloud-controller does the rest.

mod grow;
mod shrink;
mod simulation;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::Resource as _;
use k8s_openapi::api::core::v1::{Node, Pod};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;
use trireme_client::{
    Action, Change, Controller, EventType, Informer, ListParams, ObjectKey, Patch, PatchParams, ReconcileError,
    Reconciler, SeriesRecorder, Store,
};
use trireme_node_pools::{IDLE_ANNOTATION, NodePool, ZONES_ANNOTATION, is_draining, pinned_nodes};

use self::grow::Outcome;
use crate::driver::{Dependencies, Informers};
use crate::model::{NodeInfo, PodInfo, SlimPod};

/// How often idle nodes are looked for.
const PERIOD: Duration = Duration::from_secs(5);
/// How many unschedulable Pods one round considers, by priority.
const MAX_PODS: usize = 1000;

/// Runs once the cloud-controller has installed the resource.
pub(crate) async fn run(deps: Dependencies, informers: Informers, recorder: SeriesRecorder) {
    let mut delay = Duration::from_millis(100);
    while deps.client.get_path(&format!("/apis/{}", NodePool::API_VERSION)).await.is_err() {
        tokio::time::sleep(delay).await;
        delay = (delay * 2).min(PERIOD);
    }
    let pools = Informer::<NodePool>::builder(&deps.client).start(&deps.tasks);
    let (store, key) = (pools.store(), || ObjectKey::new("", "node-pools"));
    let controller = Controller::new("autoscaler")
        .lease(&deps.lease)
        .watch(&pools, move |_| vec![key()])
        .depends_on(&informers.pods, move |change: &Change<SlimPod>| {
            Vec::from_iter((change.object().0.is_unschedulable() && !store.is_empty()).then(key))
        })
        .reads(&informers.nodes)
        .resync(PERIOD)
        .backoff(Duration::from_millis(100)..=PERIOD)
        .trace_window(deps.trace_window)
        .skip_span_without_cause();
    let autoscaler = Autoscaler { deps, informers, recorder, pools: pools.store(), idle_since: Mutex::default() };
    controller.run(1, Arc::new(autoscaler)).await;
}

struct Autoscaler {
    deps: Dependencies,
    informers: Informers,
    recorder: SeriesRecorder,
    pools: Store<NodePool>,
    /// When each node was first seen idle, by name.
    idle_since: Mutex<HashMap<String, Instant>>,
}

#[async_trait::async_trait]
impl Reconciler for Autoscaler {
    async fn reconcile(&self, _: &ObjectKey) -> Result<Action, ReconcileError> {
        let mut pools = self.pools.list();
        pools.retain(|pool| pool.metadata.deletion_timestamp.is_none());
        self.informers.storage.synced().await;
        let (nodes, pods) = (self.informers.nodes.store().list(), self.informers.pods.store().list());
        let count = |pool: &NodePool| nodes.iter().filter(|node| pool.owns(node) && !is_draining(node)).count();
        // Until the Nodes of the last decision exist, the same Pods would be counted again.
        if pools.is_empty() || pools.iter().any(|pool| count(pool) < pool.size() && pool.failure().is_none()) {
            return Ok(Action::Done);
        }
        let mut pending = Vec::from_iter(pods.iter().map(|pod| pod.0.clone()).filter(|pod| pod.is_unschedulable()));
        pending.sort_by_key(|pod| (std::cmp::Reverse(pod.priority()), pod.revision()));
        pending.truncate(MAX_PODS);
        let are_pods_waiting = !pending.is_empty() && self.grow(&pools, &pending).await?;
        let idle = self.idle_nodes(&pools, &nodes, &pods);
        if !are_pods_waiting && !nodes.iter().any(|node| is_draining(node)) {
            for (pool, node) in
                idle.iter().filter(|(pool, _)| count(pool) == pool.size() && pool.size() > pool.spec.min_size)
            {
                if self.remove(pool, node).await? {
                    break;
                }
            }
        }
        Ok(Action::Done)
    }
}

impl Autoscaler {
    /// Returns whether any of the Pods is about to get a node.
    async fn grow(&self, pools: &[Arc<NodePool>], pods: &[Arc<PodInfo>]) -> Result<bool, ReconcileError> {
        let (pools, outcomes) = grow::plan(self.informers.to_cache(), pools, pods);
        for growth in pools.iter().filter(|growth| growth.has_grown) {
            self.resize(growth.pool, growth.zones.len(), ZONES_ANNOTATION, &growth.zones.join(",")).await?;
        }
        // The reasons are the cluster autoscaler's.
        for (pod, outcome) in pods.iter().zip(&outcomes) {
            let (kind, reason, note) = match outcome {
                Outcome::Fits => continue,
                Outcome::Triggered(pool) => {
                    (EventType::Normal, "TriggeredScaleUp", format!("NodePool {pool} is adding a node"))
                }
                Outcome::NotTriggered(reasons) => (EventType::Normal, "NotTriggerScaleUp", reasons.clone()),
                Outcome::Failed(error) => (EventType::Warning, "FailedScaleUp", error.clone()),
            };
            self.recorder.event(pod.pod.as_ref(), None, kind, (reason, "Scaling"), crate::driver::truncate_note(&note));
        }
        Ok(outcomes.iter().any(|outcome| matches!(outcome, Outcome::Fits | Outcome::Triggered(_))))
    }

    /// The nodes that have been idle for their pool's `idleSeconds`.
    fn idle_nodes(
        &self,
        pools: &[Arc<NodePool>],
        nodes: &[Arc<Node>],
        pods: &[Arc<SlimPod>],
    ) -> Vec<(Arc<NodePool>, Arc<Node>)> {
        let members = nodes
            .iter()
            .filter_map(|node| Some((pools.iter().find(|pool| pool.owns(node))?, NodeInfo::new(node.clone()))));
        let mut members: HashMap<String, _> = members.map(|member| (member.1.name().to_owned(), member)).collect();
        for pod in pods {
            members.get_mut(pod.0.node_name()).into_iter().for_each(|(_, node)| node.add_pod(pod.0.clone()));
        }
        members.retain(|_, (pool, node)| shrink::is_idle(node) || pool.failure().is_some() && node.allowed_pods == 0);
        let mut idle_since = self.idle_since.lock();
        idle_since.retain(|name, _| members.contains_key(name));
        members.retain(|name, (pool, _)| {
            let since = idle_since.entry(name.clone()).or_insert_with(Instant::now);
            since.elapsed().as_secs() >= pool.spec.idle_seconds.unsigned_abs()
        });
        let mut idle = Vec::from_iter(members.into_values());
        idle.sort_by_key(|(_, node)| (node.pods().len(), node.name().to_owned()));
        idle.into_iter().map(|(pool, node)| (pool.clone(), node.node)).collect()
    }

    /// Shrinks the pool by this node. If it must stay, reports why, and checks again after another `idleSeconds`.
    async fn remove(&self, pool: &NodePool, node: &Node) -> Result<bool, ReconcileError> {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let volumes = self.informers.storage.volumes.store().list();
        let checked = if volumes
            .iter()
            .flat_map(|volume| pinned_nodes(volume))
            .collect::<HashSet<_>>()
            .contains(&name.to_owned())
        {
            Err("it holds a local volume".to_owned())
        } else {
            // The informer's copies of bound Pods lack their constraints.
            let running = ListParams::default()
                .fields(format!("spec.nodeName={name},status.phase!=Succeeded,status.phase!=Failed"));
            let pods = self.deps.client.api::<Pod>().list(&running).await?.items;
            shrink::check_pods_can_move(self.informers.to_cache(), name, pods, &mut self.informers.list_budgets())
        };
        if let Err(reason) = &checked {
            let note = crate::driver::truncate_note(&format!("The idle node stays: {reason}"));
            self.recorder.event(node, None, EventType::Normal, ("NotRemoved", "Scaling"), note);
            self.idle_since.lock().remove(name);
            return Ok(false);
        }
        self.resize(pool, pool.size() - 1, IDLE_ANNOTATION, name).await.map(|()| true)
    }

    async fn resize(
        &self,
        pool: &NodePool,
        replicas: usize,
        annotation: &str,
        value: &str,
    ) -> Result<(), ReconcileError> {
        let mut annotations = json!({ZONES_ANNOTATION: null, IDLE_ANNOTATION: null});
        annotations[annotation] = value.into();
        let metadata = json!({"resourceVersion": pool.metadata.resource_version, "annotations": annotations});
        let patch = Patch::Merge(json!({"metadata": metadata, "spec": {"replicas": replicas}}));
        self.deps.client.api::<NodePool>().patch(pool.name(), &PatchParams::default(), &patch).await?;
        tracing::info!(pool = pool.name(), from = pool.size(), to = replicas, "resized node pool");
        Ok(())
    }
}
