//! Counts each finished Pod exactly once, even if a worker crashes at any point.
//!
//! 1. The Pod's UID is added to `status.uncountedTerminatedPods`.
//! 2. After that status is stored, the Pod's finalizer is removed.
//! 3. A later reconcile sees the UID without a finalizer, and moves it into the counter in one write.

use std::collections::HashSet;
use std::sync::Arc;

use k8s_openapi::api::batch::v1::JobStatus;
use trireme_client::Object;

use super::outcome::Outcome;
use super::progress::{Progress, is_counted_failure};
use super::{MAX_BATCH, pod};
use crate::common::amounts::count_i32;
use crate::common::conditions::non_zero;
use crate::slim::Pod;

/// Does steps 1 and 3 on `status`. Returns the Pods for step 2.
pub(super) fn count_finished(
    progress: &Progress<'_>,
    outcome: Option<&Outcome>,
    job_deleted: bool,
    status: &mut JobStatus,
) -> Vec<Arc<Pod>> {
    let spec = progress.spec;
    let tracked = || progress.pods.iter().filter(|pod| pod::has_tracking_finalizer(pod));
    let tracked_uids: HashSet<&str> = tracked().map(|pod| pod.uid()).collect();
    let lists = status.uncounted_terminated_pods.get_or_insert_default();
    for (list, counter) in [(&mut lists.succeeded, &mut status.succeeded), (&mut lists.failed, &mut status.failed)] {
        let (waiting, released): (Vec<_>, Vec<_>) =
            list.take().into_iter().flatten().partition(|uid| tracked_uids.contains(uid.as_str()));
        *counter = non_zero(counter.unwrap_or(0) + count_i32(released));
        *list = Some(waiting).filter(|uids| !uids.is_empty());
    }

    let awaiting_retry: HashSet<&str> = progress.awaiting_retry.values().map(|pod| pod.uid()).collect();
    let is_done =
        |pod: &Pod| pod::has_succeeded(pod) || (pod::has_failed(spec, pod) && !awaiting_retry.contains(pod.uid()));
    let release: Vec<_> =
        tracked().filter(|pod| outcome.is_some() || job_deleted || is_done(pod)).take(MAX_BATCH).cloned().collect();
    let job_failed = outcome.is_some_and(|outcome| !outcome.succeeded);
    for pod in release.iter().filter(|pod| !progress.uncounted.contains(pod.uid())) {
        let list = match pod::has_succeeded(pod) {
            true if !pod::is_indexed(spec) => &mut lists.succeeded,
            false if (job_failed || pod::has_failed(spec, pod)) && is_counted_failure(spec, pod) => &mut lists.failed,
            _ => continue,
        };
        list.get_or_insert_default().push(pod.uid().to_owned());
    }

    // Recording indexes in a set is idempotent, so they need no uncounted list.
    if pod::is_indexed(spec) {
        status.succeeded = non_zero(progress.succeeded);
        status.completed_indexes = status.succeeded.map(|_| progress.succeeded_indexes.to_string());
        status.failed_indexes = spec.backoff_limit_per_index.map(|_| progress.failed_indexes.to_string());
    }
    release
}
