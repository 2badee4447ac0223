//! Admission: whether a new Pod may run on this node.
//!
//! The scheduler does not see static Pods or Pods with a `nodeName`, and its view may be outdated. A Pod is also
//! rejected if the node cannot confine it as its spec requires.

pub(crate) mod apparmor;
mod host_ports;
pub(crate) mod node;
pub(crate) mod preemption;
pub(crate) mod resize;
pub(crate) mod sysctls;

use crate::capacity::Allocatable;
use crate::model::rejection::{Reason, Rejection};
use crate::model::resources::pod_request;
use crate::model::view;
use k8s_openapi::api::core::v1::Pod;
use std::sync::Arc;

const OS: &str = "linux";

/// The capacity and capabilities of this node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeCapabilities<'a> {
    /// The resources available to Pods.
    pub(crate) allocatable: &'a Allocatable,
    /// The sysctls that Pods may set.
    pub(crate) sysctls: &'a sysctls::Allowlist,
    /// AppArmor is enabled in the kernel.
    pub(crate) apparmor: bool,
    /// The runtime supports `supplementalGroupsPolicy`.
    pub(crate) groups_policy: bool,
}

/// Checks whether the Pod can run alongside `others`. Covers the checks that do not need the Node object.
pub(crate) fn check_pod(pod: &Pod, others: &[Arc<Pod>], node: NodeCapabilities<'_>) -> Option<Rejection> {
    if is_terminal_or_deleting(pod) {
        return None;
    }
    let rejection = check_confinement(pod, node);
    if rejection.is_some() || !needs_admission(pod) {
        return rejection;
    }
    check_os(pod).or_else(|| check_fit(pod, others, node.allocatable))
}

/// Whether the Pod has yet to be admitted. One with a start time was admitted before the kubelet restarted.
pub(crate) fn needs_admission(pod: &Pod) -> bool {
    !is_terminal_or_deleting(pod) && pod.status.as_ref().is_none_or(|status| status.start_time.is_none())
}

fn is_terminal_or_deleting(pod: &Pod) -> bool {
    view::is_terminal_phase(view::phase(pod)) || pod.metadata.deletion_timestamp.is_some()
}

fn check_confinement(pod: &Pod, node: NodeCapabilities<'_>) -> Option<Rejection> {
    if let Some(message) = node.sysctls.rejection_message(pod) {
        return Some(Rejection::new(Reason::Sysctl, message));
    }
    if let Some(message) = apparmor::rejection_message(pod, node.apparmor) {
        return Some(Rejection::new(Reason::AppArmor, message));
    }
    let groups_policy =
        view::spec(pod).security_context.as_ref().and_then(|it| it.supplemental_groups_policy.as_deref());
    if groups_policy == Some("Strict") && !node.groups_policy {
        let message = "SupplementalGroupsPolicy=Strict is not supported in this node";
        return Some(Rejection::new(Reason::GroupsPolicy, message));
    }
    None
}

fn check_os(pod: &Pod) -> Option<Rejection> {
    let label = pod.metadata.labels.as_ref().and_then(|labels| labels.get("kubernetes.io/os"));
    if label.is_some_and(|os| os != OS) {
        let message = "Failed to admit pod as the `kubernetes.io/os` label doesn't match node label";
        return Some(Rejection::new(Reason::OsLabel, message));
    }
    if view::spec(pod).os.as_ref().is_some_and(|os| os.name != OS) {
        return Some(Rejection::new(Reason::OsField, "Failed to admit pod as the OS field doesn't match node OS"));
    }
    None
}

fn check_fit(pod: &Pod, others: &[Arc<Pod>], allocatable: &Allocatable) -> Option<Rejection> {
    if view::is_static(pod) {
        return None;
    }
    let active: Vec<&Arc<Pod>> = others.iter().filter(|other| !view::is_terminal_phase(view::phase(other))).collect();
    let used = |cpu| active.iter().map(|other| pod_request(other, cpu)).sum::<i64>();
    let ports_in_use = || {
        let conflicts = active.iter().any(|other| host_ports::has_conflict(pod, other));
        conflicts
            .then(|| predicate_failed(Reason::NodePorts, "node(s) didn't have free ports for the requested pod ports"))
    };
    insufficient_resource("pods", 1, i64::try_from(active.len()).unwrap_or(i64::MAX), allocatable.pods)
        .or_else(|| insufficient_resource("cpu", pod_request(pod, true), used(true), allocatable.milli_cpu))
        .or_else(|| insufficient_resource("memory", pod_request(pod, false), used(false), allocatable.memory))
        .or_else(ports_in_use)
}

fn insufficient_resource(resource: &str, requested: i64, used: i64, capacity: i64) -> Option<Rejection> {
    (requested > 0 && requested.saturating_add(used) > capacity).then(|| {
        let amounts = format!("requested: {requested}, used: {used}, capacity: {capacity}");
        let message = format!("Node didn't have enough resource: {resource}, {amounts}");
        Rejection::new(Reason::OutOf(resource.to_owned()), message)
    })
}

