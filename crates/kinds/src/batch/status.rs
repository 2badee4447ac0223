//! Validates updates of a Job's status (upstream's `ValidateJobStatusUpdate`), since any controller may manage a Job.
//! Most rules apply only when their fields change.

use std::collections::HashSet;

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::{conditions, time};

use super::indexes;
use crate::check::{IMMUTABLE, JsonField};
use crate::internal;

const COMPLETE: &str = "Complete";
const FAILED: &str = "Failed";
const FAILURE_TARGET: &str = "FailureTarget";
const CRITERIA_MET: &str = "SuccessCriteriaMet";
const UNCOUNTED: &str = "uncountedTerminatedPods";

/// Validates a status update.
pub(super) fn validate(new: &Value, old: &Value, errors: &mut ErrorList) {
    let update = Update {
        new,
        old,
        spec: JsonField::field(new, "spec"),
        status: JsonField::field(new, "status"),
        old_status: JsonField::field(old, "status"),
    };
    update.validate_counts(errors);
    update.validate_conditions(errors);
    update.validate_times(errors);
    update.validate_finished(errors);
    update.validate_indexes(errors);
}

struct Update<'a> {
    new: &'a Value,
    old: &'a Value,
    spec: JsonField<'a>,
    /// The new status.
    status: JsonField<'a>,
    /// The old status.
    old_status: JsonField<'a>,
}

