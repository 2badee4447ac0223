//! Maintains the `Unused` condition of bound PersistentVolumeClaims, whose transition time shows how long one has been
//! idle.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use trireme_client::{
    Action, Client, Clock, Controller, Object, ObjectKey, PostParams, ReconcileError, Reconciler, Store,
};

use crate::cluster::{Cluster, PODS_BY_CLAIM};
use crate::common::effects::ignore_not_found;
use crate::common::{owner, pods};
use crate::slim::Pod;

const UNUSED: &str = "Unused";

struct Usage {
    client: Client,
    clock: Clock,
    claims: Store<PersistentVolumeClaim>,
    pods: Store<Pod>,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (claims, pods) = (cluster.claims(), cluster.pods());
    let controller = cluster
        .controller("persistentvolumeclaim-usage")
        .watch(&claims, |claim| vec![claim.key()])
        .watch(&pods, |pod| pods::claims(pod).map(|claim| claim.key).collect());
    let (client, clock) = (cluster.client.clone(), cluster.clock.clone());
    (controller, Arc::new(Usage { client, clock, claims: claims.store(), pods: pods.store() }))
}

/// Whether the Pod uses the claim. Unlike for the finalizer, an unscheduled Pod counts and a finished one does not.
fn uses(pod: &Pod, claim: &PersistentVolumeClaim) -> bool {
    let is_owner = owner::is_controlled_by(&claim.metadata, pod.uid());
    !pods::is_finished(pod) && pods::claims(pod).any(|used| used.key == claim.key() && (is_owner || !used.ephemeral))
}

/// The claim with a new condition, if it needs one.
fn plan(claim: &PersistentVolumeClaim, is_used: bool, now: Time) -> Option<PersistentVolumeClaim> {
    let (status, reason, message) = if is_used {
        ("False", "PodUsingPVC", "A pod is currently referencing this PVC")
    } else {
        ("True", "NoPodsUsingPVC", "No pods are currently referencing this PVC")
    };
    let current = claim.status.as_ref().filter(|current| current.phase.as_deref() == Some("Bound"))?;
    if claim.is_deleting() || current.conditions.iter().flatten().any(|c| c.type_ == UNUSED && c.status == status) {
        return None;
    }
    let mut updated = claim.clone();
    let conditions = updated.status.get_or_insert_default().conditions.get_or_insert_default();
    conditions.retain(|condition| condition.type_ != UNUSED);
    conditions.push(PersistentVolumeClaimCondition {
        type_: UNUSED.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(now),
        last_probe_time: None,
    });
    Some(updated)
}

#[async_trait::async_trait]
impl Reconciler for Usage {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(claim) = self.claims.get(key) else { return Ok(Action::Done) };
        let is_used = self.pods.by_index(PODS_BY_CLAIM, &key.to_string()).iter().any(|pod| uses(pod, &claim));
        if let Some(updated) = plan(&claim, is_used, Time(self.clock.now())) {
            let api = self.client.namespaced(&key.namespace);
            ignore_not_found(api.update_status(&PostParams::default(), &updated).await)?;
        }
        Ok(Action::Done)
    }
}
