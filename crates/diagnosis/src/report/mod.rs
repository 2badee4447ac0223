//! Turns the findings of the rules into a report about an object or a connection, or into a scan.
//!
//! | Step | Modules |
//! |---|---|
//! | Which workloads fail, and which of their edges are broken? | `examination`, `edges` |
//! | Which findings are faults, and in which order? | `engine`, `log_errors`, `warnings` |
//! | What differs from the last state that worked? | `scope`, `baseline`, `revisions`, `changes` |
//! | Which difference is the cause? | `causality`, `clues`, `ranking`, `suspects` |
//! | How is it undone? | `explanation`, `remedy`, `managers`, `step` |
//! | What was read, and what was not? | `coverage` |
//!
//! `credentials` keeps passwords out of the output, and `relations` draws the graph.

mod baseline;
pub(crate) mod causality;
mod changes;
mod clues;
mod coverage;
mod credentials;
mod edges;
mod engine;
mod examination;
mod explanation;
mod log_errors;
mod managers;
mod ranking;
pub(crate) mod relations;
mod remedy;
mod revisions;
pub(crate) mod scan;
pub(crate) mod scope;
pub(crate) mod step;
pub(crate) mod suspects;
mod warnings;

use std::collections::BTreeSet;

use serde::Serialize;

use crate::model::diagnosis::{Certainty, Diagnosis};
use crate::model::graph::Graph;
use crate::model::{Component, Facts, Finding, Object, Reason};
use crate::rules::{calls, connection, generic, healthy, store, webhook};
use engine::{Engine, Findings};
use explanation::Explanation;
use step::Step;
use suspects::SuspectedChange;

const MAX_RECENT_CHANGES: usize = 5;

/// A diagnosis with everything else that was found.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The most likely root cause.
    #[serde(flatten)]
    pub diagnosis: Diagnosis,
    /// How well that cause is known.
    pub certainty: Certainty,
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
    /// The kinds of the subject's Pods and workloads that could not be read. Unless this is empty, the absence of a
    /// fault means nothing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<String>,
    /// The namespaces of the evidence, whose Secrets' values it may quote.
    #[serde(skip)]
    pub cited_namespaces: BTreeSet<String>,
}

impl From<Diagnosis> for Report {
    fn from(diagnosis: Diagnosis) -> Self {
        Self {
            certainty: if diagnosis.is_inconclusive() { Certainty::Unread } else { Certainty::Observed },
            diagnosis,
            change: None,
            remedy: Vec::new(),
            other_faults: Vec::new(),
            warnings: Vec::new(),
            recent_changes: Vec::new(),
            checked: Vec::new(),
            not_checked: Vec::new(),
            unread: Vec::new(),
            cited_namespaces: BTreeSet::new(),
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
    // An outage comes before a missing subject, because the subject may only seem to be missing.
    if let Some(fault) = calls::diagnose(facts).or_else(|| store::diagnose(facts)) {
        return report_of(facts, webhook::explain(facts, fault));
    }
    if let Some(fault) = calls::diagnose_not_found(facts) {
        return Report { change: suspects::deletion(facts), ..report_of(facts, fault) };
    }

    // The subject of a dry run does not exist yet.
    let Some(subject) = facts.subject() else {
        return report_of(facts, calls::diagnose_accepted_dry_run(facts));
    };

    let Some(client) = client else { return examine_subject(facts, subject, None) };
    let Some(pod) = running_pod(facts, client) else {
        let sentence = format!("{client} has no running Pod.");
        return report_of(facts, Finding::new(Component::Client, Reason::NoClient, sentence));
    };
    examine_subject(facts, subject, Some(pod))
}

/// `client` is the Pod whose connections to the subject are followed.
fn examine_subject<'a>(facts: &'a Facts, subject: &'a Object, client: Option<&'a Object>) -> Report {
    let mut subjects = vec![subject];
    subjects.extend(client);
    let engine = Engine::new(facts, &subjects);

    let mut findings = engine.findings(subject);
    if let Some(pod) = client {
        engine.add_connection(pod, &mut findings);
    }

    // A scan only warns of this, since many kinds have a status that nothing writes.
    if let Some(unreconciled) = generic::diagnose_unreconciled(facts, subject)
        && findings.faults.is_empty()
    {
        findings.warnings.retain(|warning| *warning != unreconciled);
        findings.faults.push(unreconciled);
    }

    let unread = coverage::unread_of_subject(facts, &findings.graph);
    let mut report = match explanation::take_first(&engine, &mut findings) {
        Some(Explanation { fault, change, remedy }) => Report { change, remedy, ..report_of(facts, fault) },
        None => report_without_fault(&engine, &findings, client, &unread),
    };

    report.unread = unread;
    report.checked = coverage::checked(&engine, &findings, client.is_some());
    report.not_checked = coverage::not_checked(facts);
    for finding in findings.faults.iter().chain(&findings.warnings) {
        report.cited_namespaces.extend(finding.cited_namespaces());
    }
    report.other_faults = findings.faults.into_iter().map(Diagnosis::from).collect();
    report.warnings = findings.warnings.into_iter().map(Diagnosis::from).collect();
    report
}

/// Describes a subject in which no rule has found a fault, and lists the recent changes around it.
fn report_without_fault<'a>(
    engine: &Engine<'a>,
    findings: &Findings<'a>,
    client: Option<&Object>,
    unread: &[String],
) -> Report {
    let facts = engine.facts;
    let subject = findings.graph.subject;

    let mut finding = healthy::diagnose(facts, subject, unread);
    if let Some(pod) = client
        && finding.reason != Reason::NotChecked
    {
        finding = connection::describe(facts, pod, subject);
    }

    let mut recent_changes = suspects::recent(facts, subject, &engine.examinations(&findings.neighborhood));
    recent_changes.truncate(MAX_RECENT_CHANGES);
    Report { recent_changes, ..report_of(facts, finding) }
}

/// A report of one finding. It cites the API server's failing checks, other than those of the store, which have a rule.
fn report_of(facts: &Facts, mut finding: Finding) -> Report {
    for check in &facts.failing {
        if !store::is_store_check(check) {
            finding = finding.check(check);
        }
    }

    let certainty = finding.certainty;
    let cited_namespaces = finding.cited_namespaces().collect();
    Report { certainty, cited_namespaces, ..Report::from(Diagnosis::from(finding)) }
}

/// The client itself if it is a Pod, or else one of its Pods, preferably a ready one.
fn running_pod<'a>(facts: &'a Facts, client: &'a Object) -> Option<&'a Object> {
    // The client may be in another namespace than the subject, so these lists must be requested.
    facts.has_all("ReplicaSet", client.namespace());
    facts.has_all("Pod", client.namespace());

    Graph::of(facts, client).pods.into_iter().min_by_key(|pod| !pod.is_ready())
}
