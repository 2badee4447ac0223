//! Kinds without rules of their own, such as custom resources: the conventional conditions.

use crate::answer::{Answer, Component};
use crate::object::{Condition, Object};

/// Conditions that are True when the object is healthy.
const POSITIVE: [&str; 7] = ["Ready", "Available", "Established", "Synced", "Accepted", "Programmed", "ResolvedRefs"];
/// Conditions that are True when something is wrong.
const NEGATIVE: [&str; 3] = ["Stalled", "Degraded", "Failed"];

pub(crate) fn answer(object: &Object) -> Option<Answer> {
    let find = |kinds: &[&str], is_bad: fn(&str) -> bool| {
        kinds.iter().filter_map(|kind| object.condition(kind)).find(|condition| is_bad(condition.status))
    };
    let (bad, negation) = match find(&POSITIVE, |status| status != "True") {
        Some(bad) => (bad, "not "),
        None => match find(&NEGATIVE, |status| status == "True") {
            Some(bad) => (bad, ""),
            None => return outdated(object),
        },
    };
    let reason = if bad.reason.is_empty() { "NotReady" } else { bad.reason };
    let sentence = format!("{object} is {negation}{}: {}", bad.kind, bad.message);
    Some(Answer::new(Component::Controllers, reason, sentence).condition(object, &bad))
}

/// The condition by which the object reports that it is healthy.
pub(crate) fn good_condition(object: &Object) -> Option<Condition<'_>> {
    POSITIVE.into_iter().filter_map(|kind| object.condition(kind)).find(|condition| condition.status == "True")
}

/// The status describes an earlier spec.
fn outdated(object: &Object) -> Option<Answer> {
    let generation = object.number("/metadata/generation")?;
    let of_conditions =
        || object.list("/status/conditions").iter().filter_map(|c| c["observedGeneration"].as_i64()).max();
    let observed =
        object.number("/status/observedGeneration").or_else(of_conditions).filter(|seen| *seen < generation)?;
    let sentence = format!("The controller of {object} has not acted on its latest change.");
    let answer = Answer::new(Component::Controllers, "NotObserved", sentence).since(object.written());
    Some(answer.field(object, "observedGeneration", format!("{observed} (metadata.generation is {generation})")))
}
