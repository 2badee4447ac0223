//! Diagnoses a node: its kubelet's heartbeats, its runtime and its network.

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use trireme_machinery::{
    placement::{Taint, Toleration},
    time,
};

use crate::model::{Component, Condition, Facts, Finding, Object, Reason};
use crate::rules::leaders;
use crate::rules::leaders::Lag;

/// The namespace of node Leases.
const LEASE_NAMESPACE: &str = "kube-node-lease";
/// The taint of a node that waits for its cloud provider.
pub(crate) const UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized";
/// The taint of a node without a heartbeat. Pods that do not tolerate it are evicted.
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// The default toleration time that admission gives a Pod.
const DEFAULT_TOLERATION: SignedDuration = SignedDuration::from_secs(300);
/// Kubelet messages about a failing runtime. The message about an unready network mentions the runtime too.
const RUNTIME_MESSAGES: [&str; 5] = [
    "runtime is down",
    "container runtime not ready",
    "RuntimeReady=false",
    "PLEG is not healthy",
    "container runtime status check",
];
/// Kubelet messages from before its first check of the runtime.
const STARTUP_MESSAGES: [&str; 2] =
    ["PLEG is not healthy: pleg has yet to be successful", "container runtime status check may not have completed yet"];
/// Kubelet messages about the network.
const NETWORK_MESSAGES: [&str; 3] = ["network not ready", "NetworkReady=false", "cni"];

/// Diagnoses a node that is the subject.
pub(crate) fn diagnose(facts: &Facts, node: &Object) -> Option<Finding> {
    let fault = fault(facts, node).map(|finding| with_eviction(node, finding));
    fault.or_else(|| diagnose_uninitialized(node)).or_else(|| diagnose_proxy(facts, node))
}

/// No cloud controller manager has initialized the node.
pub(crate) fn diagnose_uninitialized(node: &Object) -> Option<Finding> {
    node.list("/spec/taints").iter().find(|taint| taint["key"] == UNINITIALIZED)?;
    let sentence = format!("{node} takes no Pods, because no cloud controller manager has initialized it.");
    let finding = Finding::new(Component::CloudController, Reason::NodeUninitialized, sentence);
    let finding = finding.since(node.creation_timestamp()).field(node, "spec.taints", UNINITIALIZED);
    Some(finding.next("check that the provider's cloud controller manager is running, and knows this machine"))
}

/// Finds a fault that prevents the node from running its Pods or reporting their status.
pub(crate) fn fault(facts: &Facts, node: &Object) -> Option<Finding> {
    diagnose_lost_heartbeat(facts, node).or_else(|| diagnose_not_ready(node)).or_else(|| diagnose_pressure(node))
}

/// The node has no heartbeat.
pub(crate) fn diagnose_lost_heartbeat(facts: &Facts, node: &Object) -> Option<Finding> {
    let ready = node.condition("Ready");
    let lease = facts.find("Lease", LEASE_NAMESPACE, node.name());
    let renewed = lease.and_then(|lease| lease.time("/spec/renewTime"));
    // Kubelets renew four times per duration, so by then two renewals and their retries have failed.
    let duration = lease.and_then(|lease| lease.number("/spec/leaseDurationSeconds")).unwrap_or(40);
    let is_late = renewed.is_some_and(|at| facts.age(at) > duration * 5 / 8);
    let is_unknown = ready.is_some_and(|ready| ready.status == "Unknown");
    if !is_late && !is_unknown {
        return None;
    }
    let since = renewed.or_else(|| ready.and_then(|ready| ready.since));
    let sentence =
        format!("The kubelet of {node} has not renewed its lease{}.", crate::model::text::since_suffix(since));
    let mut finding = Finding::new(Component::Node, Reason::NodeStatusUnknown, sentence).since(since);
    if let (Some(lease), Some(at)) = (lease, renewed) {
        finding = finding.field(lease, "spec.renewTime", time::format(at));
    }
    if let Some(ready) = ready.filter(|ready| ready.status != "True") {
        finding = finding.condition(node, &ready);
    }
    if let Some(tainted_at) = taint_time(node, UNREACHABLE) {
        finding =
            finding.field(node, "spec.taints", format!("{UNREACHABLE}:NoExecute since {}", time::format(tainted_at)));
    }
    let check =
        format!("check that {} is up and that its kubelet is running and can reach the API server", node.name());
    Some(
        finding
            .next(check)
            .next("on a joined machine the kubelet connects through the agent; `trireme status` there checks both"),
    )
}

/// When the `NoExecute` taint with this key was added to the node.
fn taint_time(node: &Object, key: &str) -> Option<Timestamp> {
    let taint = node.list("/spec/taints").iter().find(|taint| taint["key"] == key && taint["effect"] == "NoExecute")?;
    time::parse(taint["timeAdded"].as_str()?).ok()
}

