//! A Pod: its way from the scheduler over its node to containers that are ready. The first step that fails is the answer.

mod containers;
mod exits;
mod filters;
mod sandbox;
mod scheduling;

use trireme_machinery::time;

use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::node;
use crate::object::Object;

pub(crate) use exits::history;

type Rule = fn(&Facts, &Object) -> Option<Answer>;

/// The steps in their order. Events of starting count only while something is to be started.
const STEPS: [Rule; 8] = [
    scheduling::answer,
    on_node,
    refused,
    containers::waiting,
    sandbox::answer,
    exits::answer,
    sandbox::pulling,
    containers::unready,
];

/// What holds the Pod up.
pub(crate) fn answer(facts: &Facts, pod: &Object) -> Option<Answer> {
    match pod.text("/status/phase") {
        "Succeeded" => None,
        "Failed" => Some(failed(facts, pod)),
        _ => STEPS.iter().find_map(|step| step(facts, pod)).or_else(|| gates(pod)),
    }
}

/// Whether it serves.
pub(crate) fn is_ready(pod: &Object) -> bool {
    pod.condition("Ready").is_some_and(|ready| ready.status == "True")
}

/// The Pod's node is in trouble. What runs already is none of the runtime's or the network's any more.
fn on_node(facts: &Facts, pod: &Object) -> Option<Answer> {
    let name = pod.text("/spec/nodeName");
    let Some(node) = facts.find("Node", "", name) else {
        if !facts.lacks("Node", |node| node.name() == name) {
            return None;
        }
        let sentence = format!("{pod} is bound to node {name}, which does not exist.");
        return Some(Answer::new(Component::Node, "NodeNotFound", sentence).field(pod, "spec.nodeName", name));
    };
    if let Some(silent) = node::silent(facts, node) {
        return Some(match node::eviction(node, pod) {
            Some(at) if pod.deleted().is_none() => {
                let word = if at > facts.now { "is evicted" } else { "was due to be evicted" };
                let sentence = format!("{} {pod} {word} at {}.", silent.sentence, time::format(at));
                Answer { sentence, ..silent }
            }
            _ => silent,
        });
    }
    if is_ready(pod) { None } else { node::trouble(facts, node).filter(|answer| answer.component != Component::Node) }
}

/// It is over and did not succeed.
fn failed(facts: &Facts, pod: &Object) -> Answer {
    refused(facts, pod).or_else(|| exits::ended(pod)).unwrap_or_else(|| {
        let message = pod.text("/status/message");
        Answer::new(Component::Workload, "Failed", format!("{pod} failed. {message}").trim_end().to_owned())
    })
}

/// The Pod as a whole was ended or refused by its node: evicted, or it did not fit.
fn refused(_: &Facts, pod: &Object) -> Option<Answer> {
    let reason = Some(pod.text("/status/reason")).filter(|reason| !reason.is_empty())?;
    let message = pod.text("/status/message");
    let component = match reason {
        "Evicted" | "NodeLost" | "NodeShutdown" | "Terminated" => Component::Node,
        "DeadlineExceeded" => Component::Workload,
        _ => Component::Kubelet,
    };
    let answer = Answer::new(component, reason, format!("{pod} was terminated by its node ({reason}): {message}"));
    Some(answer.field(pod, "status.reason", reason))
}

/// Containers are ready, but somebody else has to say so too.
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
