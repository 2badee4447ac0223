//! Diagnoses every object of a namespace or cluster, and groups the faults by their root cause.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trireme_machinery::meta;

use super::coverage;
use super::engine::Engine;
use super::explanation::{self, Explanation};
use super::step::Step;
use super::suspects::SuspectedChange;
use crate::model::diagnosis::{Certainty, Diagnosis};
use crate::model::finding::RootCause;
use crate::model::object::is_workload;
use crate::model::topology::Topology;
use crate::model::{self, Facts, Object, Reason, graph};
use crate::rules::{calls, store};

/// The kinds that are scanned besides workloads and custom resources.
const KINDS: [&str; 7] =
    ["Pod", "Service", "Ingress", "PersistentVolumeClaim", "HorizontalPodAutoscaler", "Node", "APIService"];

/// The faults of many objects.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Scan {
    /// The root causes: the observed ones first, and among those the one that affects most objects.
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
    /// The kinds of Pods and workloads that could not be read, and other scanned kinds whose lists failed although they
    /// are allowed. Unless this is empty, the absence of findings means nothing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<String>,
    /// The namespaces of the evidence, whose Secrets' values it may quote.
    #[serde(skip)]
    pub cited_namespaces: BTreeSet<String>,
}

/// One root cause.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Finding {
    /// The diagnosis of the first affected object.
    #[serde(flatten)]
    pub diagnosis: Diagnosis,
    /// How well the cause is known.
    pub certainty: Certainty,
    /// The change that most likely led to it.
    pub change: Option<SuspectedChange>,
    /// The writes that would remove it, in their order. Empty if they are not known.
    pub remedy: Vec<Step>,
    /// The objects that it blocks.
    pub affects: Vec<String>,
}

/// The findings of one section of a scan, by their root cause.
#[derive(Default)]
struct Section(BTreeMap<RootCause, Group>);

/// The objects that have one root cause.
struct Group {
    /// That of the first object.
    explanation: Explanation,
    affects: Vec<String>,
}

impl From<Diagnosis> for Scan {
    fn from(diagnosis: Diagnosis) -> Self {
        let certainty = Certainty::Observed;
        let finding = Finding { diagnosis, certainty, change: None, remedy: Vec::new(), affects: Vec::new() };
        Self { findings: vec![finding], ..Self::default() }
    }
}

/// Scans the namespace of [`Facts::about`], or all if it is empty.
#[must_use]
pub fn scan(facts: &Facts) -> Scan {
    if let Some(outage) = calls::diagnose(facts).or_else(|| store::diagnose(facts)) {
        return Scan { findings: vec![Group::new(Explanation::bare(outage)).into_finding()], ..Scan::default() };
    }

    let engine = Engine::new(facts, &[]);
    let subjects: Vec<&Object> = facts.everything().iter().filter(|object| is_scanned(facts, object)).collect();
    let mut faults = Section::default();
    let mut waits = Section::default();
    let mut warnings = Section::default();

    for &subject in &subjects {
        let mut findings = engine.findings(subject);
        findings.faults.retain(|fault| !is_deliberate(&engine.topology, subject, fault));

        if let Some(wait) = findings.faults.pop_if(|fault| fault.is_in_progress) {
            waits.add(wait.root_cause(), subject, || Some(Explanation::bare(wait)));
        }

        let first = findings.faults.first().or(findings.unexplained.as_ref().map(|errors| &errors.finding));
        if let Some(first) = first {
            let cause = first.root_cause();
            if !findings.faults.is_empty() && first.certainty == Certainty::Observed {
                faults.confirm(&cause);
            }
            faults.add(cause, subject, || explanation::take_first(&engine, &mut findings));
        }

        for warning in findings.warnings {
            warnings.add(warning.root_cause(), subject, || Some(Explanation::bare(warning)));
        }
    }
    warnings.0.retain(|cause, _| !faults.0.contains_key(cause));

    let groups = faults.0.values().chain(waits.0.values()).chain(warnings.0.values());
    let cited_namespaces = groups.flat_map(|group| group.explanation.fault.cited_namespaces()).collect();

    let unread = coverage::unread_in_scan(facts);
    let mut not_checked = Vec::from_iter(facts.calls.iter().map(|call| format!("{}: {}", call.request, call.outcome)));
    not_checked.extend(coverage::not_checked(facts));

    Scan {
        findings: in_order(join_by_change(faults)),
        objects: subjects.len(),
        warnings: in_order(warnings.0.into_values().collect()),
        in_progress: in_order(waits.0.into_values().collect()),
        not_checked,
        unread,
        cited_namespaces,
    }
}

