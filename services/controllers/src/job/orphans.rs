//! Removes the tracking finalizer from Pods that no Job will count: their Job was deleted, has finished, or released
//! them.

use std::sync::Arc;

use k8s_openapi::api::batch::v1::Job;
use trireme_client::{Action, Change, Client, Controller, Object, ObjectKey, ReconcileError, Reconciler, Store};

use super::{finished_condition, is_managed_externally, pod, remove_tracking_finalizer};
use crate::cluster::{Cluster, PODS_BY_CONTROLLER};
use crate::common::owner;
use crate::slim::Pod;

struct Orphans {
    client: Client,
    jobs: Store<Job>,
    pods: Store<Pod>,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (jobs, pods) = (cluster.jobs(), cluster.pods());
    let orphans = Arc::new(Orphans { client: cluster.client.clone(), jobs: jobs.store(), pods: pods.store() });
    let (for_pods, for_jobs) = (orphans.clone(), orphans.clone());
    let controller = cluster
        .controller("job-orphans")
        .backoff(super::BACKOFF)
        .watch(&pods, move |pod| for_pods.is_orphan(pod).then(|| pod.key()).into_iter().collect())
        .depends_on(&jobs, move |change| match change {
            Change::Deleted(job) => for_jobs.tracked_pod_keys(job),
            Change::Updated { old, new } if old.uid() != new.uid() || finished_condition(new).is_some() => {
                for_jobs.tracked_pod_keys(old)
            }
            _ => Vec::new(),
        });
    (controller, orphans)
}

impl Orphans {
    fn tracked_pod_keys(&self, job: &Job) -> Vec<ObjectKey> {
        self.pods
            .by_index(PODS_BY_CONTROLLER, job.uid())
            .iter()
            .filter(|pod| pod::has_tracking_finalizer(pod))
            .map(|pod| pod.key())
            .collect()
    }

    fn is_orphan(&self, pod: &Pod) -> bool {
        pod::has_tracking_finalizer(pod)
            && match owner::controller_key::<Job>(pod) {
                Some(key) => !self.jobs.get(&key).is_some_and(|job| will_count(&job, pod)),
                None => owner::controller_of(&pod.metadata).is_none(),
            }
    }
}

fn will_count(job: &Job, pod: &Pod) -> bool {
    owner::is_controlled_by(&pod.metadata, job.uid())
        && (is_managed_externally(job) || finished_condition(job).is_none())
}

#[async_trait::async_trait]
impl Reconciler for Orphans {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(pod) = self.pods.get(key).filter(|pod| self.is_orphan(pod)) else { return Ok(Action::Done) };
        // The Job cache may be behind the Pod cache.
        let job = match owner::controller_key::<Job>(&*pod) {
            Some(job) => self.client.namespaced::<Job>(job.namespace).get_opt(&job.name).await?,
            None => None,
        };
        if !job.is_some_and(|job| will_count(&job, &pod)) {
            remove_tracking_finalizer(&self.client, &pod).await?;
        }
        Ok(Action::Done)
    }
}
