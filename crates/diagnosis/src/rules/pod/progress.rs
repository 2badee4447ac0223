//! A running Pod that does not get where it should: a resize or its completion is stuck.

use crate::model::{Component, Facts, Finding, Object, Reason};

/// How long a container may outlive another before it counts as a sidecar.
const SIDECAR_AFTER_SECS: i64 = 30;

pub(super) fn diagnose_resize(_: &Facts, pod: &Object) -> Option<Finding> {
    let conditions = ["PodResizePending", "PodResizeInProgress"].into_iter().filter_map(|kind| pod.condition(kind));
    let stuck = conditions.into_iter().find(|condition| condition.status == "True" && !condition.reason.is_empty())?;
    let (component, remedy) = match stuck.reason {
        "Deferred" => {
            (Component::Node, "free resources on its node, or delete the Pod so that another is scheduled elsewhere")
        }
        "Infeasible" => (Component::Client, "request less in spec.containers[*].resources, or recreate the Pod"),
        _ => (Component::Workload, "change spec.containers[*].resources again, or recreate the Pod"),
    };
    let sentence = format!("The resize of {pod} has not been applied: {}", stuck.message);
    Some(Finding::new(component, &*format!("Resize{}", stuck.reason), sentence).condition(pod, &stuck).next(remedy))
}

/// A container has completed, and others keep the Pod from doing so.
pub(super) fn diagnose_sidecar(facts: &Facts, pod: &Object) -> Option<Finding> {
    let statuses = pod.list("/status/containerStatuses");
    let done = statuses.iter().find(|status| status["state"]["terminated"]["exitCode"] == 0)?;
    let running = statuses.iter().filter(|status| status["state"]["running"].is_object());
    let running = Vec::from_iter(running.filter_map(|status| status["name"].as_str())).join(", ");
    if running.is_empty() || pod.text("/spec/restartPolicy") == "Always" {
        return None;
    }
    let finished = done["state"]["terminated"]["finishedAt"].as_str().and_then(|at| at.parse().ok());
    let sentence = format!(
        "Container {} of {pod} has completed, but the Pod cannot, because {running} keeps running.",
        done["name"].as_str()?
    );
    let finding = Finding::new(Component::Workload, Reason::ContainerStillRunning, sentence).since(finished);
    let finding = finding.field(pod, &format!("status.containerStatuses[{running}].state"), "running");
    Some(match finished.is_some_and(|at| facts.age(at) >= SIDECAR_AFTER_SECS) {
        true => finding
            .next(format!("if {running} is a sidecar, move it to spec.initContainers with restartPolicy: Always")),
        false => finding,
    })
}

/// A container that ran before cannot start again, because a volume can no longer be mounted.
pub(super) fn diagnose_remount(facts: &Facts, pod: &Object) -> Option<Finding> {
    let failure = facts.latest_event(pod, &["FailedMount"])?;
    let is_stopped = pod.container_statuses().all(|status| !status["state"]["running"].is_object());
    let started = facts.latest_event(pod, &["Started"]).and_then(Object::event_last_seen);
    (is_stopped && started < failure.event_last_seen()).then(|| super::sandbox::diagnose_failure(facts, pod, failure))
}
