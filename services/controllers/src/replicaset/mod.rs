//! Maintains the replicas of ReplicaSets and ReplicationControllers.

mod kinds;
mod plan;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::{ReplicaSet, ReplicaSetStatus};
use trireme_client::{Action, Clock, Controller, Error, ObjectKey, PostParams, ReconcileError, Reconciler, Store};

use crate::cluster::{BY_OWNER, Cluster, PODS_BY_CONTROLLER, candidate_pods};
use crate::common::pod_control::PodControl;
use crate::common::waits::{self, Waits};
use crate::common::{adopt, owner, pods};
use crate::slim::Pod;
use kinds::Replicated;
use plan::Plan;

/// When to check a set again if its first Pods never appear in the informer.
const FIRST_PODS_TIMEOUT: Duration = Duration::from_secs(10);

struct Replicas<K> {
    pod_control: PodControl,
    sets: Store<K>,
    pods: Store<Pod>,
    clock: Clock,
    waits: Waits,
}

/// The Pods that a set controls.
struct OwnedPods {
    /// Those that are neither finished nor terminating. Only they count as replicas.
    active: Vec<Arc<Pod>>,
    /// The number of terminating ones, if the kind's status has that field.
    terminating: Option<usize>,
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
    /// Creates or deletes Pods until a ReplicaSet or a ReplicationController has its replicas, and updates its status.
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(object) = self.sets.get(key) else {
            // The garbage collector deletes the Pods of a deleted set.
            self.waits.forget(key);
            return Ok(Action::Done);
        };
        // What the set waits for, such as a refused request, is recorded in its trace.
        let waits = self.waits.of(key);

        // Both kinds are planned as a ReplicaSet.
        let set = object.as_set();
        let candidates = candidate_pods(&self.pods, &*object);
        let had_no_pods = candidates.is_empty() && set.status.as_ref().is_none_or(|status| status.replicas == 0);
        let OwnedPods { active, terminating } = self.claim_pods(&object, candidates).await?;

        // Only a scale-down needs the Pods of related sets, and in a split shard they may have to be decompressed.
        let now = self.clock.now();
        let has_surplus = active.len() > plan::desired_replicas(&set);
        let related = if has_surplus { self.related_pods(&*object) } else { Vec::new() };
        let plan = plan::plan(&set, &active, &related, now);

        // A failure is returned only at the end, because the status must report it first.
        let scaled = self.execute(key, &object, &set, &plan).await;
        waits.requests(scaled.as_ref().err());
        waits.min_ready(active.iter().map(Arc::as_ref), set.spec.min_ready_seconds.unwrap_or(0), now);

        // The events of a set's first Pods will queue its key again, so a write of the status is saved by waiting for them.
        if had_no_pods && plan.create > 0 && scaled.is_ok() {
            return Ok(Action::RequeueAfter(FIRST_PODS_TIMEOUT));
        }

        // There is a new status only if it differs from the current one.
        let failure = scaled.as_ref().err().map(ToString::to_string);
        if let Some(status) = plan::status(&set, &active, terminating, failure.as_deref(), self.clock.now_seconds()) {
            self.write_status(key, &object, &set, status).await?;
        }
        scaled?;

        // A ready Pod becomes available after `minReadySeconds`, and no event announces that.
        match plan::requeue_after(&set, &active, now) {
            Some(delay) => Ok(Action::RequeueAfter(delay)),
            None => Ok(Action::Done),
        }
    }
}

impl<K: Replicated> Replicas<K> {
    /// Adopts the active orphans that match the set's selector, and releases its active Pods that no longer do.
    async fn claim_pods(&self, object: &K, candidates: Vec<Arc<Pod>>) -> Result<OwnedPods, Error> {
        let selector = object.selector();
        let (active, inactive): (Vec<_>, Vec<_>) = candidates.into_iter().partition(|pod| pods::is_active(pod));

        let classified = owner::classify(object, &selector, active);
        let active = adopt::claim(&self.pod_control.client, object, classified).await?;

        let mut terminating = None;
        if K::COUNTS_TERMINATING {
            let owned = owner::classify(object, &selector, inactive).owned;
            terminating = Some(owned.iter().filter(|pod| pods::is_terminating(pod)).count());
        }
        Ok(OwnedPods { active, terminating })
    }

    /// Creates and deletes the Pods of a plan.
    async fn execute(&self, key: &ObjectKey, object: &K, set: &ReplicaSet, plan: &Plan) -> Result<(), Error> {
        let template = set.spec.template.clone().unwrap_or_default();

        // Pods are created in batches. If the set changes meanwhile, it is queued again, and gets a new plan.
        self.pod_control.create_replicas(object, plan.create, || self.is_current(key, object), &template).await?;
        self.pod_control.delete(object, &plan.delete).await
    }

    /// Whether the informer still has this object, with the same spec.
    fn is_current(&self, key: &ObjectKey, object: &K) -> bool {
        let Some(latest) = self.sets.get(key) else { return false };
        latest.uid() == object.uid() && latest.meta().generation == object.meta().generation
    }

    /// Writes a set's status. If that shows all replicas as available, the trace marks the end of the rollout.
    async fn write_status(
        &self,
        key: &ObjectKey,
        object: &K,
        set: &ReplicaSet,
        status: ReplicaSetStatus,
    ) -> Result<(), Error> {
        let desired = set.spec.replicas.unwrap_or(1);
        let is_complete = status.replicas == desired && status.available_replicas.unwrap_or(0) == desired;

        let api = self.pod_control.client.namespaced::<K>(&key.namespace);
        api.update_status(&PostParams::default(), &object.with_status(status)).await?;

        // A Deployment's sets are only the steps of its rollout, whose end the Deployment marks itself.
        let has_deployment = owner::controller_of(object.meta()).is_some_and(|owner| owner.kind == "Deployment");
        if is_complete && !has_deployment {
            waits::mark_complete();
        }
        Ok(())
    }

    /// The Pods of all sets with the same owner, so that a rollout's old and new sets are ranked together.
    fn related_pods(&self, set: &K) -> Vec<Arc<Pod>> {
        // As upstream, a set without an owner has no related Pods, so its scale-down ignores how Pods are spread over
        // nodes.
        let Some(reference) = owner::controller_of(set.meta()) else { return Vec::new() };
        let sets = self.sets.by_index(BY_OWNER, &reference.uid);
        sets.iter().flat_map(|s| self.pods.by_index(PODS_BY_CONTROLLER, s.uid())).collect()
    }
}
