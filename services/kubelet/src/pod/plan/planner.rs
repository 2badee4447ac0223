//! Compares a Pod's spec with its state in the runtime, and decides on the next actions.
//!
//! [`plan`] has no side effects. The worker executes the actions, observes the runtime and plans again
//! (level-triggered).

use super::{resize, restart};
use crate::cri::names::container_hash;
use crate::cri::state::{ContainerState, PodState, Stage};
use crate::model::view::{self, spec};
use crate::probe::Results;
use k8s_openapi::api::core::v1::{Container, Pod};

/// Why a container is stopped; the grace period depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KillReason {
    /// Its startup probe failed.
    StartupProbe,
    /// Its liveness probe failed.
    LivenessProbe,
    /// Its spec changed, its state is unknown, or the Pod is terminating.
    Other,
}

/// A container to be stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Kill {
    /// The container's ID in the runtime.
    pub(crate) id: String,
    /// Name within the Pod.
    pub(crate) name: String,
    /// The message of the `Killing` event.
    pub(crate) message: String,
    /// See [`KillReason`].
    pub(crate) reason: KillReason,
}

/// The actions of one sync, in this order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// IDs of containers to kill and remove for `RestartAllContainers`. A plan that has any has no other action.
    pub(crate) remove: Vec<String>,
    /// Stop everything in the Pod first.
    pub(crate) kill_pod: bool,
    /// Create a sandbox with this attempt number.
    pub(crate) create_sandbox: Option<u32>,
    /// The current sandbox, which may be about to be replaced.
    pub(crate) sandbox_id: Option<String>,
    /// Containers to stop.
    pub(crate) kill: Vec<Kill>,
    /// Indexes of ephemeral containers to start.
    pub(crate) start_ephemeral: Vec<usize>,
    /// Indexes of init containers to start.
    pub(crate) start_init: Vec<usize>,
    /// Indexes of containers to start.
    pub(crate) start: Vec<usize>,
}

/// Whether the newest sandbox is usable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SandboxVerdict {
    /// A new sandbox is needed.
    pub(crate) changed: bool,
    /// The attempt number of the new sandbox, or else of the current one.
    pub(crate) attempt: u32,
    /// The newest sandbox.
    pub(crate) id: Option<String>,
    /// Message of the condition PodReadyToStartContainers.
    pub(crate) message: &'static str,
}

/// Checks the sandboxes of a Pod.
pub(crate) fn check_sandbox(pod: &Pod, state: &PodState) -> SandboxVerdict {
    let Some(newest) = state.sandboxes.first() else {
        return SandboxVerdict { changed: true, attempt: 0, id: None, message: "no pod sandbox exists" };
    };
    let replace =
        |message| SandboxVerdict { changed: true, attempt: newest.attempt + 1, id: Some(newest.id.clone()), message };
    if state.sandboxes.iter().filter(|sandbox| sandbox.ready).count() > 1 {
        return replace("multiple pod sandboxes are ready and need to be reconciled");
    }
    if !newest.ready {
        return replace("pod sandbox is not ready");
    }
    if newest.host_network != view::host_network(pod) {
        return replace("network namespace mode changed and sandbox needs to be recreated");
    }
    if !view::host_network(pod) && newest.ips.is_empty() {
        return replace("pod sandbox has no IP address");
    }
    SandboxVerdict { changed: false, attempt: newest.attempt, id: Some(newest.id.clone()), message: "" }
}

