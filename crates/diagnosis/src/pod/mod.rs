//! Diagnoses a Pod, from scheduling to readiness. The first step that fails is the answer.

mod containers;
mod exits;
mod filters;
mod handlers;
mod neighbors;
mod rejection;
mod sandbox;
mod scheduling;

use trireme_machinery::time;

use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::node;
use crate::object::Object;

pub(crate) use exits::history;
pub(crate) use handlers::pre_stop_note;
pub use neighbors::needs_other_pods;

type Rule = fn(&Facts, &Object) -> Option<Answer>;

/// The steps in order. Start-up events count only while a container has yet to start.
const STEPS: [Rule; 9] = [
    scheduling::answer,
    on_node,
    rejection::answer,
    containers::waiting,
    handlers::post_start_pending,
    sandbox::answer,
    exits::answer,
    sandbox::pulling,
    containers::unready,
];

/// Diagnoses a Pod.
pub(crate) fn answer(facts: &Facts, pod: &Object) -> Option<Answer> {
    match pod.text("/status/phase") {
        "Succeeded" => None,
        "Failed" => Some(failed(facts, pod)),
        _ => STEPS.iter().find_map(|step| step(facts, pod)).or_else(|| gates(pod)),
    }
}

/// Whether its Ready condition is true.
pub(crate) fn is_ready(pod: &Object) -> bool {
    pod.condition("Ready").is_some_and(|ready| ready.status == "True")
}

/// The Pod's node has a fault. Faults of the runtime or the network do not affect a Pod that is already ready.
fn on_node(facts: &Facts, pod: &Object) -> Option<Answer> {
    let name = pod.text("/spec/nodeName");
    let Some(node) = facts.find("Node", "", name) else {
        if !facts.lacks("Node", |node| node.name() == name) {
            return None;
        }
        let sentence = format!("{pod} is bound to node {name}, which does not exist.");
        return Some(Answer::new(Component::Node, "NodeNotFound", sentence).field(pod, "spec.nodeName", name));
    };
    if let Some(node_fault) = node::heartbeat_lost(facts, node) {
        return Some(match node::eviction(node, pod) {
            Some(at) if pod.deleted().is_none() => {
                let word = if at > facts.now { "is evicted" } else { "was due to be evicted" };
                let sentence = format!("{} {pod} {word} at {}.", node_fault.sentence, time::format(at));
                Answer { sentence, ..node_fault }
            }
            _ => node_fault,
        });
    }
    if is_ready(pod) { None } else { node::fault(facts, node).filter(|answer| answer.component != Component::Node) }
}

/// The Pod is in the phase Failed.
fn failed(facts: &Facts, pod: &Object) -> Answer {
    rejection::answer(facts, pod).or_else(|| exits::ended(facts, pod)).unwrap_or_else(|| {
        let message = pod.text("/status/message");
        Answer::new(Component::Workload, "Failed", format!("{pod} failed. {message}").trim_end().to_owned())
    })
}

/// The containers are ready, but a readiness gate is not.
fn gates(pod: &Object) -> Option<Answer> {
    let ready = pod.condition("Ready").filter(|ready| ready.status != "True")?;
    let gates = pod.list("/spec/readinessGates").iter().filter_map(|gate| gate["conditionType"].as_str());
    let closed = gates.into_iter().find(|gate| pod.condition(gate).is_none_or(|condition| condition.status != "True"));
    let answer = match closed {
        Some(gate) => {
            let sentence = format!("The containers of {pod} are ready; the readiness gate {gate} is not True.");
            Answer::new(Component::Controllers, "ReadinessGatesNotReady", sentence)
        }
        None => {
            let reason = if ready.reason.is_empty() { "NotReady" } else { ready.reason };
            Answer::new(Component::Kubelet, reason, format!("{pod} is not Ready: {}", ready.message))
        }
    };
    Some(answer.condition(pod, &ready))
}
