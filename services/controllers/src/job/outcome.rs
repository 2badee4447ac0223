//! Whether a Job has succeeded or failed, and the conditions that report it.

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobCondition, JobStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::pod;
use super::policy::{self, OnFailure};
use super::progress::Progress;
use crate::common::pods;

/// A Job's result. It is first reported by an interim condition, and by the terminal one once no Pod runs.
pub(super) struct Outcome {
    pub(super) succeeded: bool,
    pub(super) reason: String,
    pub(super) message: String,
}

impl Outcome {
    pub(super) fn interim_condition(&self) -> &'static str {
        if self.succeeded { "SuccessCriteriaMet" } else { "FailureTarget" }
    }

    pub(super) fn terminal_condition(&self) -> &'static str {
        if self.succeeded { "Complete" } else { "Failed" }
    }
}

/// The outcome, if it is decided. The checks run in upstream's order.
pub(super) fn decide(progress: &Progress<'_>, status: &JobStatus, past_deadline: bool) -> Option<Outcome> {
    let outcome = |succeeded, reason: &str, message: &str| {
        Some(Outcome { succeeded, reason: reason.to_owned(), message: message.to_owned() })
    };
    for (kind, succeeded) in [("SuccessCriteriaMet", true), ("FailureTarget", false)] {
        if let Some(JobCondition { reason, message, .. }) = condition(status, kind) {
            return outcome(succeeded, reason.as_deref().unwrap_or_default(), message.as_deref().unwrap_or_default());
        }
    }
    let spec = progress.spec;
    for pod in progress.pods.iter().filter(|pod| pod::has_tracking_finalizer(pod) && pod::has_failed(spec, pod)) {
        if let OnFailure::FailJob(message) = policy::on_failure(spec, pod) {
            return outcome(false, "PodFailurePolicy", &message);
        }
    }
    let (failed_indexes, completions) = (progress.failed_indexes.count(), spec.completions.unwrap_or(1));
    if exceeds_backoff_limit(progress) {
        outcome(false, "BackoffLimitExceeded", "Job has reached the specified backoff limit")
    } else if past_deadline {
        outcome(false, "DeadlineExceeded", "Job was active longer than specified deadline")
    } else if spec.max_failed_indexes.is_some_and(|max| failed_indexes > max) {
        outcome(false, "MaxFailedIndexesExceeded", "Job has exceeded the specified maximal number of failed indexes")
    } else if failed_indexes > 0 && failed_indexes + progress.succeeded >= completions {
        outcome(false, "FailedIndexes", "Job has failed indexes")
    } else if let Some(rule) = policy::met_success_rule(spec, &progress.succeeded_indexes) {
        outcome(true, "SuccessPolicy", &format!("Matched rules at index {rule}"))
    } else if progress.succeeded >= completions && progress.active.is_empty() {
        outcome(true, "CompletionsReached", "Reached expected number of succeeded pods")
    } else {
        None
    }
}

fn exceeds_backoff_limit(progress: &Progress<'_>) -> bool {
    let limit = progress.spec.backoff_limit.unwrap_or(6);
    let policy = progress.spec.template.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
    let containers =
        progress.pods.iter().filter(|pod| !pods::is_finished(pod)).flat_map(|pod| pod.container_statuses());
    let restarts = containers.map(|container| container.restart_count).fold(0, i32::saturating_add);
    progress.failed > limit || (policy == Some("OnFailure") && restarts >= limit.max(1))
}

/// The condition of this type, if it is true.
pub(super) fn condition<'a>(status: &'a JobStatus, kind: &str) -> Option<&'a JobCondition> {
    status.conditions.iter().flatten().find(|condition| condition.type_ == kind && condition.status == "True")
}

/// The `Complete` or `Failed` condition of a finished Job.
pub(crate) fn finished_condition(job: &Job) -> Option<&JobCondition> {
    let status = job.status.as_ref()?;
    condition(status, "Complete").or_else(|| condition(status, "Failed"))
}

/// Sets a condition unless it already has this value; an absent one counts as false. Returns whether it changed.
pub(super) fn set_condition(
    status: &mut JobStatus,
    kind: &str,
    value: bool,
    reason: &str,
    message: &str,
    now: Timestamp,
) -> bool {
    if condition(status, kind).is_some() == value {
        return false;
    }
    let conditions = status.conditions.get_or_insert_default();
    conditions.retain(|condition| condition.type_ != kind);
    conditions.push(JobCondition {
        type_: kind.to_owned(),
        status: if value { "True" } else { "False" }.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_probe_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    });
    true
}
