//! Diagnoses every object of a namespace or cluster, and groups the faults by their root cause.

use std::collections::BTreeMap;

use serde::Serialize;
use trireme_machinery::meta;

use crate::diagnosis::{Component, Diagnosis};
use crate::facts::Facts;
use crate::object::Object;
use crate::{calls, report, store, workload};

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
    /// The evidence that was unavailable, each with the reason.
    pub not_checked: Vec<String>,
}

/// One root cause.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// The diagnosis of the first affected object.
    #[serde(flatten)]
    pub diagnosis: Diagnosis,
    /// The objects that it blocks.
    pub affects: Vec<String>,
}

impl From<Diagnosis> for Scan {
    fn from(diagnosis: Diagnosis) -> Self {
        Self { findings: vec![Finding { diagnosis, affects: Vec::new() }], ..Self::default() }
    }
}

/// Scans the namespace of [`Facts::about`], or all if it is empty.
#[must_use]
pub fn scan(facts: &Facts) -> Scan {
    if let Some(outage) = calls::diagnose(facts).or_else(|| store::diagnose(facts)) {
        return outage.into();
    }
    let (mut findings, mut objects) = (BTreeMap::<_, Finding>::new(), 0);
    for object in facts.everything().iter().filter(|object| is_scanned(facts, object)) {
        objects += 1;
        // A deliberate state is no finding unless the user asks about that object.
        let is_deliberate = |diagnosis: &Diagnosis| {
            matches!(diagnosis.reason.as_str(), "Suspended" | "NodeUnschedulable" | "WaitForFirstConsumer")
        };
        if let Some(diagnosis) =
            crate::find_fault(facts, object, 0).filter(|d| d.component != Component::None && !is_deliberate(d))
        {
            let finding = findings.entry(diagnosis.root_cause()).or_insert(Finding { diagnosis, affects: Vec::new() });
            finding.affects.push(object.to_string());
        }
    }
    let mut findings = Vec::from_iter(findings.into_values());
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.affects.len()));
    let failed = facts.calls.iter().map(|call| format!("{}: {}", call.request, call.outcome));
    Scan { findings, objects, not_checked: failed.chain(report::not_checked(facts)).collect() }
}

/// An object with a controller is diagnosed through that one.
fn is_scanned(facts: &Facts, object: &Object) -> bool {
    let is_in_scope = facts.about.namespace.is_empty() || object.namespace() == facts.about.namespace;
    let is_covered = meta::controller(&object.0).is_some_and(|owner| {
        workload::is_workload(owner.kind) && facts.find(owner.kind, object.namespace(), owner.name).is_some()
    });
    is_in_scope
        && !is_covered
        && (KINDS.contains(&object.kind()) || workload::is_workload(object.kind()) || object.is_custom())
}
