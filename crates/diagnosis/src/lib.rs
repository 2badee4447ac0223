//! Finds the component that blocks an object, from the object and related ones.
//!
//! The crate does no I/O and has no clock but [`Facts::now`]. The caller reads the API as the user, fills in [`Facts`],
//! and calls [`report`] or [`scan`]. Rules request further evidence as a [`Need`].
//!
//! The rules follow an object's path through the cluster, and report the first fault:
//!
//! - `calls`, `denial`: the API server rejected the caller's request.
//! - `store`: without a quorum nothing can change.
//! - `deletion`: a finalizer or a node blocks a deletion.
//! - `workload` and `service` descend to their Pods, and `pod` checks the scheduler, its `node` and its containers.
//! - `autoscaler`, `budget`, `cronjob`, `ingress`, `claim`, `volume`: one kind each; `generic` reads any conditions.
//! - `binding`: why a volume does not fit a claim. `remedies`: what well-known error messages mean.
//! - `healthy`: if no rule finds a fault, whether the object is healthy or could not be checked, and its `behavior`.
//! - `changes`: which recorded change preceded a fault. `recorder`: the recorder itself is unavailable.
//! - `leaders`: whether the scheduler and the controllers renew their Leases.
//!
//! Then `report` applies the rules that span the object's `graph`, and ranks all findings:
//!
//! - `dependency`: an error in a log leads to a Service, DNS or the API server. `connection` walks that path.
//! - `access`: a service account's requests are denied.
//! - `configuration`: one of the `references` names nothing, or has changed since a container read it.
//! - `events`: a warning that no rule explains.
//!
//! Invariants:
//! - An object counts as missing only if its kind was listed completely (`Facts::lacks`), so a caller with few
//!   permissions gets a less specific diagnosis, never a wrong one.
//! - Messages are parsed in upstream's wording, so the rules work for any Kubernetes cluster.
//! - An event counts only while the object is still in the state that the event explains.

mod access;
mod autoscaler;
mod behavior;
mod binding;
mod budget;
mod calls;
mod changes;
mod claim;
mod compat;
mod configuration;
mod connection;
mod cronjob;
mod deletion;
mod denial;
mod dependency;
mod diagnosis;
mod events;
mod facts;
mod generic;
mod graph;
mod healthy;
mod index;
mod ingress;
mod leaders;
mod namespace;
mod need;
mod node;
mod node_pool;
mod object;
mod pod;
mod recorder;
mod references;
mod relations;
mod remedies;
mod report;
mod scan;
mod service;
mod store;
mod text;
mod volume;
mod webhook;
mod workload;

pub use crate::compat::root::*;
pub use changes::{Change, cite_change, may_explain, related_objects};
pub use connection::diagnose_connection;
pub use diagnosis::{Component, Diagnosis, Evidence, Source};
pub use facts::{Call, Facts, Outcome, Purpose, Subject};
pub use need::Need;
pub use object::{Object, is_custom_group};
pub use pod::needs_other_pods;
pub use recorder::{note_incomplete_history, note_missing_history};
pub use relations::{Relation, relations};
pub use report::Report;
pub use scan::{Finding, Scan, scan};
pub use store::is_store_check;

/// The most likely root cause of what blocks the subject of the facts.
#[must_use]
pub fn diagnose(facts: &Facts) -> Diagnosis {
    report(facts).diagnosis
}

/// Diagnoses the subject of the facts and the objects around it. The result improves if the caller then adds what
/// [`Facts::take_needs`] returns, and calls this again.
#[must_use]
pub fn report(facts: &Facts) -> Report {
    let request_fault =
        calls::diagnose(facts).or_else(|| store::diagnose(facts)).or_else(|| calls::diagnose_not_found(facts));
    let mut report = match (request_fault, facts.subject()) {
        (Some(fault), _) => webhook::explain(facts, fault).into(),
        (None, Some(object)) => {
            let own = find_fault(facts, object, 0).unwrap_or_else(|| healthy::diagnose(facts, object));
            Report::new(facts, object, own)
        }
        (None, None) => calls::diagnose_accepted_dry_run(facts).into(),
    };
    let failing = facts.failing.iter().filter(|check| !is_store_check(check));
    report.diagnosis = failing.fold(report.diagnosis, |diagnosis, check| diagnosis.check(check));
    report
}

/// Applies the rules for the object's kind. `depth` counts the custom resources through which it was reached.
fn find_fault(facts: &Facts, object: &Object, depth: usize) -> Option<Diagnosis> {
    let found =
        node_pool::diagnose(object).or_else(|| deletion::diagnose(facts, object)).or_else(|| match object.kind() {
            "Pod" => pod::diagnose(facts, object),
            "Node" => node::diagnose(facts, object).or_else(|| budget::diagnose_cordoned(facts, object)),
            "Service" => service::diagnose(facts, object),
            "PersistentVolumeClaim" => {
                diagnose_unscheduled_consumer(facts, object).or_else(|| claim::diagnose(facts, object))
            }
            "HorizontalPodAutoscaler" => autoscaler::diagnose(facts, object),
            "APIService" => recorder::diagnose(object).or_else(|| generic::diagnose(facts, object, depth)),
            "Ingress" => ingress::diagnose(facts, object),
            "PersistentVolume" => volume::diagnose(facts, object),
            "PodDisruptionBudget" => budget::diagnose(facts, object),
            kind if workload::is_workload(kind) => workload::diagnose(facts, object),
            _ => generic::diagnose(facts, object, depth),
        });
    found.map(|diagnosis| webhook::explain(facts, diagnosis))
}

/// A claim's volume is provisioned on its Pod's node, so whatever blocks scheduling also blocks the claim.
fn diagnose_unscheduled_consumer(facts: &Facts, claim: &Object) -> Option<Diagnosis> {
    let cause = pod::diagnose(facts, claim::awaited_consumer(facts, claim)?)?;
    Some(cause.field(claim, "status.phase", "Pending: it gets its volume when its Pod has a node"))
}
