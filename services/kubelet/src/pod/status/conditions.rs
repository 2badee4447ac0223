//! The conditions of a Pod that its kubelet owns.

use super::generate::{Inputs, truncate_to_seconds};
use crate::admission::resize::PendingResize;
use crate::model::view::{self, spec};
use crate::pod::plan::{check_sandbox, resize, restart};
use k8s_openapi::api::core::v1::{ContainerStatus, PodCondition, PodStatus};

/// Condition types that only the kubelet writes.
pub(crate) const OWNED: [&str; 5] =
    ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"];

/// Types that only the kubelet writes, and removes once a resize is done.
pub(super) const RESIZE_TYPES: [&str; 2] = [resize::PENDING, resize::IN_PROGRESS];

/// Only Pods with a `RestartAllContainers` rule have this condition.
const ALL_RESTARTING: &str = "AllContainersRestarting";

/// The reason of a `DisruptionTarget` condition that the kubelet set. Other components write that type too.
const TERMINATION_BY_KUBELET: &str = "TerminationByKubelet";

struct ConditionState {
    type_: &'static str,
    status: bool,
    reason: &'static str,
    message: String,
}

impl ConditionState {
    fn met(type_: &'static str) -> Self {
        Self { type_, status: true, reason: "", message: String::new() }
    }

    fn unmet(type_: &'static str, reason: &'static str, message: String) -> Self {
        Self { type_, status: false, reason, message }
    }
}

/// The conditions of a status whose containers and phase are filled in. Conditions of other components are preserved.
pub(crate) fn generate(inputs: &Inputs<'_>, status: &PodStatus) -> Vec<PodCondition> {
    let stored = inputs.pod.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let mut conditions: Vec<PodCondition> =
        stored.into_iter().filter(|condition| !is_kubelet_owned(condition)).collect();
    // Set by this kubelet once, when it evicts.
    let previous = inputs.previous.conditions.as_deref().unwrap_or_default();
    if let Some(disruption) = previous.iter().find(|condition| condition.type_ == "DisruptionTarget")
        && !conditions.iter().any(|condition| condition.type_ == "DisruptionTarget")
    {
        conditions.push(disruption.clone());
    }
    let containers = containers_ready(inputs, status);
    let ready = ready(inputs, &conditions, &containers);
    for state in
        [ready_to_start(inputs), initialized(inputs, status), ready, containers, ConditionState::met("PodScheduled")]
    {
        conditions.push(condition(inputs, state));
    }
    if restart::can_restart_all(inputs.pod) {
        conditions.push(condition(inputs, all_restarting(inputs, status)));
    }
    conditions
}

/// Whether the previous status reported that all containers are being removed for a restart.
pub(super) fn were_all_restarting(inputs: &Inputs<'_>) -> bool {
    was_true(inputs, ALL_RESTARTING)
}

fn was_true(inputs: &Inputs<'_>, type_: &str) -> bool {
    inputs.previous.conditions.iter().flatten().any(|old| old.type_ == type_ && old.status == "True")
}

fn all_restarting(inputs: &Inputs<'_>, status: &PodStatus) -> ConditionState {
    let reason = match status.phase.as_deref() {
        Some("Succeeded") => "PodCompleted",
        Some("Failed") => "PodFailed",
        _ if restart::restart_all_trigger(inputs.pod, inputs.state).is_some() => {
            let message = "container exited with restart policy rule".to_owned();
            return ConditionState {
                type_: ALL_RESTARTING,
                status: true,
                reason: "RestartAllContainersStarted",
                message,
            };
        }
        _ => "",
    };
    ConditionState::unmet(ALL_RESTARTING, reason, String::new())
}

/// Sets `DisruptionTarget` on a Pod that was evicted for node pressure. A Job's failure policy can match it.
pub(crate) fn mark_disrupted(inputs: &Inputs<'_>, status: &mut PodStatus, message: &str) {
    const TYPE: &str = "DisruptionTarget";
    let state =
        ConditionState { type_: TYPE, status: true, reason: TERMINATION_BY_KUBELET, message: message.to_owned() };
    let conditions = status.conditions.get_or_insert_default();
    conditions.retain(|condition| condition.type_ != TYPE);
    conditions.insert(0, condition(inputs, state));
}

pub(super) fn is_kubelet_disruption(condition: &PodCondition) -> bool {
    condition.reason.as_deref() == Some(TERMINATION_BY_KUBELET)
}

/// Whether the kubelet writes conditions of this type.
pub(super) fn is_kubelet_owned(condition: &PodCondition) -> bool {
    OWNED.iter().chain(&RESIZE_TYPES).chain(&[ALL_RESTARTING]).any(|type_| condition.type_ == *type_)
}

/// The conditions of a resize that is not finished. `error` is why the last attempt to apply it failed.
pub(crate) fn resize_conditions(
    inputs: &Inputs<'_>,
    pending: Option<&PendingResize>,
    error: Option<&str>,
) -> Vec<PodCondition> {
    let active =
        |type_, reason, message: &str| ConditionState { type_, status: true, reason, message: message.to_owned() };
    let pending = pending.map(|pending| active(resize::PENDING, pending.reason, &pending.message));
    let in_progress = match error {
        Some(error) => Some(active(resize::IN_PROGRESS, "Error", error)),
        None if resize::outdated_containers(inputs.pod, inputs.state).is_empty() => None,
        None => Some(active(resize::IN_PROGRESS, "", "")),
    };
    pending.into_iter().chain(in_progress).map(|state| condition(inputs, state)).collect()
}

