//! The steps between scheduling and the first container: volumes, the sandbox, its network and images. Their failures
//! are in the kubelet's events.

use super::containers::is_being_created;
use crate::model::text::between;
use crate::model::{Component, Facts, Finding, Object, Reason, references};
use crate::rules::remedies::START_ERRORS;
use crate::rules::{calls, claim};

/// The event reasons of such failures, and the component at fault unless the message indicates another.
const FAILURES: [(&str, Component); 9] = [
    ("FailedMount", Component::Volume),
    ("FailedAttachVolume", Component::Volume),
    ("FailedMapVolume", Component::Volume),
    ("FailedCreatePodSandBox", Component::Runtime),
    ("FailedPodSandBoxStatus", Component::Runtime),
    ("NetworkNotReady", Component::Network),
    ("FailedCreatePodContainer", Component::Kubelet),
    ("FailedPrepareDynamicResources", Component::Kubelet),
    ("FailedValidation", Component::Kubelet),
];

/// How long a pull, and the other steps before a first container, may take before they are overdue.
const PULL_SECS: i64 = 120;
const SETUP_SECS: i64 = 60;

/// Events that show that the volumes, sandbox and network are set up.
const POST_SETUP_REASONS: [&str; 4] = ["Pulling", "Pulled", "Created", "Started"];

/// Diagnoses a Pod in which no container has started yet.
pub(super) fn diagnose(facts: &Facts, pod: &Object) -> Option<Finding> {
    if has_started(pod) {
        return None;
    }
    let reasons = FAILURES.map(|(reason, _)| reason);
    let setup_done_at = facts.latest_event(pod, &POST_SETUP_REASONS).and_then(Object::event_last_seen);
    match facts
        .latest_event(pod, &reasons)
        .filter(|event| setup_done_at.is_none() || event.event_last_seen() > setup_done_at)
    {
        Some(event) => {
            // The kubelet's timeout is only the symptom of a failed attachment.
            let cause =
                facts.latest_event(pod, &["FailedAttachVolume"]).filter(|_| event.note().contains("VolumeAttachment"));
            let finding = diagnose_failure(facts, pod, cause.unwrap_or(event));
            // An unbound claim is a more specific cause than the mount failure.
            let claim = claim::diagnose_pod_claims(facts, pod).filter(|_| finding.component == Component::Volume);
            Some(claim.map_or(finding, |claim| claim.event(event)))
        }
        None => Some(diagnose_pulling(facts, pod).unwrap_or_else(|| no_failure_reported(facts, pod))),
    }
}

/// A container is waiting for an image pull. Others may already be running.
pub(super) fn diagnose_pulling(facts: &Facts, pod: &Object) -> Option<Finding> {
    if !pod.container_statuses().any(is_being_created) && has_started(pod) {
        return None;
    }
    let event = facts.latest_event(pod, &["Pulling"])?;
    let image = between(event.note(), "image \"", "\"")?;
    let ends_pull = |end: &Object| {
        end.event_last_seen() >= event.event_last_seen() && between(end.note(), "image \"", "\"") == Some(image)
    };
    if facts.events(pod, &["Pulled", "Failed"]).any(ends_pull) {
        return None;
    }

    // The kubelet reports `Pulling` again when a queued pull gets its turn.
    let queued = facts.latest_event(pod, &["PullQueued"]);
    if let Some(queued) = queued.filter(|queued| queued.event_last_seen() > event.event_last_seen()) {
        let sentence = format!("{pod} is waiting for its node to finish another pull. {}.", queued.note());
        let finding = Finding::new(Component::Image, Reason::Pulling, sentence).since(event.event_last_seen());
        let advice =
            "wait for that pull, or let the kubelet pull several images at once with --serialize-image-pulls=false";
        return Some(finding.event(queued).normal_for(facts, PULL_SECS).next(advice));
    }

    let sentence = format!("{pod} is waiting for the image {image}, which its node is pulling.");
    let finding = Finding::new(Component::Image, Reason::Pulling, sentence).since(event.event_last_seen()).event(event);
    Some(finding.normal_for(facts, PULL_SECS).next("check the image size and the node's connection to the registry"))
}

/// Whether any container has run or tried to.
fn has_started(pod: &Object) -> bool {
    let is_running = pod.text("/status/phase") == "Running" && pod.list("/status/containerStatuses").is_empty();
    is_running || pod.container_statuses().any(|status| !is_being_created(status))
}

