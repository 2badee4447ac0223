//! Finds the component that blocks an object, from the object and related ones.
//!
//! The crate does no I/O and has no clock but [`Facts::now`]. The caller reads the API as the user, fills in [`Facts`],
//! and calls [`diagnose`] for an [`Answer`].
//!
//! The rules follow an object's path through the cluster, and report the first fault:
//!
//! - `calls`, `denial`: the API server rejected the caller's request.
//! - `store`: without a quorum nothing can change.
//! - `deletion`: a finalizer or a node blocks a deletion.
//! - `workload` and `service` descend to their Pods, and `pod` checks the scheduler, its `node` and its containers.
//! - `autoscaler`, `budget`, `cronjob`, `ingress`, `claim`, `volume`: one kind each; `generic` reads any conditions.
//! - `all_clear`: if no rule finds a fault, whether the object is healthy or could not be checked.
//! - `changes`: which recorded change preceded a fault. `recorder`: the recorder itself is unavailable.
//! - `leaders`: whether the scheduler and the controllers renew their Leases.
//!
//! Invariants:
//! - An object counts as missing only if its kind was listed completely (`Facts::lacks`), so a caller with few
//!   permissions gets a less specific diagnosis, never a wrong one.
//! - Messages are parsed in upstream's wording, so the rules work for any Kubernetes cluster.
//! - An event counts only while the object is still in the state that the event explains.

mod all_clear;
mod answer;
mod autoscaler;
mod budget;
mod calls;
mod changes;
mod claim;
mod cronjob;
mod deletion;
mod denial;
mod facts;
mod generic;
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

pub use answer::{Answer, Component, Evidence, Source};
pub use changes::{Change, cite_change, related_objects};
pub use facts::{Call, Facts, Outcome, Purpose, Subject};
pub use object::Object;
pub use pod::needs_other_pods;
pub use recorder::{note_incomplete_history, note_missing_history};
pub use store::is_of_store;

/// Diagnoses the subject of the facts.
#[must_use]
pub fn diagnose(facts: &Facts) -> Answer {
    let broken = calls::answer(facts).or_else(|| store::answer(facts)).or_else(|| calls::absent(facts));
    let answer =
        broken.or_else(|| facts.subject().map(|object| of(facts, object))).unwrap_or_else(|| calls::accepted(facts));
    facts.failing.iter().filter(|check| !is_of_store(check)).fold(answer, |answer, check| answer.check(check))
}

/// Diagnoses one object.
fn of(facts: &Facts, object: &Object) -> Answer {
    if let Some(answer) = deletion::answer(facts, object) {
        return answer;
    }
    let found = match object.kind() {
        "Pod" => pod::answer(facts, object),
        "Node" => node::answer(facts, object).or_else(|| budget::cordoned(facts, object)),
        "Service" => service::answer(facts, object),
        "PersistentVolumeClaim" => unplaced(facts, object).or_else(|| claim::answer(facts, object)),
        "HorizontalPodAutoscaler" => autoscaler::answer(facts, object),
        "APIService" => recorder::answer(object).or_else(|| generic::answer(object)),
        "Ingress" => ingress::answer(facts, object),
        "PersistentVolume" => volume::answer(facts, object),
        "PodDisruptionBudget" => budget::answer(facts, object),
        kind if workload::is_workload(kind) => workload::answer(facts, object),
        _ => generic::answer(object),
    };
    found.unwrap_or_else(|| all_clear::answer(facts, object))
}

/// A claim's volume is provisioned on its Pod's node, so whatever blocks scheduling also blocks the claim.
fn unplaced(facts: &Facts, claim: &Object) -> Option<Answer> {
    let cause = pod::answer(facts, claim::awaited(facts, claim)?)?;
    Some(cause.field(claim, "status.phase", "Pending: it gets its volume when its Pod has a node"))
}