impl Section {
    /// A fault that was only a guess at why one object fails has been observed in another.
    fn confirm(&mut self, cause: &RootCause) {
        if let Some(group) = self.0.get_mut(cause) {
            group.explanation.fault.certainty = Certainty::Observed;
        }
    }

    /// Counts the subject as affected. `explain` runs only for a new cause, and may find that it is no fault.
    fn add(&mut self, cause: RootCause, subject: &Object, explain: impl FnOnce() -> Option<Explanation>) {
        if !self.0.contains_key(&cause) {
            let Some(explanation) = explain() else { return };
            self.0.insert(cause.clone(), Group::new(explanation));
        }
        self.0.entry(cause).and_modify(|group| group.affects.push(subject.to_string()));
    }
}

impl Group {
    fn new(explanation: Explanation) -> Self {
        Self { explanation, affects: Vec::new() }
    }

    /// The revision of the change that caused it.
    fn revision(&self) -> Option<i64> {
        self.explanation.change.as_ref().map(|change| change.revision)
    }

    fn into_finding(self) -> Finding {
        let Explanation { fault, change, remedy } = self.explanation;
        Finding { certainty: fault.certainty, diagnosis: fault.into(), change, remedy, affects: self.affects }
    }
}

/// Makes one group of the faults that one change has caused.
fn join_by_change(faults: Section) -> Vec<Group> {
    // The first fault describes the group. Mere errors in a log describe it worst.
    let mut groups: Vec<Group> = faults.0.into_values().collect();
    groups.sort_by_key(|group| {
        let fault = &group.explanation.fault;
        (fault.reason == Reason::ErrorsAfterChange, fault.certainty, Reverse(group.affects.len()))
    });

    let mut joined: Vec<Group> = Vec::new();
    let mut positions = BTreeMap::new();
    for group in groups {
        let position = match group.revision() {
            Some(revision) => *positions.entry(revision).or_insert(joined.len()),
            None => joined.len(),
        };
        match joined.get_mut(position) {
            Some(first) => first.affects.extend(group.affects),
            None => joined.push(group),
        }
    }
    joined
}

fn in_order(groups: Vec<Group>) -> Vec<Finding> {
    let mut findings: Vec<Finding> = groups.into_iter().map(Group::into_finding).collect();
    findings.sort_by_key(|finding| (finding.certainty, Reverse(finding.affects.len())));
    findings
}

/// A deliberate state is no finding, unless the user asks about that object.
fn is_deliberate(topology: &Topology<'_>, subject: &Object, fault: &model::Finding) -> bool {
    match (subject.kind(), &fault.reason) {
        (_, Reason::Suspended | Reason::NodeUnschedulable | Reason::WaitForFirstConsumer) => true,
        ("Pod", Reason::Terminating) => fault.is_in_progress,
        ("DaemonSet", Reason::NodeAffinity) => {
            subject.number("/status/desiredNumberScheduled").is_none_or(|desired| desired == 0)
        }
        ("HorizontalPodAutoscaler", Reason::ScalingDisabled | Reason::MetricsPending) => true,
        ("Service", Reason::NoEndpoints | Reason::NodeAffinity) => is_idle_service(topology, subject),
        _ => false,
    }
}

/// Whether nothing uses a Service, and its workloads are scaled to zero or it is headless and has none.
fn is_idle_service(topology: &Topology<'_>, service: &Object) -> bool {
    let is_exposed = !matches!(service.text("/spec/type"), "" | "ClusterIP");
    let has_client = topology.clients(service).into_iter().any(|id| topology.member(id).has_pod());
    if is_exposed || has_client {
        return false;
    }

    let backends = topology.backends(service);
    if backends.is_empty() {
        return service.text("/spec/clusterIP") == "None";
    }
    let mut members = backends.into_iter().map(|id| topology.member(id));
    members.all(|member| !member.has_pod() && graph::selects(service, member.workload))
}

fn is_scanned(facts: &Facts, object: &Object) -> bool {
    if !facts.about.namespace.is_empty() && object.namespace() != facts.about.namespace {
        return false;
    }

    // An object that a workload controls is diagnosed through that workload.
    if let Some(owner) = meta::controller(&object.0)
        && is_workload(owner.kind)
        && facts.find(owner.kind, object.namespace(), owner.name).is_some()
    {
        return false;
    }
    KINDS.contains(&object.kind()) || object.is_workload() || object.is_custom()
}