/// Plans the next actions for a Pod that should be running.
pub(crate) fn plan(pod: &Pod, state: &PodState, probes: &Results) -> Plan {
    let verdict = check_sandbox(pod, state);
    let mut plan =
        Plan { sandbox_id: verdict.id.clone(), remove: restart::containers_to_remove(pod, state), ..Plan::default() };
    if !plan.remove.is_empty() {
        return plan;
    }
    if verdict.changed {
        plan.kill_pod = true;
        plan_new_sandbox(pod, state, verdict.attempt, &mut plan);
        return plan;
    }

    for (index, container) in view::ephemeral_containers(pod).iter().enumerate() {
        if state.latest(&container.name).is_none() {
            plan.start_ephemeral.push(index);
        }
    }
    plan_sidecar_resizes(pod, state, &mut plan);
    if !plan_init(pod, state, probes, &mut plan) || plan.kill_pod {
        return plan;
    }
    let mut running_count = 0;
    for (index, container) in spec(pod).containers.iter().enumerate() {
        match state.latest(&container.name) {
            Some(latest) if latest.stage == Stage::Running => {
                let Some(decision) = check_running(pod, container, latest, probes) else {
                    running_count += 1;
                    continue;
                };
                if decision.restart {
                    plan.start.push(index);
                }
                plan.kill.push(decision.kill);
            }
            latest => {
                if !restart::should_start(pod, container, state) {
                    continue;
                }
                plan.start.push(index);
                if let Some(unknown) = latest.filter(|latest| latest.stage == Stage::Unknown) {
                    plan.kill.push(kill_unknown(unknown, "Container"));
                }
            }
        }
    }
    if running_count == 0 && plan.start.is_empty() {
        plan.kill_pod = true;
        plan.start_init.clear();
    }
    plan
}

/// Plans a new sandbox, unless no container is left to run.
fn plan_new_sandbox(pod: &Pod, state: &PodState, attempt: u32, plan: &mut Plan) {
    if !restart::restarts_on_failure(pod) && attempt != 0 && !state.containers.is_empty() {
        return;
    }
    let to_start: Vec<usize> = spec(pod)
        .containers
        .iter()
        .enumerate()
        .filter(|(_, container)| {
            let policy = container.restart_policy.as_deref().or(spec(pod).restart_policy.as_deref());
            !(policy == Some("OnFailure") && restart::has_succeeded(container, state))
        })
        .map(|(index, _)| index)
        .collect();
    if to_start.is_empty() && restart::has_regular_container(pod, state) {
        return;
    }
    plan.create_sandbox = Some(attempt);
    if view::init_containers(pod).is_empty() {
        plan.start = to_start;
    } else {
        plan.start_init = vec![0];
    }
}

struct KillDecision {
    kill: Kill,
    restart: bool,
}

/// A running container is stopped when its spec has changed or a probe has failed.
fn check_running(pod: &Pod, container: &Container, latest: &ContainerState, probes: &Results) -> Option<KillDecision> {
    let name = &container.name;
    let policy_restarts = match container.restart_policy.as_deref() {
        Some(policy) => policy != "Never",
        None => restart::restarts_on_failure(pod),
    };
    let (message, reason, restart) = if has_changed(container, latest) {
        (format!("Container {name} definition changed"), KillReason::Other, true)
    } else if resize::needs_restart(pod, container, latest) {
        (format!("Container {name} resize requires restart"), KillReason::Other, true)
    } else if probes.liveness(&latest.id) == Some(false) {
        (format!("Container {name} failed liveness probe"), KillReason::LivenessProbe, policy_restarts)
    } else if probes.startup(&latest.id) == Some(false) {
        (format!("Container {name} failed startup probe"), KillReason::StartupProbe, policy_restarts)
    } else {
        return None;
    };
    let message = if restart { format!("{message}, will be restarted") } else { message };
    Some(KillDecision { kill: Kill { id: latest.id.clone(), name: name.clone(), message, reason }, restart })
}

fn plan_sidecar_resizes(pod: &Pod, state: &PodState, plan: &mut Plan) {
    for (index, container) in view::init_containers(pod).iter().enumerate() {
        if let Some(run) = state.active(&container.name).filter(|run| resize::needs_restart(pod, container, run)) {
            let (id, name) = (run.id.clone(), container.name.clone());
            let message = format!("Container {name} resize requires restart");
            plan.kill.push(Kill { id, name, message, reason: KillReason::Other });
            plan.start_init.push(index);
        }
    }
}

