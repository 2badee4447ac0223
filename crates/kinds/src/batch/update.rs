//! The immutable fields of a Job's spec.

use serde_json::Value;
use trireme_machinery::field::ErrorList;
use trireme_machinery::{conditions, tree};

use crate::check::{JsonField, validate_immutable, validate_immutable_struct};
use crate::json;
use crate::strategy::reset;

/// Follows upstream's `ValidateJobSpecUpdate`.
pub(super) fn validate(job: &Value, old_job: &Value, errors: &mut ErrorList) {
    let (new, old) = (&JsonField::field(job, "spec"), &JsonField::field(old_job, "spec"));
    validate_completions(new, old, errors);
    for key in ["selector", "completionMode", "podFailurePolicy", "backoffLimitPerIndex", "managedBy", "successPolicy"]
    {
        validate_immutable(new, old, key, errors);
    }
    if is_suspended_and_idle(old_job) {
        validate_suspended_template(&new.get("template"), &old.value["template"], errors);
    } else {
        validate_immutable_struct(new, old, "template", "core.v1.PodTemplateSpec", errors);
    }
}

/// An elastic indexed Job must change completions and parallelism together.
fn validate_completions(new: &JsonField<'_>, old: &JsonField<'_>, errors: &mut ErrorList) {
    let (new_count, old_count) = (new.opt_int("completions"), old.opt_int("completions"));
    if new_count == old_count {
        return;
    }
    let elastic = new.str("completionMode") == "Indexed" && new_count.is_some() && old_count.is_some();
    if !elastic {
        validate_immutable(new, old, "completions", errors);
    } else if new_count != new.opt_int("parallelism") {
        new.invalid(
            "completions",
            format!("can only be modified in tandem with {}", new.path.child("parallelism")),
            errors,
        );
    }
}

/// Whether a Job is suspended and has no running Pods.
fn is_suspended_and_idle(job: &Value) -> bool {
    let has_stopped = job["status"]["startTime"].is_null() || conditions::is_true(job, "Suspended");
    job["spec"]["suspend"] == true && has_stopped && json::int(job, "status.active") == 0
}

/// A job queue may change the Pods' scheduling, resources and metadata, but nothing else.
fn validate_suspended_template(new: &JsonField<'_>, old: &Value, errors: &mut ErrorList) {
    let mut allowed = old.clone();
    for key in ["nodeSelector", "tolerations", "schedulingGates"] {
        reset(&mut allowed, new.value, &["spec", key]);
    }
    let is_same = |key: &str| new.value["spec"]["affinity"][key] == old["spec"]["affinity"][key];
    if is_same("podAffinity") && is_same("podAntiAffinity") {
        reset(&mut allowed, new.value, &["spec", "affinity"]);
    }
    for list in [["spec", "containers"], ["spec", "initContainers"]] {
        let containers = tree::get_mut(&mut allowed, &list).and_then(Value::as_array_mut).into_iter().flatten();
        for (container, requested) in containers.zip(tree::list(new.value, &list)) {
            reset(container, requested, &["resources"]);
        }
    }
    validate_immutable_struct(new, &JsonField::root(&allowed), "spec", "core.v1.PodSpec", errors);
}
