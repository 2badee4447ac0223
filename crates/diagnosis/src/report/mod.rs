//! Turns the findings of the rules into a report about an object or a connection, or into a scan.
//!
//! The `engine` examines a subject's neighborhood, member by member (`examination`). `suspects` ranks the `changes` in its
//! `scope`, and `remedy` says how to undo one. `relations` draws the graph.

pub(crate) mod changes;
mod clues;
mod engine;
mod examination;
pub(crate) mod relations;
pub(crate) mod remedy;
pub(crate) mod scan;
mod scope;
pub(crate) mod suspects;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::model::diagnosis::{Component, Diagnosis};
use crate::model::facts::Facts;
use crate::model::graph::Graph;
use crate::model::need::Need;
use crate::model::object::Object;
use crate::model::text::pluralize;
use crate::rules::{calls, connection, generic, healthy, store, webhook};
use engine::{Engine, Findings};
use remedy::Step;
use suspects::SuspectedChange;

const MAX_RECENT_CHANGES: usize = 5;

/// A diagnosis with everything else that was found.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Report {
    /// The most likely root cause.
    #[serde(flatten)]
    pub diagnosis: Diagnosis,
    /// The change that most likely led to it.
    pub change: Option<SuspectedChange>,
    /// The writes that would remove it, in their order. Empty if they are not known.
    pub remedy: Vec<Step>,
    /// Further faults of the subject.
    pub other_faults: Vec<Diagnosis>,
    /// Mistakes that may be harmless, and faults of the objects around it.
    pub warnings: Vec<Diagnosis>,
    /// If there is no fault, the latest changes in the neighborhood.
    pub recent_changes: Vec<SuspectedChange>,
    /// The evidence that was used.
    pub checked: Vec<String>,
    /// The evidence that was unavailable, each with the reason.
    pub not_checked: Vec<String>,
}

/// A fault with its change and its remedy.
struct Explained {
    diagnosis: Diagnosis,
    change: Option<SuspectedChange>,
    remedy: Vec<Step>,
}

impl From<Diagnosis> for Report {
    fn from(diagnosis: Diagnosis) -> Self {
        let (change, remedy, other_faults, warnings, recent_changes, checked, not_checked) = Default::default();
        Self { diagnosis, change, remedy, other_faults, warnings, recent_changes, checked, not_checked }
    }
}

/// The most likely root cause of what blocks the subject of the facts.
#[must_use]
pub fn diagnose(facts: &Facts) -> Diagnosis {
    report(facts).diagnosis
}

/// Diagnoses the subject of the facts and the objects around it. The result improves if the caller then adds what
/// [`Facts::take_needs`] returns, and calls this again.
#[must_use]
pub fn report(facts: &Facts) -> Report {
    examine(facts, None)
}

/// Diagnoses connections to the subject, which must be a Service or a Pod, from a Pod or from a Pod of a workload.
#[must_use]
pub fn diagnose_connection(facts: &Facts, client: &Object) -> Report {
    examine(facts, Some(client))
}

fn examine(facts: &Facts, client: Option<&Object>) -> Report {
    let request_fault =
        calls::diagnose(facts).or_else(|| store::diagnose(facts)).or_else(|| calls::diagnose_not_found(facts));
    let mut report = match (request_fault, facts.subject()) {
        (Some(fault), _) => webhook::explain(facts, fault).into(),
        (None, Some(subject)) => examine_subject(facts, subject, client),
        (None, None) => calls::diagnose_accepted_dry_run(facts).into(),
    };
    let failing = facts.failing.iter().filter(|check| !store::is_store_check(check));
    report.diagnosis = failing.fold(report.diagnosis, |diagnosis, check| diagnosis.check(check));
    report
}

fn examine_subject<'a>(facts: &'a Facts, subject: &'a Object, client: Option<&'a Object>) -> Report {
    let client = match client.map(|client| running_pod(facts, client)).transpose() {
        Ok(client) => client,
        Err(diagnosis) => return (*diagnosis).into(),
    };
    let engine = Engine::new(facts, &Vec::from_iter([subject].into_iter().chain(client)));
    let mut findings = engine.findings(subject, true);
    if let Some(pod) = client {
        engine.add_connection(pod, &mut findings);
    }
    // A scan only warns of this, since many kinds have a status that nothing writes.
    if let Some(unreconciled) = generic::diagnose_unreconciled(facts, subject).filter(|_| findings.faults.is_empty()) {
        findings.warnings.retain(|warning| *warning != unreconciled);
        findings.faults.push(unreconciled);
    }
    let mut report = match explain(&engine, &mut findings) {
        Some(Explained { diagnosis, change, remedy }) => Report { change, remedy, ..diagnosis.into() },
        None => {
            let healthy = healthy::diagnose(facts, subject);
            let healthy = client
                .filter(|_| !healthy.is_inconclusive())
                .map_or(healthy, |pod| connection::describe(facts, pod, subject));
            let examinations = Vec::from_iter(findings.neighborhood.iter().map(|id| engine.examination(*id)));
            let mut recent_changes = suspects::recent(facts, subject, &examinations);
            recent_changes.truncate(MAX_RECENT_CHANGES);
            Report { recent_changes, ..healthy.into() }
        }
    };
    report.checked = checked(&engine, &findings, client.is_some());
    report.not_checked = not_checked(facts);
    report.other_faults = findings.faults;
    report.warnings = findings.warnings;
    report
}

