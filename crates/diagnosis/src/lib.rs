//! Which component holds an object up: what the API says of it and of what surrounds it goes in, one [`Answer`] comes out.
//!
//! No I/O, no clock but [`Facts::now`], no memory. Whoever asks reads the API as the calling user, puts what was found
//! into [`Facts`], and calls [`diagnose`].
//!
//! The rules follow the path that an object takes, and the first thing on it that is broken is the answer:
//!
//! - `calls`, `refusal`: who was refused by the API server can know no more than that, and by whom.
//! - `store`: without a quorum nothing can change, whatever else is seen.
//! - `deletion`: what is being deleted is held up by who has to let it go.
//! - `workload` asks its Pods, `service` the Pods behind it, `pod` the scheduler, its `node` and its containers; so a
//!   Deployment whose Pod fits no node is the scheduler's, not the Deployment's.
//! - `autoscaler`, `budget`: what keeps Pods from becoming more, and from going.
//! - `cronjob`, `ingress`, `claim`, `volume`: the rules of one kind each; `generic` reads the conditions of any other.
//! - `all_clear`: if no rule finds a fault, whether the object is healthy or could not be checked.
//! - `changes`: which recorded change preceded a fault. `recorder`: the recorder itself is unavailable.
//! - `leaders`: whether scheduler and controllers give signs of life.
//!
//! Invariants:
//! - That something is missing counts only where all of its kind could be read (`Facts::lacks`): a caller who may see
//!   little gets a poorer answer, not a wrong one.
//! - Messages are read in the words that Kubernetes' own components use, so a cluster of theirs is judged as well as ours.
//! - An old event is no finding: it counts only while the object is still in the state that the event explains.

mod all_clear;
mod answer;
mod autoscaler;
mod budget;
mod calls;
mod changes;
mod claim;
mod cronjob;
mod deletion;
mod facts;
mod generic;
mod ingress;
mod leaders;
mod namespace;
mod node;
mod object;
mod pod;
mod recorder;
mod refusal;
mod service;
mod store;
mod volume;
mod words;
mod workload;

pub use answer::{Answer, Component, Evidence, Source};
pub use changes::{Change, cite_change, related_objects};
pub use facts::{Call, Facts, Outcome, Purpose, Subject};
pub use object::Object;
pub use recorder::note_missing_history;
pub use store::is_of_store;

/// What holds the subject of the facts up.
#[must_use]
pub fn diagnose(facts: &Facts) -> Answer {
    let broken = calls::answer(facts).or_else(|| store::answer(facts)).or_else(|| calls::absent(facts));
    let answer =
        broken.or_else(|| facts.subject().map(|object| of(facts, object))).unwrap_or_else(|| calls::accepted(facts));
    facts.failing.iter().filter(|check| !is_of_store(check)).fold(answer, |answer, check| answer.check(check))
}

/// What holds this object up.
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
        kind if workload::is_one(kind) => workload::answer(facts, object),
        _ => generic::answer(object),
    };
    found.unwrap_or_else(|| all_clear::answer(facts, object))
}

/// A claim's volume is made where its Pod is to be: what keeps the Pod from having a node keeps the claim waiting.
fn unplaced(facts: &Facts, claim: &Object) -> Option<Answer> {
    let cause = pod::answer(facts, claim::awaited(facts, claim)?)?;
    Some(cause.field(claim, "status.phase", "Pending: it gets its volume when its Pod has a node"))
}