pub(super) fn diagnose_failure(facts: &Facts, pod: &Object, event: &Object) -> Finding {
    let (reason, note) = (event.text("/reason"), event.note());
    if reason == "FailedPrepareDynamicResources" {
        return super::devices::diagnose_unprepared(pod, event);
    }
    let default_component =
        FAILURES.iter().find(|(name, _)| *name == reason).map_or(Component::Kubelet, |(_, component)| *component);
    let (component, cause) = match default_component {
        Component::Runtime => classify(note),
        Component::Volume => (Component::Volume, "a volume cannot be set up"),
        Component::Network => (Component::Network, "its node has no pod network"),
        other => (other, "its kubelet cannot prepare it"),
    };
    let finding = Finding::new(component, reason, format!("{pod} cannot start because {cause}: {note}")).event(event);
    match component {
        Component::Volume => references::explain_missing_data(facts, pod, note, finding.suspecting(&["volumes"]))
            .next(volume_advice(note)),
        Component::Client => finding.advise(START_ERRORS, note),
        Component::Runtime if note.contains("no runtime for") => {
            finding.next("install that handler on the node, or remove spec.runtimeClassName")
        }
        Component::Network => finding.next("check the network plugin's configuration and log on the Pod's node"),
        _ => finding,
    }
}

fn volume_advice(note: &str) -> &'static str {
    let causes = [
        ("Multi-Attach error", "delete the Pod that uses the volume, or run both Pods on one node"),
        (
            "registered CSI drivers",
            "check that the CSI driver's node plugin runs on the Pod's node: kubectl get csinodes",
        ),
        ("VolumeAttachment", "check that the CSI driver's attacher is running: kubectl get volumeattachments"),
        ("AttachVolume.Attach", "check the log of the CSI driver's controller plugin"),
        ("rpc error", "check the log of the CSI driver's node plugin on the Pod's node"),
        ("hostPath type check failed", "create that path on the Pod's node, or change the volume's hostPath.type"),
        ("does not exist", "create or restore that path on the Pod's node"),
    ];
    let matched = causes.into_iter().find(|(text, _)| note.contains(text));
    matched.map_or("check that the volume's source and keys exist in the Pod's namespace", |(_, advice)| advice)
}

/// The component behind a failure to create the sandbox.
fn classify(note: &str) -> (Component, &'static str) {
    let mentions = |patterns: &[&str]| patterns.iter().any(|pattern| note.contains(pattern));
    if mentions(&["sandbox image", "failed to pull image", "pause image"]) {
        (Component::Image, "its sandbox image is not available")
    } else if mentions(&[
        "network for sandbox",
        "sandbox network",
        "plugin type=",
        "cni",
        "CNI",
        "failed to find plugin",
    ]) {
        (Component::Network, "the network plugin fails")
    } else if mentions(&["sysctl", "sethostname", "OOM", "memory limit"]) {
        (Component::Client, "the runtime rejects its spec")
    } else {
        (Component::Runtime, "the runtime cannot create its sandbox")
    }
}

/// The kubelet has reported no failure yet.
fn no_failure_reported(facts: &Facts, pod: &Object) -> Finding {
    let scheduled =
        pod.condition("PodScheduled").and_then(|condition| condition.since).or_else(|| pod.creation_timestamp());
    let node = pod.text("/spec/nodeName");
    let accepted = pod.time("/status/startTime").is_some();
    let (reason, sentence) = match accepted {
        true => ("ContainerCreating", format!("The kubelet of {node} is setting up {pod}.")),
        false => ("NotStarted", format!("The kubelet of {node} has not started {pod} yet.")),
    };
    if let Some(forbidden) =
        calls::diagnose_forbidden_list(facts, "events", &sentence).filter(|_| !facts.is_fully_listed("Event"))
    {
        return forbidden;
    }
    let finding = Finding::new(Component::Kubelet, reason, sentence).since(scheduled);
    finding.normal_for(facts, SETUP_SECS).next(format!("check the kubelet log on {node}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Errors of containerd and CRI-O as kubelets report them.
    #[test]
    fn classifies_sandbox_errors() {
        let cases = [
            (
                r#"failed to setup network for sandbox "ab": plugin type="bridge" failed (add): no room"#,
                Component::Network,
            ),
            (
                r#"failed to setup network for sandbox "ab": failed to find plugin "calico" in path [/opt/cni/bin]"#,
                Component::Network,
            ),
            (r#"failed to create pod network sandbox k8s_p: error adding pod to CNI network "x""#, Component::Network),
            (r#"failed to get sandbox image "registry.k8s.io/pause:3.8": failed to pull image"#, Component::Image),
            (r#"failed to get sandbox runtime: no runtime for "kata" is configured"#, Component::Runtime),
            ("context deadline exceeded", Component::Runtime),
        ];
        for (note, component) in cases {
            assert_eq!(classify(note).0, component, "{note}");
        }
    }
}
