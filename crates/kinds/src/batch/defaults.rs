//! Defaults of Jobs.

use trireme_machinery::schema::DefaultFn;

use crate::defaults::{Object, ensure_object, object_mut, set_if_absent, set_if_empty};

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] = &[
    ("batch.v1.Job", job),
    ("batch.v1.CronJob", cron_job),
    ("batch.v1.PodFailurePolicyOnPodConditionsPattern", |o| set_if_empty(o, "status", "True")),
];

fn job(job: &mut Object) {
    let labels = job.get("spec").and_then(|s| s["template"]["metadata"]["labels"].as_object()).cloned();
    if let (Some(labels), Some(metadata)) = (labels, object_mut(job, "metadata")) {
        set_if_empty(metadata, "labels", labels);
    }
    let Some(spec) = ensure_object(job, "spec") else { return };
    if !spec.contains_key("parallelism") {
        set_if_absent(spec, "completions", 1);
    }
    set_if_absent(spec, "parallelism", 1);
    let limit = if spec.contains_key("backoffLimitPerIndex") { i32::MAX } else { 6 };
    set_if_absent(spec, "backoffLimit", limit);
    set_if_absent(spec, "completionMode", "NonIndexed");
    set_if_absent(spec, "suspend", false);
    let replacement = if spec.contains_key("podFailurePolicy") { "Failed" } else { "TerminatingOrFailed" };
    set_if_absent(spec, "podReplacementPolicy", replacement);
    set_if_absent(spec, "manualSelector", false);
}

fn cron_job(job: &mut Object) {
    let Some(spec) = ensure_object(job, "spec") else { return };
    set_if_empty(spec, "concurrencyPolicy", "Allow");
    set_if_absent(spec, "suspend", false);
    set_if_absent(spec, "successfulJobsHistoryLimit", 3);
    set_if_absent(spec, "failedJobsHistoryLimit", 1);
}
