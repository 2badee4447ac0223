//! Diagnoses kinds without specific rules, such as custom resources, from their conventional conditions.

use crate::diagnosis::{Component, Diagnosis};
use crate::object::{Condition, Object};

/// Conditions that are True when the object is healthy.
const POSITIVE_CONDITIONS: [&str; 7] =
    ["Ready", "Available", "Established", "Synced", "Accepted", "Programmed", "ResolvedRefs"];
/// Conditions that are True when something is wrong.
const NEGATIVE_CONDITIONS: [&str; 3] = ["Stalled", "Degraded", "Failed"];

pub(crate) fn diagnose(object: &Object) -> Option<Diagnosis> {
    let find = |kinds: &[&str], is_bad: fn(&str) -> bool| {
        kinds.iter().filter_map(|kind| object.condition(kind)).find(|condition| is_bad(condition.status))
    };
    let (condition, negation) = match find(&POSITIVE_CONDITIONS, |status| status != "True") {
        Some(condition) => (condition, "not "),
        None => match find(&NEGATIVE_CONDITIONS, |status| status == "True") {
            Some(condition) => (condition, ""),
            None => return diagnose_stale_status(object),
        },
    };
    let reason = if condition.reason.is_empty() { "NotReady" } else { condition.reason };
    let sentence = format!("{object} is {negation}{}: {}", condition.kind, condition.message);
    Some(Diagnosis::new(Component::Controllers, reason, sentence).condition(object, &condition))
}

/// The condition by which the object reports that it is healthy.
pub(crate) fn healthy_condition(object: &Object) -> Option<Condition<'_>> {
    POSITIVE_CONDITIONS
        .into_iter()
        .filter_map(|kind| object.condition(kind))
        .find(|condition| condition.status == "True")
}

/// The status describes an earlier spec.
fn diagnose_stale_status(object: &Object) -> Option<Diagnosis> {
    let generation = object.number("/metadata/generation")?;
    let from_conditions =
        || object.list("/status/conditions").iter().filter_map(|c| c["observedGeneration"].as_i64()).max();
    let observed =
        object.number("/status/observedGeneration").or_else(from_conditions).filter(|seen| *seen < generation)?;
    let sentence = format!("The controller of {object} has not acted on its latest change.");
    let diagnosis = Diagnosis::new(Component::Controllers, "NotObserved", sentence).since(object.last_written());
    Some(diagnosis.field(object, "observedGeneration", format!("{observed} (metadata.generation is {generation})")))
}
