//! The Pods of a Job: building them, and reading the metadata that the controller put on them.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{self, EnvVar, EnvVarSource, ObjectFieldSelector};
use trireme_client::Object;

use crate::common::{conditions, names, pod_control, pods};
use crate::slim::Pod;

/// Keeps a Pod in the API until its Job has counted it.
pub(super) const FINALIZER: &str = "batch.kubernetes.io/job-tracking";
const COMPLETION_INDEX: &str = "batch.kubernetes.io/job-completion-index";
const INDEX_ENV_VAR: &str = "JOB_COMPLETION_INDEX";
const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
const IGNORED_FAILURES: &str = "batch.kubernetes.io/job-index-ignored-failure-count";
/// The longest prefix that a generated name keeps.
const MAX_PREFIX_LEN: usize = 58;

/// A Pod to create.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) index: Option<i32>,
    /// The earlier failures of the index, with `backoffLimitPerIndex`.
    pub(super) failures: i32,
    /// The earlier failures that the Pod failure policy ignored.
    pub(super) ignored_failures: i32,
}

impl Attempt {
    /// Reads the attempt from an existing Pod's annotations. An index outside the Job's range is `None`.
    pub(super) fn of(spec: &JobSpec, pod: &Pod) -> Self {
        let number = |name| pod.metadata.annotations.as_ref()?.get(name)?.parse::<i32>().ok().filter(|n| *n >= 0);
        Self {
            index: number(COMPLETION_INDEX).filter(|index| is_indexed(spec) && Some(*index) < spec.completions),
            failures: number(FAILURES).unwrap_or(0),
            ignored_failures: number(IGNORED_FAILURES).unwrap_or(0),
        }
    }

    pub(super) fn earlier_failures(self) -> i32 {
        self.failures.saturating_add(self.ignored_failures)
    }

    pub(super) fn build(self, job: &Job, spec: &JobSpec) -> v1::Pod {
        let mut pod = pod_control::from_template(&spec.template, job);
        let finalizers = pod.metadata.finalizers.get_or_insert_default();
        finalizers.retain(|finalizer| finalizer != FINALIZER);
        finalizers.push(FINALIZER.to_owned());
        let Some(index) = self.index else { return pod };

        let (name, suffix) = (job.key().name, format!("-{index}-"));
        let prefix = format!("{name:.*}{suffix}", MAX_PREFIX_LEN - suffix.len());
        pod.metadata.name = Some(names::generate(&prefix));
        pod.metadata.generate_name = Some(prefix);
        pod.metadata.labels.get_or_insert_default().insert(COMPLETION_INDEX.to_owned(), index.to_string());
        let annotations = [
            (COMPLETION_INDEX, index, true),
            (FAILURES, self.failures, spec.backoff_limit_per_index.is_some()),
            (IGNORED_FAILURES, self.ignored_failures, self.ignored_failures > 0),
        ];
        for (key, value, _) in annotations.into_iter().filter(|(.., applies)| *applies) {
            pod.metadata.annotations.get_or_insert_default().insert(key.to_owned(), value.to_string());
        }
        let pod_spec = pod.spec.get_or_insert_default();
        pod_spec.hostname = Some(format!("{name}-{index}"));
        pod_spec.containers.iter_mut().chain(pod_spec.init_containers.iter_mut().flatten()).for_each(expose_index);
        pod
    }
}

fn expose_index(container: &mut v1::Container) {
    let variables = container.env.get_or_insert_default();
    if variables.iter().all(|variable| variable.name != INDEX_ENV_VAR) {
        let field_ref = Some(ObjectFieldSelector {
            field_path: format!("metadata.labels['{COMPLETION_INDEX}']"),
            api_version: None,
        });
        let value_from = Some(EnvVarSource { field_ref, ..EnvVarSource::default() });
        variables.push(EnvVar { name: INDEX_ENV_VAR.to_owned(), value: None, value_from });
    }
}

pub(super) fn is_indexed(spec: &JobSpec) -> bool {
    spec.completion_mode.as_deref() == Some("Indexed")
}

/// Whether a terminating Pod is replaced only once it has stopped.
pub(super) fn waits_for_termination(spec: &JobSpec) -> bool {
    spec.pod_replacement_policy.as_deref() == Some("Failed")
}

pub(super) fn has_tracking_finalizer(pod: &Pod) -> bool {
    pod.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == FINALIZER)
}

pub(super) fn has_succeeded(pod: &Pod) -> bool {
    pods::phase(pod) == "Succeeded"
}

pub(super) fn has_failed(spec: &JobSpec, pod: &Pod) -> bool {
    pods::phase(pod) == "Failed" || (pods::is_terminating(pod) && !waits_for_termination(spec))
}

/// When a Pod finished, from the best timestamp available.
pub(super) fn finished_at(pod: &Pod) -> Timestamp {
    let meta = &pod.metadata;
    let exit_times: Option<Vec<_>> =
        pod.container_statuses().map(|status| Some(status.terminated()?.finished_at.as_ref()?.0)).collect();
    let unready =
        || Some(conditions::of_pod(pod, "Ready").filter(|c| c.status == "False")?.last_transition_time.as_ref()?.0);
    let grace = SignedDuration::from_secs(meta.deletion_grace_period_seconds.unwrap_or(0));
    let deleted = || meta.deletion_timestamp.as_ref()?.0.checked_sub(grace).ok();
    let created = meta.creation_timestamp.as_ref().map(|time| time.0);
    exit_times.into_iter().flatten().max().or_else(unready).or_else(deleted).or(created).unwrap_or_default()
}