/// The Pods of an unreachable node are evicted, most of them after the default toleration time.
fn with_eviction(node: &Object, finding: Finding) -> Finding {
    match taint_time(node, UNREACHABLE).and_then(|at| at.checked_add(DEFAULT_TOLERATION).ok()) {
        Some(due) => {
            finding.because(&format!("Pods with the default toleration are evicted at {}.", time::format(due)))
        }
        None => finding,
    }
}

/// When a Pod is evicted from an unreachable node, or `None` if it stays or that is not decided yet.
pub(crate) fn eviction_time(node: &Object, pod: &Object) -> Option<Timestamp> {
    let tainted_at = taint_time(node, UNREACHABLE)?;
    let taint = Taint { key: UNREACHABLE, value: "", effect: "NoExecute" };
    let matching: Vec<&Value> =
        pod.list("/spec/tolerations").iter().filter(|item| parse_toleration(item).tolerates(taint)).collect();
    match matching.iter().map(|item| item["tolerationSeconds"].as_i64()).min_by_key(|s| s.unwrap_or(i64::MAX)) {
        None => Some(tainted_at),
        Some(None) => None,
        Some(Some(seconds)) => tainted_at.checked_add(SignedDuration::from_secs(seconds.max(0))).ok(),
    }
}

/// Parses a Pod's toleration.
pub(crate) fn parse_toleration(value: &Value) -> Toleration<'_> {
    let text = |field: &str| value[field].as_str().unwrap_or_default();
    Toleration { key: text("key"), operator: text("operator"), value: text("value"), effect: text("effect") }
}

/// The kubelet reports that it cannot run Pods.
fn diagnose_not_ready(node: &Object) -> Option<Finding> {
    let Some(ready) = node.condition("Ready") else {
        let sentence = format!("No kubelet has reported for {node} yet.");
        let finding =
            Finding::new(Component::Node, Reason::NodeStatusNeverUpdated, sentence).since(node.creation_timestamp());
        return Some(finding.next("check that a kubelet with this node name is running"));
    };
    if ready.status == "True" {
        return network_unavailable(node);
    }
    let (component, reason, cause) = classify(&ready);
    let sentence = format!("{node} is not Ready, because {cause}: {}", ready.message);
    Some(Finding::new(component, reason, sentence).condition(node, &ready))
}

fn classify<'a>(ready: &Condition<'a>) -> (Component, &'a str, &'static str) {
    let is_starting = ready.message.contains(STARTUP_MESSAGES[0]);
    // Any other problems in the message still count.
    let rest = STARTUP_MESSAGES
        .iter()
        .filter(|_| is_starting)
        .fold(ready.message.to_owned(), |rest, message| rest.replace(message, ""));
    let mentions = |patterns: &[&str]| patterns.iter().any(|pattern| rest.contains(pattern));
    if mentions(&RUNTIME_MESSAGES) {
        (Component::Runtime, "ContainerRuntimeNotReady", "its container runtime does not work")
    } else if mentions(&NETWORK_MESSAGES) {
        (Component::Network, "NetworkPluginNotReady", "its pod network is not ready")
    } else if is_starting {
        (Component::Kubelet, ready.reason, "its kubelet has only just started, or keeps restarting")
    } else {
        (Component::Kubelet, ready.reason, "its kubelet reports a problem")
    }
}

fn network_unavailable(node: &Object) -> Option<Finding> {
    let condition = node.condition("NetworkUnavailable").filter(|c| c.status == "True")?;
    let sentence = format!("The pod network of {node} is not ready: {}", condition.message);
    Some(Finding::new(Component::Network, Reason::NetworkUnavailable, sentence).condition(node, &condition))
}

fn diagnose_pressure(node: &Object) -> Option<Finding> {
    let conditions =
        ["MemoryPressure", "DiskPressure", "PIDPressure"].into_iter().filter_map(|kind| node.condition(kind));
    let condition = conditions.into_iter().find(|condition| condition.status == "True")?;
    let sentence = format!("{node} is under resource pressure: {}", condition.message);
    let finding = Finding::new(Component::Node, condition.kind, sentence).condition(node, &condition);
    Some(finding.next("free memory, disk or processes there; new Pods are not scheduled to it until then"))
}

/// The node's proxy has stopped renewing its Lease.
fn diagnose_proxy(facts: &Facts, node: &Object) -> Option<Finding> {
    let lease =
        leaders::sync_leases(facts, "proxy").find(|lease| lease.name().ends_with(&format!("-{}", node.name())))?;
    let Some(Lag::Expired(since)) = leaders::lag(facts, lease, &[]) else { return None };
    let sentence = format!(
        "The service proxy of {node} has not renewed its lease: Service endpoints on that node are no longer updated."
    );
    let finding = Finding::new(Component::Proxy, Reason::ProxySilent, sentence).since(since);
    Some(finding.field(lease, "spec.renewTime", since.map(time::format).unwrap_or_default()))
}
