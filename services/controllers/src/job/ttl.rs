//! Deletes finished Jobs after `ttlSecondsAfterFinished`.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use trireme_client::{
    Action, Client, Clock, Controller, DeleteParams, Object, ObjectKey, Preconditions, Propagation, ReconcileError,
    Reconciler, Store,
};

use crate::cluster::Cluster;
use crate::common::amounts::time_remaining;
use crate::common::effects::ignore_not_found;

struct Expiry {
    client: Client,
    jobs: Store<Job>,
    clock: Clock,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let jobs = cluster.jobs();
    let controller =
        cluster.controller("ttl-after-finished").watch(&jobs, |job| ttl(job).map(|_| job.key()).into_iter().collect());
    (controller, Arc::new(Expiry { client: cluster.client.clone(), jobs: jobs.store(), clock: cluster.clock.clone() }))
}

/// When the Job finished, and its TTL in seconds.
fn ttl(job: &Job) -> Option<(Timestamp, i32)> {
    let seconds = job.spec.as_ref()?.ttl_seconds_after_finished.filter(|_| !job.is_deleting())?;
    Some((super::finished_condition(job)?.last_transition_time.as_ref()?.0, seconds))
}

#[async_trait::async_trait]
impl Reconciler for Expiry {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(job) = self.jobs.get(key) else { return Ok(Action::Done) };
        let Some((finished_at, seconds)) = ttl(&job) else { return Ok(Action::Done) };
        if let Some(delay) = time_remaining(finished_at, seconds.into(), self.clock.now()) {
            return Ok(Action::RequeueAfter(delay));
        }
        // The resource version guards against a TTL that was just extended.
        let preconditions = Some(Preconditions {
            uid: job.metadata.uid.clone(),
            resource_version: job.metadata.resource_version.clone(),
        });
        let params = DeleteParams { preconditions, ..DeleteParams::default() }.propagation(Propagation::Foreground);
        ignore_not_found(self.client.namespaced::<Job>(&key.namespace).delete(&key.name, &params).await)?;
        Ok(Action::Done)
    }
}
