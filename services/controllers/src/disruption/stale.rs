//! Resets the `DisruptionTarget` condition of Pods that were marked for disruption but never deleted.

use std::sync::Arc;

use jiff::Timestamp;
use serde_json::json;
use trireme_client::{
    Action, Client, Clock, Controller, Object, ObjectKey, Patch, PatchParams, ReconcileError, Reconciler, Store,
};

use super::DELETION_TIMEOUT_SECS;
use crate::cluster::Cluster;
use crate::common::amounts::time_remaining;
use crate::common::{conditions, pods};
use crate::slim::Pod;

const CONDITION: &str = "DisruptionTarget";

struct StaleConditions {
    client: Client,
    pods: Store<Pod>,
    clock: Clock,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let pods = cluster.pods();
    let controller = cluster
        .controller("stale-disruption")
        .watch(&pods, |pod| targeted_since(pod).map(|_| pod.key()).into_iter().collect());
    (
        controller,
        Arc::new(StaleConditions { client: cluster.client.clone(), pods: pods.store(), clock: cluster.clock.clone() }),
    )
}

fn targeted_since(pod: &Pod) -> Option<Timestamp> {
    let condition = conditions::of_pod(pod, CONDITION)?;
    let pending = condition.status == "True"
        && pods::is_active(pod)
        && condition.reason.as_deref() != Some("TerminationByKubelet");
    pending.then(|| condition.last_transition_time.as_ref().map(|time| time.0).unwrap_or_default())
}

#[async_trait::async_trait]
impl Reconciler for StaleConditions {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(pod) = self.pods.get(key) else { return Ok(Action::Done) };
        let Some(since) = targeted_since(&pod) else { return Ok(Action::Done) };
        let now = self.clock.now_seconds();
        if let Some(delay) = time_remaining(since, DELETION_TIMEOUT_SECS, now) {
            return Ok(Action::RequeueAfter(delay));
        }
        let condition = json!({"type": CONDITION, "status": "False", "reason": null, "message": null,
            "lastTransitionTime": now, "observedGeneration": pod.metadata.generation});
        let patch = json!({"metadata": {"resourceVersion": pod.metadata.resource_version}, "status": {"conditions": [condition]}});
        self.client
            .namespaced::<Pod>(&key.namespace)
            .patch_status(&key.name, &PatchParams::default(), &Patch::Strategic(patch))
            .await?;
        Ok(Action::Done)
    }
}
