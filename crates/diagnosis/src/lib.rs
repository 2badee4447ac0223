//! Finds the component that blocks an object, from the object and related ones.
//!
//! The crate does no I/O and has no clock but [`Facts::now`]. The caller reads the API as the user, fills in [`Facts`],
//! and calls [`diagnose`] for a [`Diagnosis`].
//!
//! The rules follow an object's path through the cluster, and report the first fault:
//!
//! - `calls`, `denial`: the API server rejected the caller's request.
//! - `store`: without a quorum nothing can change.
//! - `deletion`: a finalizer or a node blocks a deletion.
//! - `workload` and `service` descend to their Pods, and `pod` checks the scheduler, its `node` and its containers.
//! - `autoscaler`, `budget`, `cronjob`, `ingress`, `claim`, `volume`: one kind each; `generic` reads any conditions.
//! - `healthy`: if no rule finds a fault, whether the object is healthy or could not be checked.
//! - `changes`: which recorded change preceded a fault. `recorder`: the recorder itself is unavailable.
//! - `leaders`: whether the scheduler and the controllers renew their Leases.
//!
//! Invariants:
//! - An object counts as missing only if its kind was listed completely (`Facts::lacks`), so a caller with few
//!   permissions gets a less specific diagnosis, never a wrong one.
//! - Messages are parsed in upstream's wording, so the rules work for any Kubernetes cluster.
//! - An event counts only while the object is still in the state that the event explains.

mod autoscaler;
mod budget;
mod calls;
mod changes;
mod claim;
mod compat;
mod cronjob;
mod deletion;
mod denial;
mod diagnosis;
mod facts;
mod generic;
mod healthy;
mod ingress;
mod leaders;
mod namespace;
mod node;
mod object;
mod pod;
mod recorder;
mod service;
mod store;
mod text;
mod volume;
mod workload;

pub use crate::compat::root::*;
pub use changes::{Change, cite_change, related_objects};
pub use diagnosis::{Component, Diagnosis, Evidence, Source};
pub use facts::{Call, Facts, Outcome, Purpose, Subject};
pub use object::Object;
pub use pod::needs_other_pods;
pub use recorder::{note_incomplete_history, note_missing_history};
pub use store::is_store_check;

/// Diagnoses the subject of the facts.
#[must_use]
pub fn diagnose(facts: &Facts) -> Diagnosis {
    let request_fault =
        calls::diagnose(facts).or_else(|| store::diagnose(facts)).or_else(|| calls::diagnose_not_found(facts));
    let diagnosis = request_fault
        .or_else(|| facts.subject().map(|object| diagnose_object(facts, object)))
        .unwrap_or_else(|| calls::diagnose_accepted_dry_run(facts));
    facts
        .failing
        .iter()
        .filter(|check| !is_store_check(check))
        .fold(diagnosis, |diagnosis, check| diagnosis.check(check))
}

/// Diagnoses one object.
fn diagnose_object(facts: &Facts, object: &Object) -> Diagnosis {
    if let Some(diagnosis) = deletion::diagnose(facts, object) {
        return diagnosis;
    }
    let found = match object.kind() {
        "Pod" => pod::diagnose(facts, object),
        "Node" => node::diagnose(facts, object).or_else(|| budget::diagnose_cordoned(facts, object)),
        "Service" => service::diagnose(facts, object),
        "PersistentVolumeClaim" => {
            diagnose_unscheduled_consumer(facts, object).or_else(|| claim::diagnose(facts, object))
        }
        "HorizontalPodAutoscaler" => autoscaler::diagnose(facts, object),
        "APIService" => recorder::diagnose(object).or_else(|| generic::diagnose(object)),
        "Ingress" => ingress::diagnose(facts, object),
        "PersistentVolume" => volume::diagnose(facts, object),
        "PodDisruptionBudget" => budget::diagnose(facts, object),
        kind if workload::is_workload(kind) => workload::diagnose(facts, object),
        _ => generic::diagnose(object),
    };
    found.unwrap_or_else(|| healthy::diagnose(facts, object))
}

/// A claim's volume is provisioned on its Pod's node, so whatever blocks scheduling also blocks the claim.
fn diagnose_unscheduled_consumer(facts: &Facts, claim: &Object) -> Option<Diagnosis> {
    let cause = pod::diagnose(facts, claim::awaited_consumer(facts, claim)?)?;
    Some(cause.field(claim, "status.phase", "Pending: it gets its volume when its Pod has a node"))
}
