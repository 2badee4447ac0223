//! A Job's progress: its status combined with the Pods that the status does not include yet.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use k8s_openapi::api::batch::v1::{JobSpec, JobStatus};
use trireme_client::Object;

use super::indexes::Indexes;
use super::pod::{self, Attempt};
use super::policy::{self, OnFailure};
use crate::common::amounts::count_i32;
use crate::common::pods;
use crate::slim::Pod;

pub(super) struct Progress<'a> {
    pub(super) spec: &'a JobSpec,
    pub(super) pods: &'a [Arc<Pod>],
    pub(super) active: Vec<Arc<Pod>>,
    pub(super) terminating: i32,
    pub(super) succeeded: i32,
    pub(super) failed: i32,
    pub(super) succeeded_indexes: Indexes,
    pub(super) failed_indexes: Indexes,
    /// With `backoffLimitPerIndex`, the last failed Pod of each index that awaits a replacement. It holds the index's
    /// failure count, so it keeps its finalizer until then.
    pub(super) awaiting_retry: BTreeMap<i32, &'a Pod>,
    /// The UIDs in `status.uncountedTerminatedPods`.
    pub(super) uncounted: HashSet<&'a str>,
}

impl<'a> Progress<'a> {
    pub(super) fn new(spec: &'a JobSpec, status: &'a JobStatus, pods: &'a [Arc<Pod>]) -> Self {
        let lists = status.uncounted_terminated_pods.as_ref();
        let listed_succeeded = lists.and_then(|lists| lists.succeeded.as_deref()).unwrap_or_default();
        let listed_failed = lists.and_then(|lists| lists.failed.as_deref()).unwrap_or_default();
        let uncounted: HashSet<_> = listed_succeeded.iter().chain(listed_failed).map(String::as_str).collect();
        let new = || pods.iter().filter(|pod| pod::has_tracking_finalizer(pod) && !uncounted.contains(pod.uid()));
        let newly_failed = new().filter(|pod| pod::has_failed(spec, pod) && is_counted_failure(spec, pod));
        let mut progress = Self {
            spec,
            pods,
            active: pods.iter().filter(|pod| pods::is_active(pod)).cloned().collect(),
            terminating: count_i32(pods.iter().filter(|pod| pods::is_terminating(pod))),
            succeeded: status.succeeded.unwrap_or(0)
                + count_i32(listed_succeeded)
                + count_i32(new().filter(|pod| pod::has_succeeded(pod))),
            failed: status.failed.unwrap_or(0) + count_i32(listed_failed) + count_i32(newly_failed),
            succeeded_indexes: Indexes::default(),
            failed_indexes: Indexes::default(),
            awaiting_retry: BTreeMap::new(),
            uncounted,
        };
        if pod::is_indexed(spec) {
            progress.add_indexes(status);
        }
        progress
    }

    fn add_indexes(&mut self, status: &JobStatus) {
        let (spec, pods) = (self.spec, self.pods);
        let parse = |text: &Option<String>| Indexes::parse(text.as_deref(), spec.completions.unwrap_or(0));
        let tracked = || {
            pods.iter()
                .filter(|pod| pod::has_tracking_finalizer(pod))
                .filter_map(|pod| Some((Attempt::of(spec, pod).index?, &**pod)))
        };

        // The API server rejects an index in both sets, so the first result wins.
        let already_failed = parse(&status.failed_indexes);
        let succeeded = tracked().filter(|(index, pod)| pod::has_succeeded(pod) && !already_failed.contains(*index));
        self.succeeded_indexes = parse(&status.completed_indexes).with(succeeded.map(|(index, _)| index));
        self.succeeded = self.succeeded_indexes.count();

        let Some(limit) = spec.backoff_limit_per_index else { return };
        let failed =
            tracked().filter(|(index, pod)| pod::has_failed(spec, pod) && !self.succeeded_indexes.contains(*index));
        let (exhausted, mut retried): (Vec<_>, Vec<_>) =
            failed.partition(|(_, pod)| match policy::on_failure(spec, pod) {
                OnFailure::FailIndex => true,
                OnFailure::Ignore => false,
                OnFailure::Count | OnFailure::FailJob(_) => Attempt::of(spec, pod).failures >= limit,
            });
        self.failed_indexes = already_failed.with(exhausted.into_iter().map(|(index, _)| index));
        let settled =
            self.failed_indexes.clone().with(self.active.iter().filter_map(|pod| Attempt::of(spec, pod).index));
        retried.sort_by_key(|(_, pod)| Attempt::of(spec, pod).earlier_failures());
        self.awaiting_retry.extend(retried.into_iter().filter(|(index, _)| !settled.contains(*index)));
    }
}

/// Whether this Pod's failure counts towards `status.failed`.
pub(super) fn is_counted_failure(spec: &JobSpec, pod: &Pod) -> bool {
    (!pod::is_indexed(spec) || Attempt::of(spec, pod).index.is_some())
        && policy::on_failure(spec, pod) != OnFailure::Ignore
}
