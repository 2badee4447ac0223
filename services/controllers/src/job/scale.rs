//! Which Pods a running Job creates and deletes.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use trireme_client::Object;
use trireme_service::backoff::exponential;

use super::MAX_BATCH;
use super::pod::{self, Attempt};
use super::policy::{self, OnFailure};
use super::progress::Progress;
use crate::common::amounts::{count_i32, time_remaining, to_len};
use crate::common::{pods, rank};
use crate::slim::Pod;

/// How many Pods should be active.
fn desired_active(progress: &Progress<'_>) -> usize {
    let parallelism = progress.spec.parallelism.unwrap_or(1);
    match progress.spec.completions {
        _ if progress.spec.suspend == Some(true) => 0,
        Some(completions) => to_len(parallelism.min(completions - progress.succeeded)),
        // In a work queue, the first success means that the queue is empty. The other Pods finish their items.
        None if progress.succeeded > 0 => progress.active.len(),
        None => to_len(parallelism),
    }
}

/// The active Pods beyond the desired number, and those with an invalid or duplicate index.
pub(super) fn pods_to_delete(progress: &Progress<'_>, now: Timestamp) -> Vec<Arc<Pod>> {
    let (mut slots, mut indexes) = (desired_active(progress), HashSet::new());
    let most_valuable_first = rank::deletion_order(progress.active.clone(), &[], now).into_iter().rev();
    let excess = most_valuable_first.filter(|pod| {
        let valid = !pod::is_indexed(progress.spec)
            || Attempt::of(progress.spec, pod).index.is_some_and(|index| indexes.insert(index));
        let should_keep = valid && slots > 0;
        slots -= usize::from(should_keep);
        !should_keep
    });
    excess.take(MAX_BATCH).collect()
}

/// The Pods to create now, and the time until the backoff of further ones expires.
pub(super) fn pods_to_create(progress: &Progress<'_>, now: Timestamp) -> (Vec<Attempt>, Option<Duration>) {
    let spec = progress.spec;
    let occupies =
        |pod: &&Arc<Pod>| pods::is_active(pod) || (pods::is_terminating(pod) && pod::waits_for_termination(spec));
    let occupying = progress.pods.iter().filter(occupies);
    let count = desired_active(progress).saturating_sub(occupying.clone().count()).min(MAX_BATCH);
    let delay = if count > 0 && spec.backoff_limit_per_index.is_none() { job_backoff(progress, now) } else { None };
    if delay.is_some() {
        return (Vec::new(), delay);
    }
    if !pod::is_indexed(spec) {
        return (vec![Attempt::default(); count], None);
    }

    let used = progress
        .succeeded_indexes
        .union(&progress.failed_indexes)
        .with(occupying.filter_map(|pod| Attempt::of(spec, pod).index));
    let (mut attempts, mut delays) = (Vec::new(), Vec::new());
    for index in used.missing(spec.completions.unwrap_or(0)).take(count) {
        let Some(failed) = progress.awaiting_retry.get(&index) else {
            attempts.push(Attempt { index: Some(index), ..Attempt::default() });
            continue;
        };
        let mut retry = Attempt::of(spec, failed);
        let counter = if policy::on_failure(spec, failed) == OnFailure::Ignore {
            &mut retry.ignored_failures
        } else {
            &mut retry.failures
        };
        *counter = counter.saturating_add(1);
        match backoff(retry.earlier_failures(), pod::finished_at(failed), now) {
            Some(delay) => delays.push(delay),
            None => attempts.push(retry),
        }
    }
    (attempts, delays.into_iter().min())
}

/// The backoff for the failures since the last success. It is derived from the Pods, so it survives a change of worker,
/// and a failed Pod that has been deleted no longer adds to it.
fn job_backoff(progress: &Progress<'_>, now: Timestamp) -> Option<Duration> {
    let pods = || progress.pods.iter().filter(|pod| pod::has_tracking_finalizer(pod) || !pod.is_deleting());
    let last_success = pods().filter(|pod| pod::has_succeeded(pod)).map(|pod| pod::finished_at(pod)).max();
    let failures = pods().filter(|pod| pod::has_failed(progress.spec, pod)).map(|pod| pod::finished_at(pod));
    let failures: Vec<_> = failures.filter(|time| Some(*time) > last_success).collect();
    backoff(count_i32(&failures), *failures.iter().max()?, now)
}

/// 10 s after the first failure, doubling up to 10 minutes.
fn backoff(failures: i32, last: Timestamp, now: Timestamp) -> Option<Duration> {
    let doublings = u32::try_from(failures - 1).unwrap_or(0);
    let delay = exponential(Duration::from_secs(10), Duration::from_secs(600), doublings);
    time_remaining(last, delay.as_secs().cast_signed(), now)
}
