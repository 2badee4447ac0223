//! The label and the annotation that control simulated nodes.

use std::collections::BTreeMap;

/// The label of the Nodes that the simulated kubelet runs. Its value is `true`.
pub const NODE_LABEL: &str = "trireme.dev/simulated";
/// The annotation that chooses the behavior of a simulated Node or of one of its Pods.
pub const ANNOTATION: &str = "trireme.dev/simulate";
/// The annotation's value for a Node that sends no heartbeats, and whose Pods stay as they are.
pub const SILENT: &str = "silent";
/// The annotation of a Pod, or of its Namespace, with the results of the commands that are run in it.
pub const EXEC_ANNOTATION: &str = "trireme.dev/simulate-exec";
/// The annotation of a Pod, or of its Namespace, with its log.
pub const LOGS_ANNOTATION: &str = "trireme.dev/simulate-logs";

/// Whether a Node with these labels is simulated.
#[must_use]
pub fn is_simulated(labels: Option<&BTreeMap<String, String>>) -> bool {
    labels.and_then(|labels| labels.get(NODE_LABEL)).is_some_and(|value| value == "true")
}

/// The behavior that an object's annotations choose.
#[must_use]
pub fn behavior(annotations: Option<&BTreeMap<String, String>>) -> Option<&str> {
    annotations?.get(ANNOTATION).map(String::as_str)
}
