//! Diagnoses a Pod, from scheduling to readiness. The first step that fails is reported.

mod containers;
pub(crate) mod devices;
mod exits;
mod filters;
mod handlers;
mod logs;
pub(crate) mod mistakes;
pub(super) mod neighbors;
mod progress;
mod rejection;
mod rootless;
mod sandbox;
mod scheduling;
pub(crate) mod sockets;
mod startup;

use std::collections::BTreeMap;

use trireme_machinery::time;

use crate::model::log::Log;
use crate::model::{Component, Facts, Finding, Object, Reason};
use crate::rules::node;

pub(crate) use exits::{diagnose_last_exit, restart_note};
pub(crate) use handlers::pre_stop_note;
pub use neighbors::needs_other_pods;
pub(crate) use scheduling::{has_topology, matches_node_affinity, untolerated_taints};

type Rule = fn(&Facts, &Object) -> Option<Finding>;

/// The steps in order. Start-up events count only while a container has yet to start.
const STEPS: [Rule; 12] = [
    scheduling::diagnose,
    diagnose_node,
    rejection::diagnose,
    containers::diagnose_waiting,
    handlers::diagnose_pending_post_start,
    sandbox::diagnose,
    progress::diagnose_remount,
    exits::diagnose,
    sandbox::diagnose_pulling,
    containers::diagnose_unready,
    progress::diagnose_sidecar,
    progress::diagnose_resize,
];

/// Diagnoses a Pod.
pub(crate) fn diagnose(facts: &Facts, pod: &Object) -> Option<Finding> {
    find_fault(facts, pod).map(|finding| with_log(facts, pod, finding))
}

/// One finding for each kind of fault among these Pods, the most common first.
pub(crate) fn diagnose_each_cause(facts: &Facts, pods: &[&Object]) -> Vec<Finding> {
    let mut groups: BTreeMap<_, (usize, &Object, Finding)> = BTreeMap::new();
    for (pod, fault) in pods.iter().filter_map(|pod| Some((*pod, find_fault(facts, pod)?))) {
        let since = fault.since;
        let key = (fault.is_in_progress, fault.component, fault.reason.name().to_owned());
        let (count, _, first) = groups.entry(key).or_insert((0, pod, fault));
        *count += 1;
        first.since = first.since.into_iter().chain(since).min();
    }
    let mut groups = Vec::from_iter(groups.into_values());
    groups.sort_by_key(|(count, _, fault)| (fault.is_in_progress, std::cmp::Reverse(*count)));
    let describe = |(count, pod, fault)| match with_log(facts, pod, fault) {
        finding if count > 1 => finding.because(&format!("This affects {count} of {} Pods.", pods.len())),
        finding => finding,
    };
    groups.into_iter().map(describe).collect()
}

fn with_log(facts: &Facts, pod: &Object, finding: Finding) -> Finding {
    let finding = mistakes::explain(facts, pod, finding);
    let finding = match is_up_to_application(&finding).then(|| Log::of_failing_container(facts, pod)).flatten() {
        Some(log) => log.explain(facts, finding),
        None => finding,
    };
    rootless::explain(facts, pod, finding)
}

/// Whether the Pod's program runs or has run, and does not become ready.
pub(crate) fn is_up_to_application(finding: &Finding) -> bool {
    use Reason::{ContainersNotReady, CrashLoopBackOff, Error, PodInitializing, Unhealthy};
    finding.component == Component::Workload
        && matches!(finding.reason, CrashLoopBackOff | Error | Unhealthy | PodInitializing | ContainersNotReady)
}

fn find_fault(facts: &Facts, pod: &Object) -> Option<Finding> {
    match pod.text("/status/phase") {
        "Succeeded" => None,
        "Failed" => Some(diagnose_failed(facts, pod)),
        _ => STEPS.iter().find_map(|step| step(facts, pod)).or_else(|| diagnose_readiness_gates(pod)),
    }
}

/// The Pod's node has a fault. Faults of the runtime or the network do not affect a Pod that is already ready.
fn diagnose_node(facts: &Facts, pod: &Object) -> Option<Finding> {
    let name = pod.text("/spec/nodeName");
    let Some(node) = facts.find("Node", "", name) else {
        if !facts.lacks("Node", |node| node.name() == name) {
            return None;
        }
        let sentence = format!("{pod} is bound to node {name}, which does not exist.");
        return Some(Finding::new(Component::Node, Reason::NodeNotFound, sentence).field(pod, "spec.nodeName", name));
    };
    if let Some(node_fault) = node::diagnose_lost_heartbeat(facts, node) {
        return Some(match node::eviction_time(node, pod) {
            Some(at) if pod.deletion_timestamp().is_none() => {
                let verb = if at > facts.now { "is evicted" } else { "was due to be evicted" };
                node_fault.because(&format!("{pod} {verb} at {}.", time::format(at)))
            }
            _ => node_fault,
        });
    }
    if pod.is_ready() {
        None
    } else {
        // The Pods that install a network run without one.
        let needs_network = pod.at("/spec/hostNetwork") != true;
        node::fault(facts, node).filter(|fault| {
            fault.component != Component::Node && (needs_network || fault.component != Component::Network)
        })
    }
}

/// The Pod is in the phase Failed.
fn diagnose_failed(facts: &Facts, pod: &Object) -> Finding {
    rejection::diagnose(facts, pod).or_else(|| exits::diagnose_failure(facts, pod)).unwrap_or_else(|| {
        let message = pod.text("/status/message");
        Finding::new(Component::Workload, Reason::Failed, format!("{pod} failed. {message}").trim_end().to_owned())
    })
}

/// The containers are ready, but a readiness gate is not.
fn diagnose_readiness_gates(pod: &Object) -> Option<Finding> {
    let ready = pod.condition("Ready").filter(|ready| ready.status != "True")?;
    let gates = pod.list("/spec/readinessGates").iter().filter_map(|gate| gate["conditionType"].as_str());
    let unmet = gates.into_iter().find(|gate| pod.condition(gate).is_none_or(|condition| condition.status != "True"));
    let finding = match unmet {
        Some(gate) => {
            let sentence = format!("The containers of {pod} are ready; the readiness gate {gate} is not True.");
            Finding::new(Component::Controllers, Reason::ReadinessGatesNotReady, sentence)
        }
        None => {
            let reason = if ready.reason.is_empty() { "NotReady" } else { ready.reason };
            let sentence = format!("{pod} is not Ready: {}", ready.message);
            Finding::new(Component::Workload, reason, sentence)
                .because("The cause is unknown: no container reports a failure.")
        }
    };
    Some(finding.condition(pod, &ready))
}
