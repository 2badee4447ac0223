//! Containers: what the kubelet says of each that does not run, or runs and is not ready.

use serde_json::Value;
use trireme_machinery::time;

use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::object::Object;
use crate::words::quoted;

/// Why a container waits whose image cannot be had.
const IMAGE: [&str; 7] = [
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "ErrImageNeverPull",
    "ImageInspectError",
    "RegistryUnavailable",
    "SignatureValidationFailed",
];

/// The Pod's container statuses, those that have to be done first at the front.
pub(super) fn statuses(pod: &Object) -> impl Iterator<Item = &Value> {
    let both = ["/status/initContainerStatuses", "/status/containerStatuses"];
    both.into_iter().flat_map(|path| pod.list(path))
}

/// Whether the container is still being made for the first time.
pub(super) fn is_being_made(status: &Value) -> bool {
    let state = &status["state"];
    let waits = state["waiting"].is_object() || state.as_object().is_none_or(serde_json::Map::is_empty);
    let reason = state["waiting"]["reason"].as_str().unwrap_or_default();
    let is_first = !status["lastState"]["terminated"].is_object();
    waits && is_first && matches!(reason, "" | "ContainerCreating" | "PodInitializing")
}

/// A container does not start.
pub(super) fn waiting(_: &Facts, pod: &Object) -> Option<Answer> {
    statuses(pod).find_map(|status| stuck(pod, status))
}

fn stuck(pod: &Object, status: &Value) -> Option<Answer> {
    let waiting = &status["state"]["waiting"];
    let text = |field: &str| waiting[field].as_str().unwrap_or_default();
    let (name, reason, message) = (status["name"].as_str().unwrap_or_default(), text("reason"), text("message"));
    let image = status["image"].as_str().unwrap_or_default();
    let answer = |component, what: &str| {
        let why = if message.is_empty() { String::new() } else { format!(": {message}") };
        let answer =
            Answer::new(component, reason, format!("Container {name} of {pod} cannot start because {what}{why}"));
        Some(answer.field(
            pod,
            &format!("status.containerStatuses[{name}].state.waiting"),
            format!("{reason} {message}"),
        ))
    };
    match reason {
        _ if IMAGE.contains(&reason) => answer(Component::Image, &format!("its image {image} is not available"))
            .map(|answer| answer.next("check the image name, the registry and the Pod's imagePullSecrets")),
        "CreateContainerConfigError" if lacks_configuration(message) => {
            answer(Component::Volume, "a referenced ConfigMap, Secret or key is missing")
                .map(|answer| answer.next("create it in the Pod's namespace; the container then starts automatically"))
        }
        "CreateContainerConfigError" if message.starts_with("failed to sync ") => {
            answer(Component::Kubelet, "its kubelet cannot read a referenced object")
        }
        "CreateContainerConfigError" => answer(Component::Workload, "its configuration is invalid"),
        "CreateContainerError" | "RunContainerError" if is_programs(message) => {
            answer(Component::Workload, "its command cannot be run")
        }
        "CreateContainerError" | "RunContainerError" => answer(Component::Runtime, "the runtime fails"),
        "PostStartHookError" => answer(Component::Workload, "its postStart hook fails"),
        _ => None,
    }
}

/// `configmap "m" not found`, `couldn't find key k in Secret default/s`: containers may be called by any of these words.
fn lacks_configuration(message: &str) -> bool {
    let is_missing = ["configmap \"", "secret \""].iter().any(|what| message.contains(what));
    is_missing && message.contains("\" not found") || message.contains("couldn't find key ")
}

/// The newest event that says how this probe of the container fails.
pub(super) fn probe_failure<'a>(facts: &'a Facts, pod: &Object, container: &str, probe: &str) -> Option<&'a Object> {
    let told = facts.events(pod, &["Unhealthy", "ProbeWarning"]);
    let is_its = |event: &&Object| {
        event.note().to_lowercase().starts_with(probe) && event.event_container().is_none_or(|name| name == container)
    };
    told.filter(is_its).max_by_key(|event| event.event_last())
}

/// Whether the runtime complains about the program that it was to run.
pub(super) fn is_programs(message: &str) -> bool {
    let words =
        ["exec:", "executable file not found", "no such file or directory", "permission denied", "exec format error"];
    words.iter().any(|word| message.contains(word)) && !message.contains(".sock")
}

/// A container runs and is not ready: its probes say so, or an init container is not done.
pub(super) fn unready(facts: &Facts, pod: &Object) -> Option<Answer> {
    let initialized = pod.condition("Initialized").is_none_or(|condition| condition.status == "True");
    let path = if initialized { "/status/containerStatuses" } else { "/status/initContainerStatuses" };
    let runs = |status: &&Value| status["state"]["running"].is_object() && status["ready"] != true;
    let status = pod.list(path).iter().find(runs)?;
    let name = status["name"].as_str().unwrap_or_default();
    let began = status["state"]["running"]["startedAt"].as_str().and_then(|at| time::parse(at).ok());
    if !initialized {
        let sentence = format!("{pod} is waiting for its init container {name} to finish.");
        let answer = Answer::new(Component::Workload, "PodInitializing", sentence).since(began);
        return Some(answer.next(logs(pod, name, "")));
    }
    let probe = if status["started"] == false { "startup" } else { "readiness" };
    let answer = match probe_failure(facts, pod, name, probe) {
        Some(event) => {
            let sentence = format!("Container {name} of {pod} is running, but is not ready: {}", event.note());
            Answer::new(Component::Workload, "Unhealthy", sentence).event(event)
        }
        None => {
            let sentence = format!("Container {name} of {pod} is running, but its {probe} probe has not passed yet.");
            Answer::new(Component::Workload, "ContainersNotReady", sentence).since(began)
        }
    };
    let answer = match pod.condition("ContainersReady") {
        Some(condition) => answer.condition(pod, &condition),
        None => answer,
    };
    Some(answer.next(logs(pod, name, "")))
}

/// The command that shows what a container said.
pub(super) fn logs(pod: &Object, container: &str, flags: &str) -> String {
    let n = crate::words::flag(pod.namespace());
    format!("kubectl logs {} -c {}{flags}{n}", quoted(pod.name()), quoted(container))
}
