//! Maintains the `EvictionInProgress` condition of DeviceTaintRules.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::resource::v1::{DeviceTaintRule, ResourceClaim, ResourceSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde_json::json;
use trireme_client::{
    Action, Client, Clock, Controller, Object, ObjectKey, Patch, PatchParams, ReconcileError, Reconciler, Store,
};

use super::eviction::{BY_POOL, slice_pool};
use super::{allocated_devices, taints};
use crate::cluster::Cluster;
use crate::common::effects::ignore_not_found;

const CONDITION: &str = "EvictionInProgress";

struct RuleStatus {
    client: Client,
    clock: Clock,
    claims: Store<ResourceClaim>,
    slices: Store<ResourceSlice>,
    rules: Store<DeviceTaintRule>,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (claims, slices, rules) =
        (cluster.all_resource_claims(), cluster.resource_slices(), cluster.device_taint_rules());
    let cached = rules.store();
    let selecting = move |claim: &ResourceClaim| {
        let selects =
            |rule: &DeviceTaintRule| allocated_devices(claim).iter().any(|it| taints::selects_allocated(rule, it));
        cached.list().iter().filter(|rule| selects(rule)).map(|rule| rule.key()).collect()
    };
    let controller = cluster.leader_controller("device-taint-rule-status").watch(&rules, |rule| vec![rule.key()]);
    let reconciler = RuleStatus {
        client: cluster.client.clone(),
        clock: cluster.clock.clone(),
        claims: claims.store(),
        slices: slices.store(),
        rules: rules.store(),
    };
    (controller.watch(&claims, selecting).reads(&slices), Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for RuleStatus {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(rule) = self.rules.get(key) else { return Ok(Action::Done) };
        let conditions = rule.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
        let old = conditions.iter().find(|condition| condition.type_ == CONDITION);
        let current = old.filter(|condition| condition.observed_generation == rule.metadata.generation);
        let slices = || {
            let pools = BTreeSet::from_iter(self.slices.list().iter().flat_map(|slice| slice_pool(slice)));
            pools.iter().flat_map(|pool| taints::current(self.slices.by_index(BY_POOL, pool))).collect()
        };
        let (reason, message) =
            taints::progress(&rule, current.map(|it| it.reason.as_str()), &self.claims.list(), slices);
        // A dry run is reported once.
        if current.is_some_and(|it| it.reason == reason && (it.message == message || reason == "NoEffect")) {
            return Ok(Action::Done);
        }
        let status = if reason == "PodsPendingEviction" { "True" } else { "False" };
        let since = old.filter(|old| old.status == status).map(|old| old.last_transition_time.clone());
        let condition = Condition {
            type_: CONDITION.to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message,
            observed_generation: rule.metadata.generation,
            last_transition_time: since.unwrap_or_else(|| Time(self.clock.now_seconds())),
        };
        let patch = Patch::Strategic(json!({"metadata": {"uid": rule.uid()}, "status": {"conditions": [condition]}}));
        let api = self.client.api::<DeviceTaintRule>();
        ignore_not_found(api.patch_status(&key.name, &PatchParams::default(), &patch).await)?;
        Ok(Action::Done)
    }
}
