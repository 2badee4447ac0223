//! Plans an in-place resize by comparing the resources allocated to a Pod with those that the runtime enforces.

use crate::cri::state::{CgroupResources, ContainerState, PodState, Stage};
use crate::model::resources;
use crate::model::view::{self, spec};
use k8s_openapi::api::core::v1::{Container, Pod};

/// The condition of a resize that the node has not granted.
pub(crate) const PENDING: &str = "PodResizePending";
/// The condition of a resize that is granted but not yet applied.
pub(crate) const IN_PROGRESS: &str = "PodResizeInProgress";

/// What the runtime should enforce for a container.
pub(crate) fn desired_resources(pod: &Pod, container: &Container) -> CgroupResources {
    // The node's memory affects only the OOM score, which a resize leaves alone.
    CgroupResources::from(&resources::container_limits(pod, container, 0))
}

/// The resources, by name, in which a running container differs from its spec.
pub(crate) fn outdated_resources(pod: &Pod, container: &Container, run: &ContainerState) -> Vec<&'static str> {
    let Some(actual) = run.resources.filter(|_| run.stage == Stage::Running) else { return Vec::new() };
    let desired = desired_resources(pod, container);
    let cpu = (actual.cpu_shares, actual.cpu_quota) != (desired.cpu_shares, desired.cpu_quota);
    let memory = actual.memory_limit != desired.memory_limit;
    [("cpu", cpu), ("memory", memory)].into_iter().filter_map(|(name, differs)| differs.then_some(name)).collect()
}

/// Whether the container's `resizePolicy` demands a restart for what has changed.
pub(crate) fn needs_restart(pod: &Pod, container: &Container, run: &ContainerState) -> bool {
    let mut restarting =
        container.resize_policy.iter().flatten().filter(|policy| policy.restart_policy == "RestartContainer");
    restarting.any(|policy| outdated_resources(pod, container, run).contains(&policy.resource_name.as_str()))
}

/// The running containers that differ from their spec.
pub(crate) fn outdated_containers<'a>(pod: &'a Pod, state: &'a PodState) -> Vec<(&'a Container, &'a ContainerState)> {
    let containers = spec(pod).containers.iter().chain(view::init_containers(pod));
    let runs = containers.filter_map(|container| Some((container, state.latest(&container.name)?)));
    runs.filter(|(container, run)| !outdated_resources(pod, container, run).is_empty()).collect()
}
