//! Accessors for the fields of a Pod.

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use std::sync::LazyLock;

static EMPTY: LazyLock<PodSpec> = LazyLock::new(PodSpec::default);

/// Annotation: where a Pod came from (`api`, `file`).
pub(crate) const CONFIG_SOURCE: &str = "kubernetes.io/config.source";
/// Annotation of a mirror Pod: the hash of the static Pod that it mirrors.
pub(crate) const CONFIG_MIRROR: &str = trireme_machinery::meta::MIRROR;
/// Annotation of a static Pod: the hash of its manifest.
pub(crate) const CONFIG_HASH: &str = "kubernetes.io/config.hash";
/// Annotation: when the kubelet first saw the Pod.
pub(crate) const CONFIG_SEEN: &str = "kubernetes.io/config.seen";

/// The list of the spec that a container is in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    /// `initContainers`; sidecars are those with restartPolicy Always.
    Init,
    /// `containers`.
    Regular,
    /// `ephemeralContainers`.
    Ephemeral,
}

/// The spec, or an empty one. The API server rejects a Pod without a spec.
pub(crate) fn spec(pod: &Pod) -> &PodSpec {
    pod.spec.as_ref().unwrap_or(&EMPTY)
}

/// metadata.name
pub(crate) fn name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

/// metadata.namespace
pub(crate) fn namespace(pod: &Pod) -> &str {
    pod.metadata.namespace.as_deref().unwrap_or_default()
}

/// metadata.uid
pub(crate) fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

/// `name_namespace(uid)`: how back-off messages name a Pod.
pub(crate) fn formatted(pod: &Pod) -> String {
    format!("{}_{}({})", name(pod), namespace(pod), uid(pod))
}

/// An annotation's value.
pub(crate) fn annotation<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// Whether the Pod comes from a manifest on this node.
pub(crate) fn is_static(pod: &Pod) -> bool {
    annotation(pod, CONFIG_SOURCE).is_some_and(|source| source != "api")
}

/// Whether the Pod only represents a static Pod in the API.
pub(crate) fn is_mirror(pod: &Pod) -> bool {
    annotation(pod, CONFIG_MIRROR).is_some()
}

/// spec.hostNetwork
pub(crate) fn host_network(pod: &Pod) -> bool {
    spec(pod).host_network.unwrap_or_default()
}

/// Whether the Pod runs in a user namespace of its own (`hostUsers: false`).
pub(crate) fn has_user_namespace(pod: &Pod) -> bool {
    spec(pod).host_users == Some(false)
}

/// spec.initContainers
pub(crate) fn init_containers(pod: &Pod) -> &[Container] {
    spec(pod).init_containers.as_deref().unwrap_or_default()
}

/// Ephemeral containers, converted to regular `Container`s.
pub(crate) fn ephemeral_containers(pod: &Pod) -> Vec<Container> {
    let containers = spec(pod).ephemeral_containers.as_deref().unwrap_or_default();
    containers
        .iter()
        .map(|ephemeral| Container {
            name: ephemeral.name.clone(),
            image: ephemeral.image.clone(),
            image_pull_policy: ephemeral.image_pull_policy.clone(),
            command: ephemeral.command.clone(),
            args: ephemeral.args.clone(),
            env: ephemeral.env.clone(),
            env_from: ephemeral.env_from.clone(),
            working_dir: ephemeral.working_dir.clone(),
            volume_mounts: ephemeral.volume_mounts.clone(),
            volume_devices: ephemeral.volume_devices.clone(),
            security_context: ephemeral.security_context.clone(),
            stdin: ephemeral.stdin,
            stdin_once: ephemeral.stdin_once,
            tty: ephemeral.tty,
            termination_message_path: ephemeral.termination_message_path.clone(),
            termination_message_policy: ephemeral.termination_message_policy.clone(),
            ..Container::default()
        })
        .collect()
}

/// A container of any role, by name.
pub(crate) fn container(pod: &Pod, name: &str) -> Option<(Role, Container)> {
    let find = |list: &[Container]| list.iter().find(|container| container.name == name).cloned();
    find(&spec(pod).containers)
        .map(|container| (Role::Regular, container))
        .or_else(|| find(init_containers(pod)).map(|container| (Role::Init, container)))
        .or_else(|| find(&ephemeral_containers(pod)).map(|container| (Role::Ephemeral, container)))
}

/// Whether this is an init container that keeps running alongside the regular containers.
pub(crate) fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

/// The phase as stored in the API.
pub(crate) fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// Succeeded or Failed.
pub(crate) fn is_terminal_phase(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

/// The grace period in seconds: how long the Pod's containers may take to stop.
pub(crate) fn grace_seconds(pod: &Pod) -> i64 {
    pod.metadata
        .deletion_grace_period_seconds
        .or(spec(pod).termination_grace_period_seconds)
        .unwrap_or(crate::model::MINIMUM_GRACE_SECONDS)
}
