//! PodDisruptionBudgets: maintains the status that the API server checks on each eviction.

mod plan;
mod scales;
pub(crate) mod stale;

use std::sync::Arc;

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use trireme_client::{
    Action, Change, Clock, Controller, EventRecorder, EventType, Object, ObjectKey, PostParams, ReconcileError,
    Reconciler, Store,
};
use trireme_machinery::labels::Selector;

use crate::cluster::Cluster;
use crate::common::{label_index, owner, selector};
use crate::slim::Pod;
use scales::Scales;

/// How long a Pod that was marked for disruption is given to be deleted.
const DELETION_TIMEOUT_SECS: i64 = 120;

struct Budgets {
    events: EventRecorder,
    budgets: Store<PodDisruptionBudget>,
    pods: Store<Pod>,
    scales: Scales,
    clock: Clock,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (budgets, pods) = (cluster.disruption_budgets(), cluster.pods());
    let budget_store = budgets.store();
    let controller = cluster
        .controller("disruption")
        .watch(&budgets, |budget| vec![budget.key()])
        .watch(&pods, move |pod| {
            let candidates = budget_store.in_namespace(&pod.key().namespace);
            candidates
                .iter()
                .filter(|budget| pod_selector(budget).matches(&pod.metadata.labels))
                .map(|budget| budget.key())
                .collect()
        })
        .depends_on(&cluster.deployments(), on_scaling(budgets.store()))
        .depends_on(&cluster.replica_sets(), on_scaling(budgets.store()))
        .depends_on(&cluster.stateful_sets(), on_scaling(budgets.store()))
        .depends_on(&cluster.replication_controllers(), on_scaling(budgets.store()));
    let scales = Scales {
        client: cluster.client.clone(),
        deployments: cluster.deployments().store(),
        replica_sets: cluster.replica_sets().store(),
        stateful_sets: cluster.stateful_sets().store(),
        replication_controllers: cluster.replication_controllers().store(),
    };
    (
        controller,
        Arc::new(Budgets {
            events: cluster.event_recorder("controllermanager"),
            budgets: budgets.store(),
            pods: pods.store(),
            scales,
            clock: cluster.clock.clone(),
        }),
    )
}

/// Enqueues the namespace's scale-relative budgets when a workload's spec changes.
fn on_scaling<K: Object>(budgets: Store<PodDisruptionBudget>) -> impl Fn(&Change<K>) -> Vec<ObjectKey> {
    move |change| match change {
        Change::Updated { old, new } if old.meta().generation != new.meta().generation => budgets
            .in_namespace(&new.key().namespace)
            .iter()
            .filter(|budget| plan::needs_scale(budget))
            .map(|budget| budget.key())
            .collect(),
        _ => Vec::new(),
    }
}

fn pod_selector(budget: &PodDisruptionBudget) -> Selector {
    budget.spec.as_ref().and_then(|spec| spec.selector.as_ref()).map_or_else(Selector::nothing, selector::from_typed)
}

#[async_trait::async_trait]
impl Reconciler for Budgets {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(budget) = self.budgets.get(key) else { return Ok(Action::Done) };
        let pods = label_index::select(&self.pods, &key.namespace, &pod_selector(&budget));
        if pods.is_empty() {
            self.events.event(&*budget, EventType::Normal, "NoPods", "No matching pods found");
        }
        let (scale, now) = (self.scale(&budget, &pods).await, self.clock.now_seconds());
        let (status, recheck) = match &scale {
            Ok(scale) => plan::status(&budget, &pods, *scale, now),
            Err(error) => (plan::failed_status(&budget, &error.to_string(), now), None),
        };
        if budget.status.as_ref() != Some(&status) {
            // This conflicts with an eviction that was granted meanwhile, and so cannot undo its decrement.
            let updated = PodDisruptionBudget { status: Some(status), ..(*budget).clone() };
            self.scales.client.namespaced(&key.namespace).update_status(&PostParams::default(), &updated).await?;
        }
        scale.map(|_| recheck.map_or(Action::Done, Action::RequeueAfter))
    }
}

impl Budgets {
    async fn scale(&self, budget: &PodDisruptionBudget, pods: &[Arc<Pod>]) -> Result<Option<i32>, ReconcileError> {
        if !plan::needs_scale(budget) {
            return Ok(None);
        }
        let warn = |reason, message: &str| self.events.event(budget, EventType::Warning, reason, message);
        if pods.iter().any(|pod| owner::controller_of(&pod.metadata).is_none()) {
            let message = "Pods selected by this PodDisruptionBudget were found to be unmanaged. To account for these pods \
                please set \".spec.minAvailable\" field of the PDB to an integer value.";
            warn("UnmanagedPods", message);
        }
        self.scales.expected_pods(pods).await.map(Some).inspect_err(|error| {
            warn(
                "CalculateExpectedPodCountFailed",
                &format!("Failed to calculate the number of expected pods: {error}"),
            );
        })
    }
}
