//! Warnings about a Job or a CronJob's template (upstream's `WarningsForJobSpec`).

use serde_json::Value;
use trireme_machinery::meta;

use crate::check::JsonField;
use crate::core::pod_warnings;

const LARGE_INDEXED_JOB: &str = "In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, \
                    Kubernetes might not be able to track completedIndexes when a big number of indexes fail";

/// Warnings for the Job `spec` in an object that is new or has a new generation.
pub(super) fn for_job_spec(object: &Value, old: Option<&Value>, spec: &JsonField<'_>) -> Vec<String> {
    if old.is_some_and(|old| meta::generation(old) == meta::generation(object)) {
        return Vec::new();
    }
    let mut warnings = Vec::from_iter(pod_warnings::for_name(object, old, "Pod names and hostnames"));
    if spec.str("completionMode") == "Indexed" && spec.int("completions") > 100_000 && spec.int("parallelism") > 10_000
    {
        warnings.push(format!("{}: {LARGE_INDEXED_JOB}", spec.path));
    }
    warnings.extend(pod_warnings::for_pod(&spec.get("template")));
    warnings
}
