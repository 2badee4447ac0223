//! Maintains the replicas of ReplicaSets and ReplicationControllers.

mod kinds;
mod plan;

use std::sync::Arc;
use std::time::Duration;

use trireme_client::{Action, Clock, Controller, ObjectKey, PostParams, ReconcileError, Reconciler, Store};

use crate::cluster::{BY_OWNER, Cluster, PODS_BY_CONTROLLER, candidate_pods};
use crate::common::pod_control::PodControl;
use crate::common::waits::{self, Waits};
use crate::common::{adopt, owner, pods};
use crate::slim::Pod;
use kinds::Replicated;

/// When to check a set again if its first Pods never appear in the informer.
const FIRST_PODS_TIMEOUT: Duration = Duration::from_secs(10);

struct Replicas<K> {
    pod_control: PodControl,
    sets: Store<K>,
    pods: Store<Pod>,
    clock: Clock,
    waits: Waits,
}

/// Builds the controller and the reconciler of a kind.
pub(crate) fn controller<K: Replicated>(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let pod_control = PodControl { client: cluster.client.clone(), events: cluster.event_recorder(K::COMPONENT) };
    let (sets, pods) = (K::informer(cluster), cluster.pods());
    let set_store = sets.store();
    let controller = cluster
        .controller(K::NAME)
        .watch(&sets, |set| vec![set.key()])
        .watch(&pods, move |pod| owner::affected_keys(pod, &set_store, K::selector));
    let reconciler = Replicas {
        pod_control,
        sets: sets.store(),
        pods: pods.store(),
        clock: cluster.clock.clone(),
        waits: Waits::new(K::RESOURCE),
    };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl<K: Replicated> Reconciler for Replicas<K> {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(object) = self.sets.get(key) else {
            self.waits.forget(key);
            return Ok(Action::Done);
        };
        let waits = self.waits.of(key);
        let (set, selector) = (object.as_set(), object.selector());
        let candidates = candidate_pods(&self.pods, &*object);
        let is_initial = candidates.is_empty() && set.status.as_ref().is_none_or(|status| status.replicas == 0);
        let (active, inactive): (Vec<_>, Vec<_>) = candidates.into_iter().partition(|p| pods::is_active(p));
        let classified = owner::classify(&*object, &selector, active);
        let active = adopt::claim(&self.pod_control.client, &*object, classified).await?;
        let terminating = K::COUNTS_TERMINATING.then(|| {
            owner::classify(&*object, &selector, inactive).owned.iter().filter(|p| pods::is_terminating(p)).count()
        });

        let now = self.clock.now();
        // Only a scale-down needs them, and in a split shard they may have to be decompressed.
        let has_surplus = active.len() > plan::desired_replicas(&set);
        let related = if has_surplus { self.related_pods(&*object) } else { Vec::new() };
        let plan = plan::plan(&set, &active, &related, now);
        let template = set.spec.template.clone().unwrap_or_default();
        // A set that has changed meanwhile is already queued again.
        let should_continue = || {
            let latest = self.sets.get(key);
            latest.is_some_and(|set| set.uid() == object.uid() && set.meta().generation == object.meta().generation)
        };
        let result = async {
            self.pod_control.create_replicas(&*object, plan.create, should_continue, &template).await?;
            self.pod_control.delete(&*object, &plan.delete).await
        }
        .await;
        waits.requests(result.as_ref().err());
        waits.min_ready(active.iter().map(Arc::as_ref), set.spec.min_ready_seconds.unwrap_or(0), now);
        let failure = result.as_ref().err().map(ToString::to_string);
        if is_initial && plan.create > 0 && failure.is_none() {
            // The new Pods will requeue this key, so the status is written only then.
            return Ok(Action::RequeueAfter(FIRST_PODS_TIMEOUT));
        }
        if let Some(status) = plan::status(&set, &active, terminating, failure.as_deref(), self.clock.now_seconds()) {
            // A Deployment's sets are only the steps of its rollout.
            let is_complete = owner::controller_of(object.meta()).is_none_or(|owner| owner.kind != "Deployment")
                && [status.replicas, status.available_replicas.unwrap_or(0)] == [set.spec.replicas.unwrap_or(1); 2];
            let api = self.pod_control.client.namespaced::<K>(&key.namespace);
            api.update_status(&PostParams::default(), &object.with_status(status)).await?;
            if is_complete {
                waits::mark_complete();
            }
        }
        result?;
        Ok(plan::requeue_after(&set, &active, now).map_or(Action::Done, Action::RequeueAfter))
    }
}

impl<K: Replicated> Replicas<K> {
    /// The Pods of all sets with the same owner, so that a rollout's old and new sets are ranked together.
    fn related_pods(&self, set: &K) -> Vec<Arc<Pod>> {
        // As upstream, a set without an owner has no related Pods, so its scale-down ignores how Pods are spread over
        // nodes.
        let Some(reference) = owner::controller_of(set.meta()) else { return Vec::new() };
        let sets = self.sets.by_index(BY_OWNER, &reference.uid);
        sets.iter().flat_map(|s| self.pods.by_index(PODS_BY_CONTROLLER, s.uid())).collect()
    }
}
