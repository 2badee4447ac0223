//! Containers that are waiting, or running but not ready.

use serde_json::Value;
use trireme_machinery::time;

use super::handlers;
use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::object::Object;
use crate::text::quoted;

/// The waiting reasons of an unavailable image.
const IMAGE: [&str; 7] = [
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "ErrImageNeverPull",
    "ImageInspectError",
    "RegistryUnavailable",
    "SignatureValidationFailed",
];

/// The Pod's container statuses, init containers first.
pub(super) fn statuses(pod: &Object) -> impl Iterator<Item = &Value> {
    let both = ["/status/initContainerStatuses", "/status/containerStatuses"];
    both.into_iter().flat_map(|path| pod.list(path))
}

/// The spec of an init or regular container, or null.
pub(super) fn spec_of<'a>(pod: &'a Object, name: &str) -> &'a Value {
    let mut all = pod.list("/spec/initContainers").iter().chain(pod.list("/spec/containers"));
    all.find(|container| container["name"] == name).unwrap_or(&Value::Null)
}

/// The image that a pull error is about: that of an image volume, or else the container's own.
fn missing_image(pod: &Object, own: &str, message: &str) -> String {
    let volume = pod.list("/spec/volumes").iter().find_map(|volume| {
        let reference = volume["image"]["reference"].as_str().filter(|reference| message.contains(reference))?;
        Some(format!("the image {reference} of its volume {}", volume["name"].as_str()?))
    });
    volume.unwrap_or_else(|| format!("its image {own}"))
}

/// Whether the container is still being created for the first time.
pub(super) fn is_being_created(status: &Value) -> bool {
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
    let image = missing_image(pod, status["image"].as_str().unwrap_or_default(), message);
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
        _ if IMAGE.contains(&reason) => answer(Component::Image, &format!("{image} is not available"))
            .map(|answer| answer.next("check the image name, the registry and the Pod's imagePullSecrets")),
        "CreateContainerConfigError" if lacks_configuration(message) => {
            answer(Component::Volume, "a referenced ConfigMap, Secret or key is missing")
                .map(|answer| answer.next("create it in the Pod's namespace; the container then starts automatically"))
        }
        "CreateContainerConfigError" if message.starts_with("failed to sync ") => {
            answer(Component::Kubelet, "its kubelet cannot read a referenced object")
        }
        "CreateContainerConfigError" if message.starts_with("image volumes need ") => {
            answer(Component::Runtime, "its node's runtime is too old")
        }
        "CreateContainerConfigError" => answer(Component::Workload, "its configuration is invalid"),
        "CreateContainerError" | "RunContainerError" if is_command_error(message) => {
            answer(Component::Workload, "its command cannot be run")
        }
        "CreateContainerError" | "RunContainerError" => answer(Component::Runtime, "the runtime fails"),
        "PostStartHookError" => {
            let hook = handlers::hook(pod, name, "postStart").unwrap_or_else(|| "postStart hook".to_owned());
            answer(Component::Workload, &format!("its {hook} fails"))
        }
        _ => None,
    }
}

/// Matches `configmap "m" not found` and `couldn't find key k in Secret default/s`, but not a container with such a
/// name.
fn lacks_configuration(message: &str) -> bool {
    let is_missing = ["configmap \"", "secret \""].iter().any(|what| message.contains(what));
    is_missing && message.contains("\" not found") || message.contains("couldn't find key ")
}

/// The newest failure event of this probe of the container.
pub(super) fn probe_failure<'a>(facts: &'a Facts, pod: &Object, container: &str, probe: &str) -> Option<&'a Object> {
    let events = facts.events(pod, &["Unhealthy", "ProbeWarning"]);
    let is_its = |event: &&Object| {
        event.note().to_lowercase().starts_with(probe) && event.event_container().is_none_or(|name| name == container)
    };
    events.filter(is_its).max_by_key(|event| event.event_last())
}

/// Whether the runtime's error is about the container's command.
pub(super) fn is_command_error(message: &str) -> bool {
    let words =
        ["exec:", "executable file not found", "no such file or directory", "permission denied", "exec format error"];
    words.iter().any(|word| message.contains(word)) && !message.contains(".sock")
}

/// A container is running but not ready: a probe fails, or an init container has not finished.
pub(super) fn unready(facts: &Facts, pod: &Object) -> Option<Answer> {
    let initialized = pod.condition("Initialized").is_none_or(|condition| condition.status == "True");
    let path = if initialized { "/status/containerStatuses" } else { "/status/initContainerStatuses" };
    let runs = |status: &&Value| status["state"]["running"].is_object() && status["ready"] != true;
    let status = pod.list(path).iter().find(runs)?;
    let name = status["name"].as_str().unwrap_or_default();
    let started = status["state"]["running"]["startedAt"].as_str().and_then(|at| time::parse(at).ok());
    if !initialized {
        let sentence = format!("{pod} is waiting for its init container {name} to finish.");
        let answer = Answer::new(Component::Workload, "PodInitializing", sentence).since(started);
        return Some(answer.next(logs(pod, name, "")));
    }
    let probe = if status["started"] == false { "startup" } else { "readiness" };
    let (failure, described) = (probe_failure(facts, pod, name, probe), handlers::probe(pod, name, probe));
    let answer = match failure {
        Some(event) => {
            let sentence =
                format!("Container {name} of {pod} is not ready because its {described} fails: {}", event.note());
            Answer::new(Component::Workload, "Unhealthy", sentence).event(event)
        }
        None => {
            let sentence = format!("Container {name} of {pod} is running, but its {described} has not passed yet.");
            Answer::new(Component::Workload, "ContainersNotReady", sentence).since(started)
        }
    };
    let answer = handlers::advise(answer, pod, name, probe, failure.map_or("", Object::note));
    let answer = match pod.condition("ContainersReady") {
        Some(condition) => answer.condition(pod, &condition),
        None => answer,
    };
    Some(answer.next(logs(pod, name, "")))
}

/// The command that shows a container's log.
pub(super) fn logs(pod: &Object, container: &str, flags: &str) -> String {
    let n = crate::text::flag(pod.namespace());
    format!("kubectl logs {} -c {}{flags}{n}", quoted(pod.name()), quoted(container))
}