impl Update<'_> {
    fn is_true(&self, condition: &str) -> bool {
        conditions::is_true(self.new, condition)
    }

    fn was_true(&self, condition: &str) -> bool {
        conditions::is_true(self.old, condition)
    }

    fn condition_changed(&self, condition: &str) -> bool {
        self.is_true(condition) != self.was_true(condition)
    }

    fn field_changed(&self, key: &str) -> bool {
        self.status.value[key] != self.old_status.value[key]
    }

    fn is_indexed(&self) -> bool {
        self.spec.str("completionMode") == "Indexed"
    }

    fn validate_counts(&self, errors: &mut ErrorList) {
        let Self { spec, status, old_status, .. } = self;
        for key in ["active", "succeeded", "failed", "ready", "terminating"] {
            status.validate_nonnegative(key, errors);
        }
        let mut seen = HashSet::new();
        for uid in ["succeeded", "failed"].iter().flat_map(|key| status.get(UNCOUNTED).list(key)) {
            if uid.text().is_empty() {
                errors.push(field::invalid(&uid.path, "", "must not be empty"));
            } else if !seen.insert(uid.text()) {
                errors.push(field::duplicate(&uid.path, uid.text()));
            }
        }
        if (self.field_changed("ready") || self.field_changed("active"))
            && status.has("ready")
            && status.int("ready") > status.int("active")
        {
            status.invalid("ready", "cannot set more ready pods than active", errors);
        }
        // An elastic Job that shrinks drops the indexes that it no longer has.
        let is_elastic = self.is_indexed() && spec.opt_int("completions") == spec.opt_int("parallelism");
        for (key, may_decrease) in [("failed", false), ("succeeded", is_elastic)] {
            if !may_decrease && status.int(key) < old_status.int(key) {
                errors.push(field::invalid(
                    &status.path.child(key),
                    &status.int(key),
                    format!("cannot decrease the {key} counter"),
                ));
            }
        }
    }

    /// A terminal condition must be preceded by its interim condition. A Job has only one, and it cannot be removed.
    fn validate_conditions(&self, errors: &mut ErrorList) {
        let mut reject = |detail: &str| {
            errors.push(field::invalid(&self.status.path.child("conditions"), "", detail).without_value())
        };
        for failure in [FAILED, FAILURE_TARGET] {
            if self.is_true(COMPLETE)
                && self.is_true(failure)
                && (self.condition_changed(COMPLETE) || self.condition_changed(failure))
            {
                reject(&format!("cannot set Complete=True and {failure}=true conditions"));
            }
        }
        if self.is_true(FAILED)
            && !self.is_true(FAILURE_TARGET)
            && (self.condition_changed(FAILED) || self.field_changed("failedIndexes"))
        {
            reject("cannot set Failed=True condition without the FailureTarget=true condition");
        }
        if self.is_true(COMPLETE) && !self.is_true(CRITERIA_MET) {
            if self.condition_changed(COMPLETE) || self.condition_changed(CRITERIA_MET) {
                reject("cannot set Complete=True condition without the SuccessCriteriaMet=true condition");
            }
            if self.spec.has("successPolicy") {
                reject("cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True");
            }
        }
        for failure in [FAILED, FAILURE_TARGET] {
            if self.is_true(CRITERIA_MET) && self.is_true(failure) {
                reject(&format!("cannot set SuccessCriteriaMet=True and {failure}=true conditions"));
            }
        }
        for terminal in [FAILED, COMPLETE, FAILURE_TARGET] {
            if self.was_true(terminal) && !self.is_true(terminal) {
                reject(&format!("cannot disable the terminal {terminal}=True condition"));
            }
        }
        if self.was_true(CRITERIA_MET) && !self.is_true(CRITERIA_MET) {
            reject("cannot disable the SuccessCriteriaMet=True condition");
        } else if self.was_true(COMPLETE) && self.condition_changed(CRITERIA_MET) {
            reject("cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions");
        }
    }

    fn validate_times(&self, errors: &mut ErrorList) {
        const START: &str = "startTime";
        const END: &str = "completionTime";
        let Self { spec, status, old_status, .. } = self;
        if self.condition_changed(COMPLETE) || self.field_changed(END) {
            if self.is_true(COMPLETE) {
                status.required_with_detail(END, "completionTime is required for Complete jobs", errors);
            } else if status.has(END) {
                status.invalid(END, "cannot set completionTime when there is no Complete=True condition", errors);
            }
        }
        if (self.field_changed(START) || self.field_changed(END))
            && let (Ok(start), Ok(end)) = (time::parse(status.str(START)), time::parse(status.str(END)))
            && end < start
        {
            status.invalid(END, "must be equal to or after `startTime`", errors);
        }
        if status.has(END) && old_status.has(END) && self.field_changed(END) {
            status.invalid(END, IMMUTABLE, errors);
        }
        let is_resuming = self.was_true("Suspended")
            && conditions::find(self.new, "Suspended").is_some_and(|condition| condition["status"] == "False");
        if old_status.has(START) && self.field_changed(START) && !spec.is_true("suspend") && !is_resuming {
            status.invalid(START, "field is immutable for unsuspended job once set", errors);
        }
    }

    /// A finished Job must have started, and all its Pods must have terminated and been counted.
    fn validate_finished(&self, errors: &mut ErrorList) {
        let Self { spec, status, .. } = self;
        if !self.is_true(COMPLETE) && !self.is_true(FAILED) {
            return;
        }
        let needs_validation =
            |key: &str| self.field_changed(key) || !(self.was_true(COMPLETE) || self.was_true(FAILED));
        for key in ["active", "terminating"] {
            if needs_validation(key) && status.int(key) > 0 {
                status.invalid(key, format!("{key}>0 is invalid for finished job"), errors);
            }
        }
        let never_starts = spec.is_true("suspend") && spec.opt_int("completions") == Some(0);
        if needs_validation("startTime") && !never_starts {
            status.required_with_detail("startTime", "startTime is required for finished job", errors);
        }
        let uncounted = status.get(UNCOUNTED);
        if needs_validation(UNCOUNTED) && !(uncounted.is_empty("succeeded") && uncounted.is_empty("failed")) {
            let formatted = internal::format("batch.v1.UncountedTerminatedPods", uncounted.value);
            errors.push(
                field::invalid(&uncounted.path, uncounted.value, "must be empty for finished job")
                    .with_formatted_value(formatted),
            );
        }
    }

    fn validate_indexes(&self, errors: &mut ErrorList) {
        let Self { spec, status, .. } = self;
        let (completed, failed) = ("completedIndexes", "failedIndexes");
        let (completions, has_per_index_backoff) = (spec.opt_int("completions"), spec.has("backoffLimitPerIndex"));
        for (key, completions) in [(completed, completions), (failed, completions.filter(|_| has_per_index_backoff))] {
            if self.field_changed(key)
                && let Some(Err(error)) = completions.map(|completions| indexes::count(status.str(key), completions))
            {
                status.invalid(key, format!("error parsing {key}: {error}"), errors);
            }
        }
        if self.field_changed(completed) && !status.is_empty(completed) && !self.is_indexed() {
            status.invalid(completed, "cannot set non-empty completedIndexes when non-indexed completion mode", errors);
        }
        if self.field_changed(failed) && status.has(failed) && !has_per_index_backoff {
            status.invalid(failed, "cannot set non-null failedIndexes when backoffLimitPerIndex is null", errors);
        }
        if (self.field_changed(completed) || self.field_changed(failed))
            && let Some(index) = completions
                .and_then(|completions| indexes::first_common(status.str(completed), status.str(failed), completions))
        {
            status.invalid(failed, format!("failedIndexes and completedIndexes overlap at index: {index}"), errors);
        }
    }
}
