//! Recomputes the usage of ResourceQuotas when a counted object changes.
//!
//! The API server charges a write to the quota's status before storing it, so a charged object may not exist yet, or
//! ever. Usage is therefore lowered only after the quota has been unchanged for a short time.
//!
//! The controller watches the resources that quotas reference ([`sources`]), and restarts when they reference a new
//! one.

mod cached;
mod plan;
mod sources;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ResourceQuota;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;
use trireme_client::{
    Action, ApiResource, Cacheable, Client, Clock, Controller, Informer, ObjectKey, PostParams, ReconcileError,
    Reconciler, Store,
};
use trireme_kinds::quota::{Evaluator, EvaluatorContext};
use trireme_machinery::infallible;
use trireme_machinery::resources::{self, Resources};

use crate::cluster::Cluster;
use cached::CachedQuota;
use sources::Sources;

const NAME: &str = "resourcequota";
/// How long a write may be in flight after it was charged.
const IN_FLIGHT_WINDOW: Duration = Duration::from_millis(500);
/// Under continuous writes, usage is lowered after this time anyway.
const MAX_DELAY: Duration = Duration::from_secs(5);
/// How long to wait for a resource that cannot be listed.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs until dropped.
pub(crate) async fn run(cluster: Cluster, workers: usize) {
    let quotas = cluster.sharded_informer::<CachedQuota>(&ApiResource::of::<ResourceQuota>(), |all| all);
    let mut sources = Sources::default();
    loop {
        sources = sources.refreshed(&cluster, &quotas).await;
        let (controller, reconciler) = controller(&cluster, &quotas, &sources);
        tokio::select! {
            () = controller.run(workers, reconciler) => {}
            () = sources.wait_until_stale(&cluster.client, &quotas) => {}
        }
    }
}

fn controller(
    cluster: &Cluster,
    quotas: &Informer<CachedQuota>,
    sources: &Sources,
) -> (Controller, Arc<dyn Reconciler>) {
    let mut controller = cluster.controller(NAME).sync_timeout(SYNC_TIMEOUT).watch(quotas, |quota| vec![quota.key()]);
    let period = cluster.config.resource_quota_sync_period;
    if !period.is_zero() {
        controller = controller.resync(period);
    }
    for source in sources.iter() {
        controller = source.add_watch(controller, &quotas.store());
    }
    if let Some(devices) = &sources.devices {
        controller = controller.reads(&devices.classes).reads(&devices.pods);
    }
    let reconciler = Quotas {
        client: cluster.client.clone(),
        quotas: quotas.store(),
        sources: sources.clone(),
        clock: cluster.clock.clone(),
        waiting_since: Mutex::default(),
    };
    (controller, Arc::new(reconciler))
}

struct Quotas {
    client: Client,
    quotas: Store<CachedQuota>,
    sources: Sources,
    clock: Clock,
    /// When each quota started waiting for its writes to settle.
    waiting_since: Mutex<HashMap<ObjectKey, Instant>>,
}

impl EvaluatorContext for Quotas {
    fn now(&self) -> Timestamp {
        self.clock.now()
    }

    fn extended_resource(&self, device_class: &str) -> Option<String> {
        let class = self.sources.devices.as_ref()?.classes.store().find("", device_class)?;
        class.spec.as_ref()?.extended_resource_name.clone()
    }

    fn pod(&self, namespace: &str, name: &str) -> Option<Value> {
        let pod = self.sources.devices.as_ref()?.pods.store().find(namespace, name)?;
        Some(crate::common::hash::without_empty(infallible::to_value(&*pod)))
    }
}

#[async_trait::async_trait]
impl Reconciler for Quotas {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(cached) = self.quotas.get(key) else {
            self.waiting_since.lock().remove(key);
            return Ok(Action::Done);
        };
        if !self.sources.has_resolved(&cached) {
            // The controller is about to restart.
            return Ok(Action::Done);
        }
        let delay = self.in_flight_delay(key, &cached);
        let action = delay.map_or(Action::Done, Action::RequeueAfter);
        if delay.is_some() && plan::has_complete_status(&cached.quota) {
            return Ok(action);
        }
        let usage = self.count(&cached).map_err(ReconcileError::other)?;
        if let Some(status) = plan::status(&cached.quota, &usage, delay.is_some()) {
            // The update is conditional on the cached version.
            let updated = ResourceQuota { status: Some(status), ..cached.quota.clone() };
            let api = self.client.namespaced::<ResourceQuota>(&key.namespace);
            api.update_status(&PostParams::default(), &updated).await?;
        }
        Ok(action)
    }
}

impl Quotas {
    /// How long until the last charged write has either appeared or failed.
    fn in_flight_delay(&self, key: &ObjectKey, cached: &CachedQuota) -> Option<Duration> {
        let remaining = IN_FLIGHT_WINDOW.checked_sub(cached.at.elapsed()).filter(|remaining| !remaining.is_zero());
        let mut waiting = self.waiting_since.lock();
        let delay = remaining.filter(|_| waiting.entry(key.clone()).or_insert_with(Instant::now).elapsed() < MAX_DELAY);
        if delay.is_none() {
            waiting.remove(key);
        }
        delay
    }

    /// The current usage of each limit that can be counted.
    fn count(&self, cached: &CachedQuota) -> Result<Resources, serde_json::Error> {
        let quota = serde_json::to_value(&cached.quota)?;
        let (mut used, mut unknown) = (Resources::new(), Vec::new());
        // Other quotas may have added sources that this one does not reference.
        let is_referenced = |evaluator: &Evaluator| cached.limits().any(|limit| evaluator.matches_limit(limit));
        for source in self.sources.iter().filter(|source| is_referenced(source.evaluator())) {
            match source.used(&quota, cached.identity().namespace, self) {
                Some(source_usage) => resources::add(&mut used, &source_usage),
                None => unknown.push(source.evaluator()),
            }
        }
        used.retain(|limit, _| !unknown.iter().any(|evaluator| evaluator.matches_limit(limit)));
        Ok(used)
    }
}