fn has_changed(container: &Container, latest: &ContainerState) -> bool {
    latest.annotated.hash.is_some_and(|hash| hash != container_hash(container))
}

fn kill_unknown(container: &ContainerState, subject: &str) -> Kill {
    Kill {
        id: container.id.clone(),
        name: container.name.clone(),
        message: format!("{subject} is in \"unknown\" state, try killing it before restart"),
        reason: KillReason::Other,
    }
}

/// Plans the init containers, and returns whether all have completed (for sidecars: started).
///
/// They are checked from the last to the first, because early ones may have been garbage collected. The existence of
/// one proves that those before it succeeded.
fn plan_init(pod: &Pod, state: &PodState, probes: &Results, plan: &mut Plan) -> bool {
    let containers = view::init_containers(pod);
    if containers.is_empty() {
        return true;
    }
    let mut initialized = restart::is_initialized(pod, state);
    let mut later_started = initialized;
    let last = containers.len() - 1;
    for (index, container) in containers.iter().enumerate().rev() {
        let sidecar = view::is_sidecar(container);
        let Some(current) = state.active(&container.name) else {
            if later_started && sidecar {
                plan.start_init.push(index);
            }
            continue;
        };
        if later_started && !sidecar {
            continue;
        }
        match current.stage {
            Stage::Created => plan.start_init.push(index),
            Stage::Running if !sidecar => {}
            Stage::Running => {
                plan_sidecar(index, last, container, current, probes, later_started, &mut initialized, plan)
            }
            Stage::Exited if sidecar => plan.start_init.push(index),
            Stage::Exited | Stage::Unknown => {
                if restart::init_has_failed(current.stage, current.exit_code) {
                    if !should_restart_init(pod, container, current, state) {
                        plan.kill_pod = true;
                        plan.start_init.clear();
                        return false;
                    }
                    if current.stage == Stage::Unknown {
                        plan.kill.push(kill_unknown(current, "Init container"));
                    }
                    plan.start_init.push(index);
                } else if index == last {
                    initialized = true;
                } else {
                    plan.start_init.push(index + 1);
                }
            }
        }
        later_started = true;
    }
    if !later_started {
        plan.start_init.push(0);
    }
    plan.start_init.sort_unstable();
    plan.start_init.dedup();
    initialized
}

fn should_restart_init(pod: &Pod, container: &Container, current: &ContainerState, state: &PodState) -> bool {
    if current.stage == Stage::Unknown {
        return match container.restart_policy.as_deref() {
            Some(policy) => policy != "Never",
            None => view::is_sidecar(container) || restart::restarts_on_failure(pod),
        };
    }
    restart::should_start(pod, container, state)
}

#[allow(clippy::too_many_arguments, reason = "an extracted loop body that shares the loop's state")]
fn plan_sidecar(
    index: usize,
    last: usize,
    container: &Container,
    current: &ContainerState,
    probes: &Results,
    later_started: bool,
    initialized: &mut bool,
    plan: &mut Plan,
) {
    let mut kill = |message: String, reason| {
        plan.kill.push(Kill { id: current.id.clone(), name: container.name.clone(), message, reason });
        plan.start_init.push(index);
    };
    let name = &container.name;
    if container.startup_probe.is_some() {
        match probes.startup(&current.id) {
            Some(true) => {}
            Some(false) => {
                kill(format!("Init container {name} failed startup probe"), KillReason::StartupProbe);
                return;
            }
            None => return,
        }
    }
    if has_changed(container, current) {
        kill(format!("Init container {name} definition changed"), KillReason::Other);
    } else if container.liveness_probe.is_some() && probes.liveness(&current.id) == Some(false) {
        kill(format!("Init container {name} failed liveness probe"), KillReason::LivenessProbe);
    }
    if index == last {
        *initialized = true;
    } else if !later_started {
        plan.start_init.push(index + 1);
    }
}

#[cfg(test)]
#[path = "planner_tests.rs"]
mod tests;
