//! Labels and annotations by which sandboxes and containers are recognised. The keys are upstream's, so that
//! crictl shows Pod names. The container hash is not, so a container that upstream's kubelet started is recreated.

use k8s_openapi::api::core::v1::{Container, ContainerPort, LifecycleHandler, Pod};
use std::collections::HashMap;
use trireme_machinery::infallible;

/// Label: the Pod's name.
pub(crate) const POD_NAME: &str = "io.kubernetes.pod.name";
/// Label: the Pod's namespace.
pub(crate) const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
/// Label: the Pod's uid.
pub(crate) const POD_UID: &str = "io.kubernetes.pod.uid";
/// Label: the container's name within the Pod.
pub(crate) const CONTAINER_NAME: &str = "io.kubernetes.container.name";

/// The image as the Pod names it, for `trireme image`. containerd 1.6 does not report that.
const IMAGE: &str = "trireme.dev/image";
const HASH: &str = "io.kubernetes.container.hash";
const RESTART_COUNT: &str = "io.kubernetes.container.restartCount";
const TERMINATION_PATH: &str = "io.kubernetes.container.terminationMessagePath";
const TERMINATION_POLICY: &str = "io.kubernetes.container.terminationMessagePolicy";
const PRE_STOP: &str = "io.kubernetes.container.preStopHandler";
const PORTS: &str = "io.kubernetes.container.ports";
const DELETION_GRACE: &str = "io.kubernetes.pod.deletionGracePeriod";
const TERMINATION_GRACE: &str = "io.kubernetes.pod.terminationGracePeriod";

/// The label selector for a Pod's sandboxes and containers.
pub(crate) fn pod_selector(uid: &str) -> HashMap<String, String> {
    HashMap::from([(POD_UID.to_owned(), uid.to_owned())])
}

fn identity_labels(pod: &Pod) -> [(String, String); 3] {
    let meta = &pod.metadata;
    [
        (POD_NAME.to_owned(), meta.name.clone().unwrap_or_default()),
        (POD_NAMESPACE.to_owned(), meta.namespace.clone().unwrap_or_default()),
        (POD_UID.to_owned(), meta.uid.clone().unwrap_or_default()),
    ]
}

/// Labels of a sandbox: the Pod's own and its identity.
pub(crate) fn sandbox_labels(pod: &Pod) -> HashMap<String, String> {
    let mut labels: HashMap<String, String> = pod.metadata.labels.clone().unwrap_or_default().into_iter().collect();
    labels.extend(identity_labels(pod));
    labels
}

/// Annotations of a sandbox: the Pod's own.
pub(crate) fn sandbox_annotations(pod: &Pod) -> HashMap<String, String> {
    pod.metadata.annotations.clone().unwrap_or_default().into_iter().collect()
}

/// Labels of a container.
pub(crate) fn container_labels(pod: &Pod, container: &Container) -> HashMap<String, String> {
    let mut labels = HashMap::from(identity_labels(pod));
    labels.insert(CONTAINER_NAME.to_owned(), container.name.clone());
    labels
}

/// Annotations of a container, which suffice to stop it when its Pod is no longer known.
pub(crate) fn container_annotations(pod: &Pod, container: &Container, restart_count: u32) -> HashMap<String, String> {
    let mut annotations = HashMap::from([
        (HASH.to_owned(), format!("{:x}", container_hash(container))),
        (IMAGE.to_owned(), container.image.clone().unwrap_or_default()),
        (RESTART_COUNT.to_owned(), restart_count.to_string()),
        (TERMINATION_PATH.to_owned(), container.termination_message_path.clone().unwrap_or_default()),
        (TERMINATION_POLICY.to_owned(), container.termination_message_policy.clone().unwrap_or_default()),
    ]);
    if let Some(seconds) = pod.metadata.deletion_grace_period_seconds {
        annotations.insert(DELETION_GRACE.to_owned(), seconds.to_string());
    }
    if let Some(seconds) = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds) {
        annotations.insert(TERMINATION_GRACE.to_owned(), seconds.to_string());
    }
    if let Some(handler) = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref()) {
        annotations.insert(PRE_STOP.to_owned(), infallible::to_string(handler));
    }
    if let Some(ports) = container.ports.as_ref().filter(|ports| !ports.is_empty()) {
        annotations.insert(PORTS.to_owned(), infallible::to_string(ports));
    }
    annotations
}

/// The values that are read back from a container's annotations.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ContainerAnnotations {
    /// The hash of the spec that the container was created from.
    pub(crate) hash: Option<u64>,
    /// The restart count of this run.
    pub(crate) restart_count: u32,
    /// The path of the termination message in the container.
    pub(crate) termination_message_path: String,
    /// `File` or `FallbackToLogsOnError`.
    pub(crate) termination_message_policy: String,
    /// The Pod's grace period.
    pub(crate) termination_grace_seconds: Option<i64>,
    /// The grace period requested when the Pod was deleted.
    pub(crate) deletion_grace_seconds: Option<i64>,
    /// The preStop hook.
    pub(crate) pre_stop: Option<LifecycleHandler>,
    /// The container's ports, to resolve a named port in the hook.
    pub(crate) ports: Vec<ContainerPort>,
}

impl ContainerAnnotations {
    /// Parses the output of [`container_annotations`]. Missing or invalid values get their defaults.
    pub(crate) fn parsed(annotations: &HashMap<String, String>) -> Self {
        let get = |key: &str| annotations.get(key).map(String::as_str);
        Self {
            hash: get(HASH).and_then(|hex| u64::from_str_radix(hex, 16).ok()),
            restart_count: get(RESTART_COUNT).and_then(|n| n.parse().ok()).unwrap_or_default(),
            termination_message_path: get(TERMINATION_PATH).unwrap_or_default().to_owned(),
            termination_message_policy: get(TERMINATION_POLICY).unwrap_or_default().to_owned(),
            termination_grace_seconds: get(TERMINATION_GRACE).and_then(|n| n.parse().ok()),
            deletion_grace_seconds: get(DELETION_GRACE).and_then(|n| n.parse().ok()),
            pre_stop: get(PRE_STOP).and_then(|json| serde_json::from_str(json).ok()),
            ports: get(PORTS).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default(),
        }
    }
}

/// A container is recreated when this hash changes. Only its image can change in a running Pod.
pub(crate) fn container_hash(container: &Container) -> u64 {
    let mut hash = 0x811c_9dc5_u32;
    for byte in container.name.bytes().chain([0]).chain(container.image.as_deref().unwrap_or_default().bytes()) {
        hash = (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    }
    u64::from(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_round_trip() {
        let pod: Pod = serde_json::from_value(serde_json::json!({
            "metadata": {"name": "a", "namespace": "b", "uid": "c"},
            "spec": {"terminationGracePeriodSeconds": 7, "containers": [{"name": "x", "image": "i",
                "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File",
                "lifecycle": {"preStop": {"exec": {"command": ["true"]}}}}]},
        }))
        .unwrap();
        let container = &pod.spec.as_ref().unwrap().containers[0];
        let parsed = ContainerAnnotations::parsed(&container_annotations(&pod, container, 3));
        assert_eq!(parsed.hash, Some(container_hash(container)));
        assert_eq!((parsed.restart_count, parsed.termination_grace_seconds), (3, Some(7)));
        assert!(parsed.pre_stop.unwrap().exec.is_some());
    }
}
