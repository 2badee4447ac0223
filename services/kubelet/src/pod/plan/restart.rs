//! Restart policies and restart rules.

use crate::cri::state::{ContainerState, PodState, Stage};
use crate::model::view::{self, spec};
use k8s_openapi::api::core::v1::{Container, ContainerRestartRule, Pod, PodSpec};

const RESTART_ALL: &str = "RestartAllContainers";

/// Whether this exit code leads to a restart: by the container's rules, then its policy, then the Pod's policy.
pub(crate) fn restarts_after(container: &Container, spec: &PodSpec, exit_code: i32) -> bool {
    let by_policy = |policy: &str| match policy {
        "Never" => false,
        "OnFailure" => exit_code != 0,
        _ => true,
    };
    let Some(policy) = container.restart_policy.as_deref() else {
        return by_policy(spec.restart_policy.as_deref().unwrap_or("Always"));
    };
    matching_rule(container, exit_code).is_some() || by_policy(policy)
}

/// The first rule for this exit code. Both actions restart the container.
fn matching_rule(container: &Container, exit_code: i32) -> Option<&ContainerRestartRule> {
    container.restart_policy_rules.iter().flatten().find(|rule| {
        rule.exit_codes.as_ref().is_some_and(|codes| {
            let is_listed = codes.values.as_deref().unwrap_or_default().contains(&exit_code);
            match codes.operator.as_str() {
                "In" => is_listed,
                "NotIn" => !is_listed,
                _ => false,
            }
        })
    })
}

fn init_and_regular(pod: &Pod) -> impl Iterator<Item = &Container> {
    view::init_containers(pod).iter().chain(&spec(pod).containers)
}

/// Whether any container has a `RestartAllContainers` rule.
pub(crate) fn can_restart_all(pod: &Pod) -> bool {
    let mut rules = init_and_regular(pod).flat_map(|container| container.restart_policy_rules.iter().flatten());
    rules.any(|rule| rule.action == RESTART_ALL)
}

/// A container whose exit matches a `RestartAllContainers` rule.
pub(crate) fn restart_all_trigger<'a>(pod: &Pod, state: &'a PodState) -> Option<&'a ContainerState> {
    init_and_regular(pod).find_map(|container| {
        let exited = state.latest(&container.name).filter(|run| run.stage == Stage::Exited)?;
        (matching_rule(container, exited.exit_code)?.action == RESTART_ALL).then_some(exited)
    })
}

/// The IDs of the containers to remove for `RestartAllContainers`, oldest first.
///
/// The trigger is last, so a reset that is interrupted is planned again.
pub(super) fn containers_to_remove(pod: &Pod, state: &PodState) -> Vec<String> {
    let Some(trigger) = restart_all_trigger(pod, state) else { return Vec::new() };
    let is_restartable = |run: &&ContainerState| init_and_regular(pod).any(|container| container.name == run.name);
    let others = state.containers.iter().rev().filter(is_restartable).filter(|run| run.id != trigger.id);
    others.chain([trigger]).map(|run| run.id.clone()).collect()
}

/// Whether the Pod's restart policy restarts failed containers: `Always` or `OnFailure`.
pub(crate) fn restarts_on_failure(pod: &Pod) -> bool {
    spec(pod).restart_policy.as_deref() != Some("Never")
}

/// Whether the container should be started now.
pub(crate) fn should_start(pod: &Pod, container: &Container, state: &PodState) -> bool {
    if pod.metadata.deletion_timestamp.is_some() {
        return false;
    }
    match state.latest(&container.name) {
        None => true,
        Some(latest) => match latest.stage {
            Stage::Running => false,
            Stage::Unknown | Stage::Created => true,
            Stage::Exited => restarts_after(container, spec(pod), latest.exit_code),
        },
    }
}

/// Whether the newest sandbox has a regular container, which implies that all init containers have completed.
pub(crate) fn is_initialized(pod: &Pod, state: &PodState) -> bool {
    spec(pod).containers.iter().any(|container| state.active(&container.name).is_some())
}

/// Whether any sandbox has a regular container.
pub(crate) fn has_regular_container(pod: &Pod, state: &PodState) -> bool {
    spec(pod).containers.iter().any(|container| state.latest(&container.name).is_some())
}

/// Whether the container exited with code 0.
pub(crate) fn has_succeeded(container: &Container, state: &PodState) -> bool {
    state.latest(&container.name).is_some_and(|latest| latest.stage == Stage::Exited && latest.exit_code == 0)
}

/// Whether an init container in this state has failed.
pub(crate) fn init_has_failed(stage: Stage, exit_code: i32) -> bool {
    match stage {
        Stage::Exited => exit_code != 0,
        Stage::Unknown => true,
        Stage::Created | Stage::Running => false,
    }
}
