//! The CronJob controller, which starts Jobs on a schedule.

mod plan;
mod timing;

use std::sync::Arc;

use k8s_openapi::api::batch::v1::{CronJob, CronJobStatus, Job};
use trireme_client::{
    Action, Client, Clock, Controller, DeleteParams, Error, EventRecorder, EventType, Object, ObjectKey, PostParams,
    Propagation, ReconcileError, Reconciler, Store,
};

use crate::cluster::{BY_OWNER, Cluster};
use crate::common::effects::ignore_not_found;
use crate::common::owner;

struct CronJobs {
    client: Client,
    events: EventRecorder,
    cron_jobs: Store<CronJob>,
    jobs: Store<Job>,
    clock: Clock,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (cron_jobs, jobs) = (cluster.cron_jobs(), cluster.jobs());
    let controller = cluster
        .controller("cronjob")
        .watch(&cron_jobs, |cron| vec![cron.key()])
        .watch(&jobs, |job| owner::controller_key::<CronJob>(job).into_iter().collect());
    let reconciler = CronJobs {
        client: cluster.client.clone(),
        events: cluster.event_recorder("cronjob-controller"),
        cron_jobs: cron_jobs.store(),
        jobs: jobs.store(),
        clock: cluster.clock.clone(),
    };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for CronJobs {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(mut cron) = self.cron_jobs.get(key).map(Arc::unwrap_or_clone) else { return Ok(Action::Done) };
        let mut plan = plan::plan(&cron, &self.jobs_of(&cron).await?, self.clock.now());
        self.update_status(&mut cron, &plan.status).await?;
        plan.events.iter().for_each(|event| event.record(&self.events, &cron));

        let jobs = self.client.namespaced::<Job>(&key.namespace);
        let warn = |reason, message: String| self.events.event(&cron, EventType::Warning, reason, message);
        for job in &plan.delete {
            let (name, params) = (job.key().name, DeleteParams::uid(job.uid()).propagation(Propagation::Background));
            ignore_not_found(jobs.delete(&name, &params).await)
                .inspect_err(|error| warn("FailedDelete", format!("Deleted job: {error}")))?;
            self.events.event(&cron, EventType::Normal, "SuccessfulDelete", format!("Deleted job {name}"));
            plan.status.active.iter_mut().for_each(|refs| refs.retain(|active| active.uid != job.metadata.uid));
        }
        if let Some((job, scheduled)) = &plan.create {
            match jobs.create_with_retry(job).await {
                Ok(job) => {
                    self.events.event(
                        &cron,
                        EventType::Normal,
                        "SuccessfulCreate",
                        format!("Created job {}", job.key().name),
                    );
                    plan::record_start(&mut plan.status, &job, *scheduled);
                }
                // Another client's Job has the name, so this run is skipped.
                Err(error) if error.is_already_exists() => {}
                Err(error) => {
                    warn("FailedCreate", format!("Error creating job: {error}"));
                    return Err(error.into());
                }
            }
            self.update_status(&mut cron, &plan.status).await?;
        }
        Ok(plan.requeue.map_or(Action::Done, Action::RequeueAfter))
    }
}

impl CronJobs {
    /// An active Job that the cache lacks is fetched, so that a lagging cache cannot defeat the concurrency policy.
    async fn jobs_of(&self, cron: &CronJob) -> Result<Vec<Arc<Job>>, Error> {
        let mut jobs = self.jobs.by_index(BY_OWNER, cron.uid());
        let api = self.client.namespaced::<Job>(cron.key().namespace);
        for active in cron.status.as_ref().and_then(|status| status.active.as_deref()).unwrap_or_default() {
            if let Some(name) = active.name.as_ref().filter(|_| jobs.iter().all(|job| job.metadata.name != active.name))
            {
                jobs.extend(
                    api.get_opt(name)
                        .await?
                        .filter(|job| owner::is_controlled_by(&job.metadata, cron.uid()))
                        .map(Arc::new),
                );
            }
        }
        Ok(jobs)
    }

    async fn update_status(&self, cron: &mut CronJob, status: &CronJobStatus) -> Result<(), Error> {
        if cron.status.replace(status.clone()).unwrap_or_default() != *status {
            *cron = self.client.namespaced(cron.key().namespace).update_status(&PostParams::default(), &*cron).await?;
        }
        Ok(())
    }
}
