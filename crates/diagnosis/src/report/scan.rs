//! Diagnoses every object of a namespace or cluster, and groups the faults by their root cause.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use serde::Serialize;
use trireme_machinery::meta;

use crate::model::diagnosis::Diagnosis;
use crate::model::object::is_workload;
use crate::model::topology::Member;
use crate::model::{Facts, Object, Reason, graph};
use crate::report::engine::Engine;
use crate::report::remedy::Step;
use crate::report::suspects::SuspectedChange;
use crate::report::{Explained, explain, not_checked};
use crate::rules::{calls, store};

/// Besides workloads and custom resources.
const KINDS: [&str; 7] =
    ["Pod", "Service", "Ingress", "PersistentVolumeClaim", "HorizontalPodAutoscaler", "Node", "APIService"];

/// The faults of many objects.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Scan {
    /// The root causes, the one that affects most objects first.
    pub findings: Vec<Finding>,
    /// How many objects were diagnosed, not counting those that they control.
    pub objects: usize,
    /// Mistakes that may be harmless, and errors in logs that nothing explains.
    pub warnings: Vec<Finding>,
    /// Rollouts and other waits that are not overdue.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub in_progress: Vec<Finding>,
    /// The evidence that was unavailable, each with the reason.
    pub not_checked: Vec<String>,
    /// The namespaces of the evidence, whose Secrets' values it may quote.
    #[serde(skip)]
    pub cited_namespaces: BTreeSet<String>,
}

/// One root cause.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// The diagnosis of the first affected object.
    #[serde(flatten)]
    pub diagnosis: Diagnosis,
    /// The change that most likely led to it.
    pub change: Option<SuspectedChange>,
    /// The writes that would remove it, in their order. Empty if they are not known.
    pub remedy: Vec<Step>,
    /// The objects that it blocks.
    pub affects: Vec<String>,
}

impl From<Diagnosis> for Scan {
    fn from(diagnosis: Diagnosis) -> Self {
        Self { findings: vec![Finding::new(diagnosis)], ..Self::default() }
    }
}

impl Finding {
    fn new(diagnosis: impl Into<Diagnosis>) -> Self {
        Self { diagnosis: diagnosis.into(), change: None, remedy: Vec::new(), affects: Vec::new() }
    }
}

/// Scans the namespace of [`Facts::about`], or all if it is empty.
#[must_use]
pub fn scan(facts: &Facts) -> Scan {
    if let Some(outage) = calls::diagnose(facts).or_else(|| store::diagnose(facts)) {
        return Diagnosis::from(outage).into();
    }
    let engine = Engine::new(facts, &[]);
    let subjects = Vec::from_iter(facts.everything().iter().filter(|object| is_scanned(facts, object)));
    let mut faults = BTreeMap::<_, Finding>::new();
    let mut warnings = BTreeMap::<_, Finding>::new();
    let mut waits = BTreeMap::<_, Finding>::new();
    let mut after_change = BTreeSet::new();
    let mut cited_namespaces = BTreeSet::new();
    let mut render = |finding: crate::model::Finding| {
        cited_namespaces.extend(finding.cited_namespaces());
        Finding::new(finding)
    };
    for subject in &subjects {
        // Each caller is scanned itself.
        let mut findings = engine.findings(subject, false);
        findings.faults.retain(|fault| !is_idle(&engine, subject, fault));
        if let Some(wait) = findings.faults.pop_if(|fault| fault.is_in_progress) {
            waits.entry(wait.root_cause()).or_insert_with(|| render(wait)).affects.push(subject.to_string());
        }
        let cause = findings.faults.first().or(findings.unexplained.as_ref()).map(|it| it.root_cause());
        if let Some(cause) = cause {
            if !faults.contains_key(&cause)
                && let Some(Explained { fault, change, remedy }) = explain(&engine, &mut findings)
            {
                after_change.extend((fault.reason == Reason::ErrorsAfterChange).then(|| cause.clone()));
                faults.insert(cause.clone(), Finding { change, remedy, ..render(fault) });
            }
            faults.entry(cause).and_modify(|finding| finding.affects.push(subject.to_string()));
        }
        for warning in findings.warnings {
            warnings.entry(warning.root_cause()).or_insert_with(|| render(warning)).affects.push(subject.to_string());
        }
    }
    warnings.retain(|cause, _| !faults.contains_key(cause));
    let failed = facts.calls.iter().map(|call| format!("{}: {}", call.request, call.outcome));
    let mut faults = Vec::from_iter(faults);
    faults.sort_by_key(|(cause, finding)| (after_change.contains(cause), Reverse(finding.affects.len())));
    Scan {
        findings: by_reach(join_by_change(faults.into_iter().map(|(_, finding)| finding))),
        in_progress: by_reach(waits.into_values().collect()),
        objects: subjects.len(),
        warnings: by_reach(warnings.into_values().collect()),
        not_checked: failed.chain(not_checked(facts)).collect(),
        cited_namespaces,
    }
}

/// Faults that one change has caused are one finding, which is the first of them.
fn join_by_change(findings: impl Iterator<Item = Finding>) -> Vec<Finding> {
    let mut joined = Vec::<Finding>::new();
    let mut positions = BTreeMap::new();
    for finding in findings {
        let position = finding.change.as_ref().map(|change| *positions.entry(change.revision).or_insert(joined.len()));
        match position.and_then(|position| joined.get_mut(position)) {
            Some(first) => first.affects.extend(finding.affects),
            None => joined.push(finding),
        }
    }
    joined
}

fn by_reach(mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.sort_by_key(|finding| Reverse(finding.affects.len()));
    findings
}

/// A deliberate state is no finding unless the user asks about that object, or something needs it.
fn is_idle(engine: &Engine<'_>, subject: &Object, fault: &crate::model::Finding) -> bool {
    match (subject.kind(), &fault.reason) {
        (_, Reason::Suspended | Reason::NodeUnschedulable | Reason::WaitForFirstConsumer) => true,
        ("Pod", Reason::Terminating) => fault.is_in_progress,
        ("DaemonSet", Reason::NodeAffinity) => {
            subject.number("/status/desiredNumberScheduled").unwrap_or_default() == 0
        }
        ("HorizontalPodAutoscaler", Reason::ScalingDisabled | Reason::MetricsPending) => true,
        ("Service", Reason::NoEndpoints | Reason::NodeAffinity) => {
            let topology = &engine.topology;
            let backends = Vec::from_iter(topology.backends(subject).into_iter().map(|id| topology.member(id)));
            let is_stopped = |member: &&Member<'_>| !member.has_pod() && graph::selects(subject, member.workload);
            let is_unused = matches!(subject.text("/spec/type"), "" | "ClusterIP")
                && !topology.clients(subject).into_iter().any(|id| topology.member(id).has_pod());
            is_unused
                && if backends.is_empty() {
                    subject.text("/spec/clusterIP") == "None"
                } else {
                    backends.iter().all(is_stopped)
                }
        }
        _ => false,
    }
}

/// An object with a controller is diagnosed through that one.
fn is_scanned(facts: &Facts, object: &Object) -> bool {
    let is_in_scope = facts.about.namespace.is_empty() || object.namespace() == facts.about.namespace;
    let is_covered = meta::controller(&object.0).is_some_and(|owner| {
        is_workload(owner.kind) && facts.find(owner.kind, object.namespace(), owner.name).is_some()
    });
    is_in_scope && !is_covered && (KINDS.contains(&object.kind()) || object.is_workload() || object.is_custom())
}
