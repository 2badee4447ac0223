//! NodePools, and the Pods that wait for one to grow.

use crate::model::text::quoted;
use crate::model::{Component, Facts, Finding, Object};

/// The Events of the scheduler's autoscaler, and of the cluster autoscaler.
const SCALE_UP_REASONS: [&str; 3] = ["TriggeredScaleUp", "NotTriggerScaleUp", "FailedScaleUp"];

/// A pool's condition also explains what holds up its deletion.
pub(crate) fn diagnose(pool: &Object) -> Option<Finding> {
    let is_pool = pool.kind() == "NodePool" && pool.text("/apiVersion").starts_with("nodes.trireme.dev/");
    if !is_pool {
        return None;
    }
    let ready = pool.condition("Ready").filter(|ready| ready.status != "True");
    let is_progress = |reason: &str| matches!(reason, "Starting" | "Draining");
    let backoff = diagnose_backoff(pool).filter(|_| ready.as_ref().is_none_or(|ready| is_progress(ready.reason)));
    let Some(ready) = ready.filter(|_| backoff.is_none()) else { return backoff };
    let (component, next) = match ready.reason {
        "LocalVolume" => (Component::Volume, "if the volume's data may be lost, delete its claim"),
        "NodeUnhealthy" | "MostNodesUnreachable" => (Component::Node, "trireme why node/NAME"),
        _ => (Component::CloudController, "kubectl get nodes --label-columns trireme.dev/node-pool"),
    };
    let finding = Finding::new(component, ready.reason, format!("{pool} is not Ready: {}", ready.message));
    Some(finding.condition(pool, &ready).next(next))
}

/// The scheduler's prediction for a workload was wrong, so the pool does not act on it again.
fn diagnose_backoff(pool: &Object) -> Option<Finding> {
    let backoff = pool.condition("BackingOff").filter(|backoff| backoff.status == "True")?;
    let avoided = if backoff.reason == "ScaleUpFailed" { "adding nodes for" } else { "moving" };
    let sentence = format!("{pool} has stopped {avoided} a workload: {}.", backoff.message);
    let retry = format!("kubectl annotate nodepool {} trireme.dev/backoff-", quoted(pool.name()));
    let finding = Finding::new(Component::Scheduler, backoff.reason, sentence).condition(pool, &backoff);
    Some(finding.next(format!("once the cause is fixed, to try again at once: {retry}")))
}

/// Adds to the finding of an unschedulable Pod what the pools do about it.
pub(crate) fn explain_scale_up(facts: &Facts, pod: &Object, finding: Finding) -> Finding {
    let Some(event) = facts.latest_event(pod, &SCALE_UP_REASONS) else { return finding };
    match event.text("/reason") {
        "NotTriggerScaleUp" => finding.because(&format!("No node is added for it: {}.", event.note())).event(event),
        reason => {
            let sentence = format!("{pod} is waiting for a new node: {}.", event.note());
            let waiting = Finding::new(Component::CloudController, reason, sentence).since(finding.since);
            waiting.event(event).with_evidence_of(finding).next("kubectl get nodepools")
        }
    }
}
