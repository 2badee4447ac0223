//! Turns the findings of the rules into a report about an object or a connection, or into a scan.
//!
//! The `engine` examines a subject's neighborhood, member by member (`examination`). `suspects` ranks the `changes` in its
//! `scope` since the `baseline`, or between a workload's `revisions`, by their `clues`. `remedy` says how to undo one, unless
//! that is up to one of the `managers`. `relations` draws the graph.

mod baseline;
pub(crate) mod changes;
mod clues;
mod engine;
mod examination;
mod managers;
pub(crate) mod relations;
pub(crate) mod remedy;
mod revisions;
pub(crate) mod scan;
mod scope;
pub(crate) mod suspects;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::model::diagnosis::Diagnosis;
use crate::model::graph::Graph;
use crate::model::text::pluralize;
use crate::model::{Component, Facts, Finding, Need, Object, Reason};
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
    /// The namespaces of the evidence, whose Secrets' values it may quote.
    #[serde(skip)]
    pub cited_namespaces: BTreeSet<String>,
}

/// A fault with its change and its remedy.
struct Explained {
    fault: Finding,
    change: Option<SuspectedChange>,
    remedy: Vec<Step>,
}

impl From<Diagnosis> for Report {
    fn from(diagnosis: Diagnosis) -> Self {
        let (change, remedy, other_faults, warnings, recent_changes, checked, not_checked) = Default::default();
        let cited_namespaces = BTreeSet::new();
        Self {
            diagnosis,
            change,
            remedy,
            other_faults,
            warnings,
            recent_changes,
            checked,
            not_checked,
            cited_namespaces,
        }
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
    match (request_fault, facts.subject()) {
        (Some(fault), None) if fault.reason == Reason::NotFound => {
            Report { change: suspects::deletion(facts), ..render(facts, fault) }
        }
        (Some(fault), _) => render(facts, webhook::explain(facts, fault)),
        (None, Some(subject)) => examine_subject(facts, subject, client),
        (None, None) => render(facts, calls::diagnose_accepted_dry_run(facts)),
    }
}

fn render(facts: &Facts, finding: Finding) -> Report {
    let failing = facts.failing.iter().filter(|check| !store::is_store_check(check));
    let finding = failing.fold(finding, |finding, check| finding.check(check));
    Report { cited_namespaces: finding.cited_namespaces().collect(), ..Diagnosis::from(finding).into() }
}

fn examine_subject<'a>(facts: &'a Facts, subject: &'a Object, client: Option<&'a Object>) -> Report {
    let client = match client.map(|client| running_pod(facts, client)).transpose() {
        Ok(client) => client,
        Err(finding) => return render(facts, *finding),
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
        Some(Explained { fault, change, remedy }) => Report { change, remedy, ..render(facts, fault) },
        None => {
            let healthy = healthy::diagnose(facts, subject);
            let healthy = client
                .filter(|_| healthy.reason != Reason::NotChecked)
                .map_or(healthy, |pod| connection::describe(facts, pod, subject));
            let examinations = Vec::from_iter(findings.neighborhood.iter().map(|id| engine.examination(*id)));
            let mut recent_changes = suspects::recent(facts, subject, &examinations);
            recent_changes.truncate(MAX_RECENT_CHANGES);
            Report { recent_changes, ..render(facts, healthy) }
        }
    };
    report.checked = checked(&engine, &findings, client.is_some());
    report.not_checked = not_checked(facts);
    report
        .cited_namespaces
        .extend(findings.faults.iter().chain(&findings.warnings).flat_map(Finding::cited_namespaces));
    report.other_faults = findings.faults.into_iter().map(Diagnosis::from).collect();
    report.warnings = findings.warnings.into_iter().map(Diagnosis::from).collect();
    report
}

fn running_pod<'a>(facts: &'a Facts, client: &'a Object) -> Result<&'a Object, Box<Finding>> {
    facts.has_all("ReplicaSet", client.namespace());
    facts.has_all("Pod", client.namespace());
    let mut pods = Graph::of(facts, client).pods;
    pods.sort_by_key(|pod| !pod.is_ready());
    let missing = || Finding::new(Component::Client, Reason::NoClient, format!("{client} has no running Pod.")).into();
    pods.first().copied().ok_or_else(missing)
}

/// Takes the first fault, or the errors that a change explains. Errors without a cause become a warning.
fn explain<'a>(engine: &Engine<'a>, findings: &mut Findings<'a>) -> Option<Explained> {
    let facts = engine.facts;
    let is_fault = !findings.faults.is_empty();
    let mut fault = if is_fault { findings.faults.remove(0) } else { findings.unexplained.take()? };
    if fault.is_in_progress {
        return Some(Explained { fault, change: None, remedy: Vec::new() });
    }
    let Some(suspect) = engine.suspect(findings, &fault) else {
        if !is_fault && !findings.has_regressed {
            findings.warnings.insert(0, fault);
            return None;
        }
        return Some(Explained { remedy: remedy::correct(facts, &fault), fault, change: None });
    };
    if !is_fault {
        let verb = if suspect.edit.after.is_none() { "deleted" } else { "changed" };
        fault = fault.prefaced(&format!("Errors began after {} was {verb}.", suspect.change.object));
        fault.component = Component::Client;
        fault.reason = Reason::ErrorsAfterChange;
    }
    let (fault, remedy) = remedy::undo(facts, &suspect, fault);
    Some(Explained { fault: suspect.cite(facts, fault), change: Some(suspect.change), remedy })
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
