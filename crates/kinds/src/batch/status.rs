//! Validates updates of a Job's status (upstream's `ValidateJobStatusUpdate`), since any controller may manage a Job. Most
//! rules apply only when their fields change.

use std::collections::HashSet;

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::{conditions, time};

use super::indexes;
use crate::check::{IMMUTABLE, Node};
use crate::internal;

const COMPLETE: &str = "Complete";
const FAILED: &str = "Failed";
const FAILURE_TARGET: &str = "FailureTarget";
const CRITERIA_MET: &str = "SuccessCriteriaMet";
const UNCOUNTED: &str = "uncountedTerminatedPods";

/// Validates a status update.
pub(super) fn validate(new: &Value, old: &Value, errors: &mut ErrorList) {
    let update =
        Update { new, old, spec: Node::of(new, "spec"), is: Node::of(new, "status"), was: Node::of(old, "status") };
    update.counts(errors);
    update.conditions(errors);
    update.times(errors);
    update.finished(errors);
    update.indexes(errors);
}

struct Update<'a> {
    new: &'a Value,
    old: &'a Value,
    spec: Node<'a>,
    /// The new status.
    is: Node<'a>,
    /// The old status.
    was: Node<'a>,
}

impl Update<'_> {
    fn holds(&self, condition: &str) -> bool {
        conditions::holds(self.new, condition)
    }

    fn held(&self, condition: &str) -> bool {
        conditions::holds(self.old, condition)
    }

    fn flips(&self, condition: &str) -> bool {
        self.holds(condition) != self.held(condition)
    }

    fn changes(&self, key: &str) -> bool {
        self.is.value[key] != self.was.value[key]
    }

    fn is_indexed(&self) -> bool {
        self.spec.str("completionMode") == "Indexed"
    }

    fn counts(&self, errors: &mut ErrorList) {
        let Self { spec, is, was, .. } = self;
        for key in ["active", "succeeded", "failed", "ready", "terminating"] {
            is.nonnegative(key, errors);
        }
        let mut seen = HashSet::new();
        for uid in ["succeeded", "failed"].iter().flat_map(|key| is.get(UNCOUNTED).list(key)) {
            if uid.text().is_empty() {
                errors.push(field::invalid(&uid.path, "", "must not be empty"));
            } else if !seen.insert(uid.text()) {
                errors.push(field::duplicate(&uid.path, uid.text()));
            }
        }
        if (self.changes("ready") || self.changes("active")) && is.has("ready") && is.int("ready") > is.int("active") {
            is.invalid("ready", "cannot set more ready pods than active", errors);
        }
        // An elastic Job that shrinks drops the indexes that it no longer has.
        let is_elastic = self.is_indexed() && spec.opt_int("completions") == spec.opt_int("parallelism");
        for (key, may_decrease) in [("failed", false), ("succeeded", is_elastic)] {
            if !may_decrease && is.int(key) < was.int(key) {
                errors.push(field::invalid(
                    &is.path.child(key),
                    &is.int(key),
                    format!("cannot decrease the {key} counter"),
                ));
            }
        }
    }

    /// A terminal condition must be preceded by its interim condition. A Job has only one, and it cannot be removed.
    fn conditions(&self, errors: &mut ErrorList) {
        let mut refuse =
            |why: &str| errors.push(field::invalid(&self.is.path.child("conditions"), "", why).without_value());
        for failure in [FAILED, FAILURE_TARGET] {
            if self.holds(COMPLETE) && self.holds(failure) && (self.flips(COMPLETE) || self.flips(failure)) {
                refuse(&format!("cannot set Complete=True and {failure}=true conditions"));
            }
        }
        if self.holds(FAILED) && !self.holds(FAILURE_TARGET) && (self.flips(FAILED) || self.changes("failedIndexes")) {
            refuse("cannot set Failed=True condition without the FailureTarget=true condition");
        }
        if self.holds(COMPLETE) && !self.holds(CRITERIA_MET) {
            if self.flips(COMPLETE) || self.flips(CRITERIA_MET) {
                refuse("cannot set Complete=True condition without the SuccessCriteriaMet=true condition");
            }
            if self.spec.has("successPolicy") {
                refuse("cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True");
            }
        }
        for failure in [FAILED, FAILURE_TARGET] {
            if self.holds(CRITERIA_MET) && self.holds(failure) {
                refuse(&format!("cannot set SuccessCriteriaMet=True and {failure}=true conditions"));
            }
        }
        for terminal in [FAILED, COMPLETE, FAILURE_TARGET] {
            if self.held(terminal) && !self.holds(terminal) {
                refuse(&format!("cannot disable the terminal {terminal}=True condition"));
            }
        }
        if self.held(CRITERIA_MET) && !self.holds(CRITERIA_MET) {
            refuse("cannot disable the SuccessCriteriaMet=True condition");
        } else if self.held(COMPLETE) && self.flips(CRITERIA_MET) {
            refuse("cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions");
        }
    }

    fn times(&self, errors: &mut ErrorList) {
        const START: &str = "startTime";
        const END: &str = "completionTime";
        let Self { spec, is, was, .. } = self;
        if self.flips(COMPLETE) || self.changes(END) {
            if self.holds(COMPLETE) {
                is.required_as(END, "completionTime is required for Complete jobs", errors);
            } else if is.has(END) {
                is.invalid(END, "cannot set completionTime when there is no Complete=True condition", errors);
            }
        }
        if (self.changes(START) || self.changes(END))
            && let (Ok(start), Ok(end)) = (time::parse(is.str(START)), time::parse(is.str(END)))
            && end < start
        {
            is.invalid(END, "must be equal to or after `startTime`", errors);
        }
        if is.has(END) && was.has(END) && self.changes(END) {
            is.invalid(END, IMMUTABLE, errors);
        }
        let resumes = self.held("Suspended")
            && conditions::find(self.new, "Suspended").is_some_and(|now| now["status"] == "False");
        if was.has(START) && self.changes(START) && !spec.flag("suspend") && !resumes {
            is.invalid(START, "field is immutable for unsuspended job once set", errors);
        }
    }

    /// A finished Job must have started, and all its Pods must have terminated and been counted.
    fn finished(&self, errors: &mut ErrorList) {
        let Self { spec, is, .. } = self;
        if !self.holds(COMPLETE) && !self.holds(FAILED) {
            return;
        }
        let is_validated = |key: &str| self.changes(key) || !(self.held(COMPLETE) || self.held(FAILED));
        for key in ["active", "terminating"] {
            if is_validated(key) && is.int(key) > 0 {
                is.invalid(key, format!("{key}>0 is invalid for finished job"), errors);
            }
        }
        let never_starts = spec.flag("suspend") && spec.opt_int("completions") == Some(0);
        if is_validated("startTime") && !never_starts {
            is.required_as("startTime", "startTime is required for finished job", errors);
        }
        let uncounted = is.get(UNCOUNTED);
        if is_validated(UNCOUNTED) && !(uncounted.is_empty("succeeded") && uncounted.is_empty("failed")) {
            let shown = internal::shown("batch.v1.UncountedTerminatedPods", uncounted.value);
            errors.push(
                field::invalid(&uncounted.path, uncounted.value, "must be empty for finished job").showing(shown),
            );
        }
    }

    fn indexes(&self, errors: &mut ErrorList) {
        let Self { spec, is, .. } = self;
        let (completed, failed) = ("completedIndexes", "failedIndexes");
        let (completions, fails_by_index) = (spec.opt_int("completions"), spec.has("backoffLimitPerIndex"));
        for (key, completions) in [(completed, completions), (failed, completions.filter(|_| fails_by_index))] {
            if self.changes(key)
                && let Some(Err(why)) = completions.map(|completions| indexes::count(is.str(key), completions))
            {
                is.invalid(key, format!("error parsing {key}: {why}"), errors);
            }
        }
        if self.changes(completed) && !is.is_empty(completed) && !self.is_indexed() {
            is.invalid(completed, "cannot set non-empty completedIndexes when non-indexed completion mode", errors);
        }
        if self.changes(failed) && is.has(failed) && !fails_by_index {
            is.invalid(failed, "cannot set non-null failedIndexes when backoffLimitPerIndex is null", errors);
        }
        if (self.changes(completed) || self.changes(failed))
            && let Some(index) =
                completions.and_then(|all| indexes::first_common(is.str(completed), is.str(failed), all))
        {
            is.invalid(failed, format!("failedIndexes and completedIndexes overlap at index: {index}"), errors);
        }
    }
}