fn predicate_failed(predicate: Reason, detail: &str) -> Rejection {
    let message = format!("Predicate {predicate} failed: {detail}");
    Rejection::new(predicate, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(cpu: &str) -> Arc<Pod> {
        let value = serde_json::json!({"metadata": {"name": "p"}, "spec": {"containers": [
            {"name": "c", "resources": {"requests": {"cpu": cpu}}}]}});
        Arc::new(serde_json::from_value(value).unwrap())
    }

    #[test]
    fn a_pod_that_does_not_fit_is_rejected() {
        let allocatable = Allocatable { milli_cpu: 2000, memory: 1 << 30, storage: 0, pods: 2 };
        let sysctls = sysctls::Allowlist::default();
        let node =
            NodeCapabilities { allocatable: &allocatable, sysctls: &sysctls, apparmor: false, groups_policy: false };
        assert_eq!(check_pod(&pod("1"), &[pod("1")], node), None);
        let Rejection { reason, message } = check_pod(&pod("1500m"), &[pod("1")], node).unwrap();
        assert_eq!(reason.to_string(), "OutOfcpu");
        assert_eq!(message, "Node didn't have enough resource: cpu, requested: 1500, used: 1000, capacity: 2000");
        assert_eq!(check_pod(&pod("0"), &[pod("0"), pod("0")], node).unwrap().reason.to_string(), "OutOfpods");
    }

    #[test]
    fn a_pod_for_another_os_is_rejected() {
        let reason =
            |pod| check_os(&serde_json::from_value(pod).unwrap()).map(|rejection| rejection.reason.to_string());
        assert_eq!(reason(serde_json::json!({"spec": {"os": {"name": "linux"}}})), None);
        assert_eq!(reason(serde_json::json!({"spec": {"os": {"name": "windows"}}})).unwrap(), "PodOSNotSupported");
        let labelled = serde_json::json!({"metadata": {"labels": {"kubernetes.io/os": "windows"}}});
        assert_eq!(reason(labelled).unwrap(), "PodOSSelectorNodeLabelDoesNotMatch");
    }

    #[test]
    fn a_host_port_is_free_again_when_its_pod_has_finished() {
        let allocatable = Allocatable { milli_cpu: 2000, memory: 1 << 30, storage: 0, pods: 2 };
        let sysctls = sysctls::Allowlist::default();
        let node =
            NodeCapabilities { allocatable: &allocatable, sysctls: &sysctls, apparmor: false, groups_policy: false };
        let in_phase = |phase: &str| -> Arc<Pod> {
            let spec =
                serde_json::json!({"containers": [{"name": "c", "ports": [{"containerPort": 1, "hostPort": 80}]}]});
            let pod = serde_json::json!({"metadata": {}, "spec": spec, "status": {"phase": phase}});
            Arc::new(serde_json::from_value(pod).unwrap())
        };
        assert_eq!(
            check_pod(&in_phase("Pending"), &[in_phase("Running")], node).unwrap().reason.to_string(),
            "NodePorts"
        );
        assert_eq!(check_pod(&in_phase("Pending"), &[in_phase("Failed")], node), None);
    }

    #[test]
    fn a_pod_that_cannot_be_confined_is_rejected() {
        let allocatable = Allocatable { milli_cpu: 2000, memory: 1 << 30, storage: 0, pods: 2 };
        let sysctls = sysctls::Allowlist::new("6.1.0", &[]).unwrap();
        let node =
            NodeCapabilities { allocatable: &allocatable, sysctls: &sysctls, apparmor: false, groups_policy: false };
        let capable = NodeCapabilities { apparmor: true, groups_policy: true, ..node };
        for (context, rejection) in [
            (
                serde_json::json!({"sysctls": [{"name": "kernel.msgmax", "value": "1"}]}),
                ("SysctlForbidden", "forbidden sysctl: \"kernel.msgmax\" not allowlisted"),
            ),
            (
                serde_json::json!({"appArmorProfile": {"type": "Localhost", "localhostProfile": "x"}}),
                ("AppArmor", "Cannot enforce AppArmor: AppArmor is not enabled on the host"),
            ),
            (
                serde_json::json!({"supplementalGroupsPolicy": "Strict"}),
                (
                    "SupplementalGroupsPolicyNotSupported",
                    "SupplementalGroupsPolicy=Strict is not supported in this node",
                ),
            ),
        ] {
            for source in ["api", "file"] {
                let mut pod = (*pod("1")).clone();
                pod.metadata.annotations = Some([(view::CONFIG_SOURCE.to_owned(), source.to_owned())].into());
                pod.spec.as_mut().unwrap().security_context = Some(serde_json::from_value(context.clone()).unwrap());
                let Rejection { reason, message } = check_pod(&pod, &[], node).unwrap();
                assert_eq!((reason.to_string().as_str(), message.as_str()), rejection);
                assert_eq!(check_pod(&pod, &[], capable).is_none(), rejection.0 != "SysctlForbidden");
            }
        }
    }
}
