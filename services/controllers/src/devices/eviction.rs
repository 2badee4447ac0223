//! Evicts the Pods of a claim whose devices have a NoExecute taint, immediately or when its toleration expires.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::resource::v1::{DeviceTaintRule, ResourceClaim, ResourceSlice};
use trireme_client::{
    Action, Change, Client, Clock, Controller, EventRecorder, EventType, Object, ObjectKey, ReconcileError, Reconciler,
    Store,
};

use super::{allocated_devices, plan, taints};
use crate::cluster::Cluster;
use crate::common::{disruption, pods};
use crate::slim::Pod;

/// Index of slices, and of claims, by their pools.
pub(crate) const BY_POOL: &str = "pool";
/// How often a reserved Pod is checked until it is bound.
const BINDING_POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn slice_pool(slice: &ResourceSlice) -> Vec<String> {
    vec![taints::pool_key(&slice.spec.driver, &slice.spec.pool.name)]
}

pub(crate) fn claim_pools(claim: &ResourceClaim) -> Vec<String> {
    let pools = allocated_devices(claim).iter().map(|device| taints::pool_key(&device.driver, &device.pool));
    std::collections::BTreeSet::from_iter(pools).into_iter().collect()
}

struct Evictions {
    client: Client,
    events: EventRecorder,
    clock: Clock,
    claims: Store<ResourceClaim>,
    slices: Store<ResourceSlice>,
    rules: Store<DeviceTaintRule>,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (claims, slices, rules) =
        (cluster.all_resource_claims(), cluster.resource_slices(), cluster.device_taint_rules());
    let (by_pool, all) = (claims.store(), claims.store());
    let controller = cluster
        .leader_controller("device-taint-eviction")
        .watch(&claims, |claim| super::reserved_pods(claim).next().map(|_| claim.key()).into_iter().collect())
        .depends_on(&slices, move |change| {
            let users = slice_pool(change.object()).into_iter().flat_map(|pool| by_pool.by_index(BY_POOL, &pool));
            users.map(|claim| claim.key()).collect()
        })
        .depends_on(&rules, move |change| match change {
            Change::Updated { old, new } if old.spec == new.spec => Vec::new(),
            change => {
                let is_selected = |device| taints::selects_allocated(change.object(), device);
                let claims = all.list();
                claims.iter().filter(|it| allocated_devices(it).iter().any(is_selected)).map(|it| it.key()).collect()
            }
        });
    let reconciler = Evictions {
        client: cluster.client.clone(),
        events: cluster.event_recorder("device-taint-eviction-controller"),
        clock: cluster.clock.clone(),
        claims: claims.store(),
        slices: slices.store(),
        rules: rules.store(),
    };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for Evictions {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(claim) = self.claims.get(key) else { return Ok(Action::Done) };
        let deadline =
            taints::eviction_deadline(&claim, &self.rules.list(), |pool| self.slices.by_index(BY_POOL, pool));
        let Some(deadline) = deadline else { return Ok(Action::Done) };
        if let Ok(remaining) = Duration::try_from(deadline.duration_since(self.clock.now())) {
            return Ok(Action::RequeueAfter(remaining + Duration::from_millis(1)));
        }
        let mut action = Action::Done;
        for consumer in super::reserved_pods(&claim) {
            // The leader caches only the Pods of its own shards.
            let pod = self.client.namespaced::<Pod>(&key.namespace).get_opt(&consumer.name).await?;
            let Some(pod) = pod.filter(|pod| pod.uid() == consumer.uid && pods::is_active(pod)) else { continue };
            if !plan::is_bound(&pod) {
                action = Action::RequeueAfter(BINDING_POLL_INTERVAL);
                continue;
            }
            self.events.event(&pod, EventType::Normal, "DeviceTaintManagerEviction", "Marking for deletion");
            let cause = ("DeletionByDeviceTaintManager", "Device Taint manager: deleting due to NoExecute taint");
            disruption::evict(&self.client, &pod, cause, self.clock.now_seconds()).await?;
        }
        Ok(action)
    }
}