fn running_pod<'a>(facts: &'a Facts, client: &'a Object) -> Result<&'a Object, Box<Diagnosis>> {
    facts.has_all("ReplicaSet", client.namespace());
    facts.has_all("Pod", client.namespace());
    let mut pods = Graph::of(facts, client).pods;
    pods.sort_by_key(|pod| !pod.is_ready());
    let missing = || Diagnosis::new(Component::Client, "NoClient", format!("{client} has no running Pod.")).into();
    pods.first().copied().ok_or_else(missing)
}

/// Takes the first fault, or the errors that a change explains. Errors without a cause become a warning.
fn explain<'a>(engine: &Engine<'a>, findings: &mut Findings<'a>) -> Option<Explained> {
    let facts = engine.facts;
    let is_fault = !findings.faults.is_empty();
    let mut diagnosis = if is_fault { findings.faults.remove(0) } else { findings.unexplained.take()? };
    let Some(suspect) = engine.suspect(findings, &diagnosis) else {
        if !is_fault && !findings.has_regressed {
            findings.warnings.insert(0, diagnosis);
            return None;
        }
        return Some(Explained { remedy: remedy::correct(facts, &diagnosis), diagnosis, change: None });
    };
    if !is_fault {
        let verb = if suspect.change.summary == "deleted" { "deleted" } else { "changed" };
        diagnosis.sentence = format!("Errors began after {} was {verb}. {}", suspect.change.object, diagnosis.sentence);
        diagnosis.component = Component::Client;
        "ErrorsAfterChange".clone_into(&mut diagnosis.reason);
    }
    // To undo the wrong change could do harm.
    let (diagnosis, mut remedy) =
        if suspect.rival.is_none() { remedy::undo(facts, &suspect.edit, diagnosis) } else { (diagnosis, Vec::new()) };
    // An object that was created wrong has no earlier version.
    if suspect.rival.is_none() && suspect.edit.before.is_none() {
        remedy = remedy::correct(facts, &diagnosis);
    }
    Some(Explained { diagnosis: suspect.cite(diagnosis), change: Some(suspect.change), remedy })
}

fn checked(engine: &Engine<'_>, findings: &Findings<'_>, is_connection: bool) -> Vec<String> {
    let graph = &findings.graph;
    let mut checked = Vec::from_iter(is_connection.then(|| connection::steps(graph.subject)).into_iter().flatten());
    checked.extend([graph.subject].iter().chain(&graph.owners).chain(&graph.services).map(ToString::to_string));
    checked
        .extend((graph.subject.kind() != "Pod" && !graph.pods.is_empty()).then(|| pluralize(graph.pods.len(), "Pod")));
    for member in findings.neighborhood.iter().map(|id| engine.examination(*id)) {
        checked.push(member.workload.to_string());
        let services = member.uses.iter().filter_map(|used| used.service);
        checked.extend(services.map(|service| format!("{} → {service}", member.workload)));
    }
    let is_listed = |need: &&Need| {
        matches!(
            need,
            Need::Object { .. }
                | Need::Log { .. }
                | Need::Sockets { .. }
                | Need::Requests { .. }
                | Need::Changed { .. }
                | Need::KeysWithNewline { .. }
                | Need::SecretUrls { .. }
        )
    };
    let observed = engine.facts.observations().filter(|(_, result)| result.is_ok()).map(|(need, _)| need);
    checked.extend(observed.filter(is_listed).map(Need::to_string));
    let mut seen = BTreeSet::new();
    checked.retain(|text| seen.insert(text.clone()));
    checked
}

/// One line for each kind of evidence and reason.
fn not_checked(facts: &Facts) -> Vec<String> {
    let mut groups = Vec::<(&Need, &String, usize)>::new();
    let mut positions = BTreeMap::new();
    for (need, reason) in facts.observations().filter_map(|(need, result)| Some((need, result.as_ref().err()?))) {
        let kind = if matches!(need, Need::List { .. }) {
            need.to_string()
        } else {
            format!("{:?}", std::mem::discriminant(need))
        };
        let position = *positions.entry((kind, reason)).or_insert(groups.len());
        match groups.get_mut(position) {
            Some((.., others)) => *others += 1,
            None => groups.push((need, reason, 0)),
        }
    }
    let describe = |(need, reason, others)| match others {
        0 => format!("{need}: {reason}"),
        _ => format!("{need}, and {others} more: {reason}"),
    };
    groups.into_iter().map(describe).collect()
}
