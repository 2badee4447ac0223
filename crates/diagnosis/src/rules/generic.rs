//! Diagnoses kinds without specific rules, such as custom resources, from their conditions, dependents and references.

use crate::model::references::Reference;
use crate::model::{Component, Condition, Facts, Finding, Need, Object, Reason, graph, references};

/// Conditions that are True when the object is healthy.
const POSITIVE_CONDITIONS: [&str; 7] =
    ["Ready", "Available", "Established", "Synced", "Accepted", "Programmed", "ResolvedRefs"];
/// Conditions that are True when something is wrong.
const NEGATIVE_CONDITIONS: [&str; 3] = ["Stalled", "Degraded", "Failed"];
/// How long a controller may take to write a first status.
const FIRST_STATUS_SECS: i64 = 30;

/// Unless the object reports that it is healthy, a fault of a dependent or of a referenced object is the cause.
pub(crate) fn diagnose(facts: &Facts, object: &Object, depth: usize) -> Option<Finding> {
    let own = diagnose_conditions(object).or_else(|| diagnose_phase(object));
    if depth >= graph::MAX_DEPTH || !object.is_custom() || own.is_none() && healthy_condition(object).is_some() {
        return own;
    }
    let mut dependents = Vec::from_iter(facts.dependents(object).filter(|child| child.deletion_timestamp().is_none()));
    dependents.sort_by_key(|child| (child.kind() == "Service", std::cmp::Reverse(child.creation_timestamp())));
    let of_reference = |reference: &Reference| {
        let target = || reference.resolve(facts).found().filter(|target| target.is_custom());
        reference.diagnose_missing(facts, object).or_else(|| diagnose_conditions(target()?))
    };
    let cause = own.as_ref().and_then(|_| references::of(object).iter().find_map(of_reference));
    match cause.or_else(|| dependents.into_iter().find_map(|child| super::find_fault(facts, child, depth + 1))) {
        Some(cause) => Some(own.into_iter().fold(cause, Finding::with_evidence_of)),
        None => own,
    }
}

/// A custom resource has a status for its controller to write, and none has.
pub(crate) fn diagnose_unreconciled(facts: &Facts, object: &Object) -> Option<Finding> {
    let created = object.creation_timestamp().filter(|at| facts.age(*at) >= FIRST_STATUS_SECS)?;
    let is_untouched = object.at("/status").as_object().is_none_or(serde_json::Map::is_empty)
        && facts.dependents(object).next().is_none()
        && facts.all_events(object).next().is_none();
    if !object.is_custom()
        || !is_untouched
        || facts.evidence(Need::HasStatus { kind: object.kind().to_owned() })?.0 != true
    {
        return None;
    }
    let sentence = format!("No controller has acted on {object}: it has no status, dependents or Events.");
    let finding = Finding::new(Component::Client, Reason::NotReconciled, sentence).since(Some(created));
    Some(
        finding
            .field(object, "status", "empty")
            .next("check that its operator is running, and that it watches this namespace"),
    )
}

/// Many operators report a phase instead of conditions.
fn diagnose_phase(object: &Object) -> Option<Finding> {
    let is_failure = |phase: &str| ["fail", "error", "invalid"].iter().any(|word| phase.to_lowercase().contains(word));
    let field = ["phase", "state"].into_iter().find(|field| is_failure(object.text(&format!("/status/{field}"))))?;
    let [phase, reason, message] = [field, "reason", "message"].map(|field| object.text(&format!("/status/{field}")));
    let sentence = format!("{object} is {phase}: {reason} {message}");
    let finding = Finding::new(Component::Controllers, Reason::Failed, sentence.trim_end_matches([' ', ':']));
    Some(finding.field(object, &format!("status.{field}"), phase))
}

fn diagnose_conditions(object: &Object) -> Option<Finding> {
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
    Some(Finding::new(Component::Controllers, reason, sentence).condition(object, &condition))
}

/// The condition by which the object reports that it is healthy.
pub(crate) fn healthy_condition(object: &Object) -> Option<Condition<'_>> {
    POSITIVE_CONDITIONS
        .into_iter()
        .filter_map(|kind| object.condition(kind))
        .find(|condition| condition.status == "True")
}

/// The status describes an earlier spec.
fn diagnose_stale_status(object: &Object) -> Option<Finding> {
    let generation = object.number("/metadata/generation")?;
    let from_conditions =
        || object.list("/status/conditions").iter().filter_map(|c| c["observedGeneration"].as_i64()).max();
    let observed =
        object.number("/status/observedGeneration").or_else(from_conditions).filter(|seen| *seen < generation)?;
    let sentence = format!("The controller of {object} has not acted on its latest change.");
    let finding = Finding::new(Component::Controllers, Reason::NotObserved, sentence).since(object.last_written());
    Some(finding.field(object, "observedGeneration", format!("{observed} (metadata.generation is {generation})")))
}