/// A condition's time is that of its last change of status.
fn condition(inputs: &Inputs<'_>, state: ConditionState) -> PodCondition {
    let status = if state.status { "True" } else { "False" };
    let stored = inputs.pod.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let previous = inputs.previous.conditions.as_deref().unwrap_or_default();
    let unchanged = previous.iter().chain(stored).find(|old| old.type_ == state.type_ && old.status == status);
    PodCondition {
        type_: state.type_.into(),
        status: status.into(),
        reason: (!state.reason.is_empty()).then(|| state.reason.into()),
        message: (!state.message.is_empty()).then_some(state.message),
        last_transition_time: unchanged
            .and_then(|old| old.last_transition_time.clone())
            .or_else(|| Some(truncate_to_seconds(inputs.now))),
        last_probe_time: None,
        observed_generation: inputs.pod.metadata.generation,
    }
}

fn ready_to_start(inputs: &Inputs<'_>) -> ConditionState {
    let verdict = check_sandbox(inputs.pod, inputs.state);
    if verdict.changed {
        ConditionState::unmet("PodReadyToStartContainers", "PodSandboxNotReady", verdict.message.into())
    } else {
        ConditionState::met("PodReadyToStartContainers")
    }
}

fn format_list(names: &[&str]) -> String {
    format!("[{}]", names.join(" "))
}

fn not_ready_message(unknown: &[&str], failing: &[&str], state: &str) -> String {
    let mut parts = Vec::new();
    if !unknown.is_empty() {
        parts.push(format!("containers with unknown status: {}", format_list(unknown)));
    }
    if !failing.is_empty() {
        parts.push(format!("containers with {state} status: {}", format_list(failing)));
    }
    parts.join(", ")
}

fn find_container<'a>(status: &'a PodStatus, name: &str) -> Option<&'a ContainerStatus> {
    let lists = [status.container_statuses.as_deref(), status.init_container_statuses.as_deref()];
    lists.into_iter().flatten().flatten().find(|container| container.name == name)
}

fn containers_ready(inputs: &Inputs<'_>, status: &PodStatus) -> ConditionState {
    const TYPE: &str = "ContainersReady";
    let (mut unknown, mut unready) = (Vec::new(), Vec::new());
    let sidecars = view::init_containers(inputs.pod).iter().filter(|container| view::is_sidecar(container));
    for container in sidecars.chain(&spec(inputs.pod).containers) {
        match find_container(status, &container.name) {
            None => unknown.push(container.name.as_str()),
            Some(container_status) if !container_status.ready => unready.push(container.name.as_str()),
            Some(_) => {}
        }
    }
    match status.phase.as_deref() {
        Some("Succeeded") if unknown.is_empty() => return ConditionState::unmet(TYPE, "PodCompleted", String::new()),
        Some("Failed") => return ConditionState::unmet(TYPE, "PodFailed", String::new()),
        _ => {}
    }
    let message = not_ready_message(&unknown, &unready, "unready");
    if message.is_empty() {
        ConditionState::met(TYPE)
    } else {
        ConditionState::unmet(TYPE, "ContainersNotReady", message)
    }
}

fn ready(inputs: &Inputs<'_>, others: &[PodCondition], containers: &ConditionState) -> ConditionState {
    const TYPE: &str = "Ready";
    if !containers.status {
        return ConditionState::unmet(TYPE, containers.reason, containers.message.clone());
    }
    let gates = spec(inputs.pod).readiness_gates.as_deref().unwrap_or_default();
    let mut problems = Vec::new();
    for gate in gates {
        let type_ = &gate.condition_type;
        match others.iter().find(|condition| &condition.type_ == type_) {
            None => problems.push(format!("corresponding condition of pod readiness gate \"{type_}\" does not exist.")),
            Some(condition) if condition.status != "True" => problems.push(format!(
                "the status of pod readiness gate \"{type_}\" is not \"True\", but {}",
                condition.status
            )),
            Some(_) => {}
        }
    }
    if problems.is_empty() {
        ConditionState::met(TYPE)
    } else {
        ConditionState::unmet(TYPE, "ReadinessGatesNotReady", problems.join(", "))
    }
}

fn initialized(inputs: &Inputs<'_>, status: &PodStatus) -> ConditionState {
    const TYPE: &str = "Initialized";
    let (mut unknown, mut incomplete) = (Vec::new(), Vec::new());
    for container in view::init_containers(inputs.pod) {
        let Some(container_status) = find_container(status, &container.name) else {
            unknown.push(container.name.as_str());
            continue;
        };
        let done =
            if view::is_sidecar(container) { container_status.started == Some(true) } else { container_status.ready };
        if !done {
            incomplete.push(container.name.as_str());
        }
    }
    if status.phase.as_deref() == Some("Succeeded") && unknown.is_empty() {
        return ConditionState { type_: TYPE, status: true, reason: "PodCompleted", message: String::new() };
    }
    let started = status.container_statuses.iter().flatten().any(|container_status| {
        container_status.state.as_ref().is_some_and(|state| state.running.is_some() || state.terminated.is_some())
    });
    let message = not_ready_message(&unknown, &incomplete, "incomplete");
    let is_restart = restart::can_restart_all(inputs.pod) && was_true(inputs, TYPE);
    if started || is_restart || message.is_empty() {
        ConditionState::met(TYPE)
    } else {
        ConditionState::unmet(TYPE, "ContainersNotInitialized", message)
    }
}
