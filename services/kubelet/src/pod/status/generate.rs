//! Computes the status of a Pod from its state in the runtime, field by field as upstream's kubelet does.

use super::conditions;
use crate::cri::state::{ContainerState as Observed, PodState, Stage};
use crate::model::downward;
use crate::model::failure::StartFailure;
use crate::model::resources;
use crate::model::view::{self, Role, spec};
use crate::pod::plan::{resize, restart};
use crate::probe::Results;
use k8s_openapi::api::core::v1::{
    Container, ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
    HostIP, Pod, PodIP, PodStatus, ResourceRequirements, VolumeMount, VolumeMountStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use std::collections::{BTreeMap, HashMap};

/// The reason of a container that was removed for `RestartAllContainers`.
const RESTARTING_ALL: &str = "RestartingAllContainers";

/// The inputs of a status.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Inputs<'a> {
    /// The Pod, with the status that is stored in the API.
    pub(crate) pod: &'a Pod,
    /// Its state in the runtime.
    pub(crate) state: &'a PodState,
    /// The status reported last.
    pub(crate) previous: &'a PodStatus,
    /// Containers that could not be started, by name.
    pub(crate) failures: &'a HashMap<String, StartFailure>,
    /// The latest probe results.
    pub(crate) probes: &'a Results,
    /// The Pod will not run again, regardless of its restart policy.
    pub(crate) terminal: bool,
    /// Addresses of the node.
    pub(crate) node_ips: &'a [String],
    /// Scheme of container ids.
    pub(crate) runtime_name: &'a str,
    /// The time of conditions that change now.
    pub(crate) now: Timestamp,
}

/// Truncates a time to seconds, the precision of the API.
pub(crate) fn truncate_to_seconds(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

fn time_from_nanos(at: i64) -> Option<Time> {
    (at > 0).then(|| Timestamp::from_nanosecond(i128::from(at)).ok()).flatten().map(truncate_to_seconds)
}

/// Computes the status.
pub(crate) fn generate(inputs: &Inputs<'_>) -> PodStatus {
    let Inputs { pod, previous, .. } = *inputs;
    let mut status = PodStatus {
        qos_class: previous.qos_class.clone().or_else(|| Some(crate::model::qos::class(pod).to_string())),
        start_time: previous.start_time.clone().or_else(|| Some(truncate_to_seconds(inputs.now))),
        observed_generation: pod.metadata.generation,
        ..PodStatus::default()
    };
    let inits = view::init_containers(pod);
    let ephemeral = view::ephemeral_containers(pod);
    if !was_rejected(inputs) {
        let totals = resources::pod_totals(pod);
        status.allocated_resources.clone_from(&totals.requests);
        status.resources = Some(totals);
        status.container_statuses = non_empty(container_statuses(
            inputs,
            Role::Regular,
            &spec(pod).containers,
            previous.container_statuses.as_deref(),
        ));
        status.init_container_statuses =
            non_empty(container_statuses(inputs, Role::Init, inits, previous.init_container_statuses.as_deref()));
        status.ephemeral_container_statuses = non_empty(container_statuses(
            inputs,
            Role::Ephemeral,
            &ephemeral,
            previous.ephemeral_container_statuses.as_deref(),
        ));
    }

    let phase = keep_terminal_phase(inputs, phase(inputs, &status));
    set_addresses(inputs, &phase, &mut status);
    if Some(phase.as_str()) == previous.phase.as_deref() {
        let stored = pod.status.as_ref();
        status.reason = previous.reason.clone().or_else(|| stored.and_then(|stored| stored.reason.clone()));
        status.message = previous.message.clone().or_else(|| stored.and_then(|stored| stored.message.clone()));
    }
    status.phase = Some(phase);
    mark_ready(inputs, &mut status);
    status.conditions = Some(conditions::generate(inputs, &status));
    status
}

/// A Pod that failed admission has no container statuses. Adding some would hide its reason in `kubectl get`.
fn was_rejected(inputs: &Inputs<'_>) -> bool {
    let reported = inputs.pod.status.as_ref().and_then(|status| status.container_statuses.as_ref());
    view::phase(inputs.pod) == "Failed" && reported.is_none_or(Vec::is_empty) && inputs.state.containers.is_empty()
}

fn non_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

/// A finished Pod stays finished.
fn keep_terminal_phase(inputs: &Inputs<'_>, phase: String) -> String {
    let stored = view::phase(inputs.pod);
    if view::is_terminal_phase(stored) {
        return stored.to_owned();
    }
    match inputs.previous.phase.as_deref() {
        Some(previous) if view::is_terminal_phase(previous) => previous.to_owned(),
        _ => phase,
    }
}

fn set_addresses(inputs: &Inputs<'_>, phase: &str, status: &mut PodStatus) {
    let Inputs { pod, state, previous, node_ips, .. } = *inputs;
    status.host_ip = node_ips.first().cloned();
    status.host_ips = non_empty(node_ips.iter().map(|ip| HostIP { ip: ip.clone() }).collect());
    let ips = downward::primary_first(if view::host_network(pod) { node_ips } else { state.ips() }, node_ips);
    // Only a Pod that will not run again keeps its last address. Another Pod may have it by now, and network policies
    // would confuse the two.
    if ips.is_empty()
        && (inputs.terminal || view::is_terminal_phase(phase) || pod.metadata.deletion_timestamp.is_some())
    {
        status.pod_ip = previous.pod_ip.clone();
        status.pod_ips = previous.pod_ips.clone();
    } else {
        status.pod_ip = ips.first().cloned();
        status.pod_ips = non_empty(ips.iter().map(|ip| PodIP { ip: ip.clone() }).collect());
    }
}

fn container_statuses(
    inputs: &Inputs<'_>,
    role: Role,
    specs: &[Container],
    previous: Option<&[ContainerStatus]>,
) -> Vec<ContainerStatus> {
    let previous: BTreeMap<&str, &ContainerStatus> =
        previous.unwrap_or_default().iter().map(|status| (status.name.as_str(), status)).collect();
    let statuses = specs
        .iter()
        .map(|container| container_status(inputs, role, container, previous.get(container.name.as_str()).copied()));
    let mut statuses: Vec<ContainerStatus> = statuses.collect();
    if role != Role::Init {
        statuses.sort_by(|a, b| a.name.cmp(&b.name));
    }
    statuses
}

fn container_status(
    inputs: &Inputs<'_>,
    role: Role,
    container: &Container,
    old: Option<&ContainerStatus>,
) -> ContainerStatus {
    let state = inputs.state;
    let mut runs = state.containers.iter().filter(|run| run.name == container.name);
    let mut status = match runs.next() {
        Some(latest) => {
            let mut status = status_from_run(inputs, container, latest, old);
            if let Some(previous_run) = runs.next() {
                status.last_state = Some(container_state(inputs, previous_run));
            } else if let Some(old) = old {
                status.last_state = old.last_state.clone();
            }
            status
        }
        None => status_without_run(inputs, container, old),
    };
    status.volume_mounts = non_empty(mounts(container, state.latest(&container.name)));
    if role == Role::Init && settle_init_container(inputs, container, &mut status) {
        return status;
    }
    if role != Role::Ephemeral || state.latest(&container.name).is_none() {
        apply_start_failure(inputs, container, &mut status);
    }
    status
}

/// Reports a container that could not be started as waiting, with the reason.
fn apply_start_failure(inputs: &Inputs<'_>, container: &Container, status: &mut ContainerStatus) {
    let Some(failure) = inputs.failures.get(&container.name) else { return };
    if !restart::should_start(inputs.pod, container, inputs.state) {
        return;
    }
    if status.state.as_ref().is_some_and(|state| state.terminated.is_some()) {
        status.last_state = status.state.take();
    }
    let message = Some(failure.message.clone()).filter(|message| !message.is_empty());
    let waiting = ContainerStateWaiting { reason: Some(failure.reason.clone()), message };
    status.state = Some(ContainerState { waiting: Some(waiting), ..ContainerState::default() });
}

/// Returns whether an init container has completed. If the runtime has removed it but a regular container exists, it
/// must have completed, and `status` is updated accordingly.
fn settle_init_container(inputs: &Inputs<'_>, container: &Container, status: &mut ContainerStatus) -> bool {
    match inputs.state.latest(&container.name) {
        Some(latest) => latest.stage == Stage::Exited && latest.exit_code == 0,
        None => {
            let is_waiting = status.state.as_ref().is_some_and(|state| state.waiting.is_some());
            if !is_waiting || view::is_sidecar(container) || !restart::has_regular_container(inputs.pod, inputs.state) {
                return false;
            }
            let terminated = ContainerStateTerminated {
                reason: Some("Completed".into()),
                message: Some(
                    "Unable to get init container status from container runtime and pod has been initialized, \
                     treat it as exited normally"
                        .into(),
                ),
                ..ContainerStateTerminated::default()
            };
            status.state = Some(ContainerState { terminated: Some(terminated), ..ContainerState::default() });
            true
        }
    }
}

fn mounts(container: &Container, run: Option<&Observed>) -> Vec<VolumeMountStatus> {
    let recursive_read_only = |mount: &VolumeMount| {
        let mut recursive = run.into_iter().flat_map(|run| &run.recursive_read_only_mounts);
        let is_enabled = mount.recursive_read_only.as_deref() == Some("Enabled")
            || recursive.any(|path| path.trim_start_matches('/') == mount.mount_path.trim_start_matches('/'));
        if is_enabled { "Enabled" } else { "Disabled" }.to_owned()
    };
    let mounts = container.volume_mounts.as_deref().unwrap_or_default();
    mounts
        .iter()
        .map(|mount| VolumeMountStatus {
            name: mount.name.clone(),
            mount_path: mount.mount_path.clone(),
            read_only: mount.read_only.filter(|read_only| *read_only),
            recursive_read_only: mount.read_only.filter(|read_only| *read_only).map(|_| recursive_read_only(mount)),
            ..VolumeMountStatus::default()
        })
        .collect()
}

fn default_waiting(inputs: &Inputs<'_>) -> ContainerState {
    let reason = if view::init_containers(inputs.pod).is_empty() { "ContainerCreating" } else { "PodInitializing" };
    let waiting = ContainerStateWaiting { reason: Some(reason.into()), message: None };
    ContainerState { waiting: Some(waiting), ..ContainerState::default() }
}

/// The status when the runtime has no container of that name (yet, or any more).
fn status_without_run(inputs: &Inputs<'_>, container: &Container, old: Option<&ContainerStatus>) -> ContainerStatus {
    let initial = ContainerStatus {
        name: container.name.clone(),
        image: container.image.clone().unwrap_or_default(),
        state: Some(default_waiting(inputs)),
        ..ContainerStatus::default()
    };
    let Some(old) = old else { return initial };
    let old_state = old.state.clone().unwrap_or_default();
    if conditions::were_all_restarting(inputs) && old.container_id.is_some() {
        return removed_for_restart(initial, old);
    }
    if old_state.terminated.is_some() {
        return old.clone();
    }
    let mut status =
        ContainerStatus { restart_count: old.restart_count, last_state: old.last_state.clone(), ..initial };
    let has_last_termination = status.last_state.as_ref().is_some_and(|last| last.terminated.is_some());
    if old_state.running.is_some() && !has_last_termination {
        // The container was running and has disappeared, so its exit code is unknown.
        let terminated = ContainerStateTerminated {
            reason: Some("ContainerStatusUnknown".into()),
            message: Some(
                "The container could not be located when the pod was deleted.  The container used to be Running".into(),
            ),
            exit_code: 137,
            ..ContainerStateTerminated::default()
        };
        status.last_state = Some(ContainerState { terminated: Some(terminated), ..ContainerState::default() });
        if inputs.pod.metadata.deletion_timestamp.is_none() {
            status.restart_count += 1;
        }
    }
    status
}

fn removed_for_restart(initial: ContainerStatus, old: &ContainerStatus) -> ContainerStatus {
    let reason = Some(RESTARTING_ALL.to_owned());
    let message = Some("The container is removed because RestartAllContainers in place".to_owned());
    let waiting = ContainerStateWaiting { reason: reason.clone(), message: message.clone() };
    let terminated = ContainerStateTerminated { reason, message, exit_code: 137, ..Default::default() };
    ContainerStatus {
        state: Some(ContainerState { waiting: Some(waiting), ..ContainerState::default() }),
        last_state: Some(ContainerState { terminated: Some(terminated), ..ContainerState::default() }),
        restart_count: old.restart_count + 1,
        ..initial
    }
}

fn container_id(inputs: &Inputs<'_>, run: &Observed) -> String {
    format!("{}://{}", inputs.runtime_name, run.id)
}

fn status_from_run(
    inputs: &Inputs<'_>,
    container: &Container,
    run: &Observed,
    old: Option<&ContainerStatus>,
) -> ContainerStatus {
    let mut status = ContainerStatus {
        name: run.name.clone(),
        image: run.image.clone(),
        image_id: run.image_ref.clone(),
        container_id: Some(container_id(inputs, run)),
        restart_count: i32::try_from(run.annotated.restart_count).unwrap_or(i32::MAX),
        state: Some(container_state(inputs, run)),
        resources: actual_resources(inputs, container, run, old),
        user: run.user.clone(),
        allocated_resources: container.resources.as_ref().and_then(|resources| resources.requests.clone()),
        ..ContainerStatus::default()
    };
    if run.stage == Stage::Unknown
        && let Some(old) = old
        && old.state.as_ref().is_some_and(|state| state.running.is_some())
    {
        let terminated = ContainerStateTerminated {
            reason: Some("ContainerStatusUnknown".into()),
            message: Some("The container could not be located when the pod was terminated".into()),
            exit_code: 137,
            ..ContainerStateTerminated::default()
        };
        status.state = Some(ContainerState { terminated: Some(terminated), ..ContainerState::default() });
        status.restart_count = old.restart_count + 1;
    }
    status
}

/// The allocated resources, unless the container still runs with those reported before.
///
/// If the runtime does not report a running container's resources, there are none: the API server then rejects resizes.
fn actual_resources(
    inputs: &Inputs<'_>,
    container: &Container,
    run: &Observed,
    old: Option<&ContainerStatus>,
) -> Option<ResourceRequirements> {
    if run.stage == Stage::Running && run.resources.is_none() {
        return None;
    }
    let is_ephemeral = || spec(inputs.pod).ephemeral_containers.iter().flatten().any(|c| c.name == container.name);
    if resize::outdated_resources(inputs.pod, container, run).is_empty() || is_ephemeral() {
        return container.resources.clone();
    }
    old.and_then(|old| old.resources.clone())
}

fn container_state(inputs: &Inputs<'_>, run: &Observed) -> ContainerState {
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    match run.stage {
        Stage::Running => ContainerState {
            running: Some(ContainerStateRunning { started_at: time_from_nanos(run.started_at) }),
            ..ContainerState::default()
        },
        Stage::Exited => ContainerState {
            terminated: Some(ContainerStateTerminated {
                container_id: Some(container_id(inputs, run)),
                exit_code: run.exit_code,
                reason: text(&run.reason),
                message: text(&run.message),
                started_at: time_from_nanos(run.started_at),
                finished_at: time_from_nanos(run.finished_at),
                ..ContainerStateTerminated::default()
            }),
            ..ContainerState::default()
        },
        Stage::Created | Stage::Unknown => {
            ContainerState { waiting: Some(ContainerStateWaiting::default()), ..ContainerState::default() }
        }
    }
}

/// Fills `started` and `ready` from the probes.
fn mark_ready(inputs: &Inputs<'_>, status: &mut PodStatus) {
    let previous = inputs.previous;
    let sections = [
        (Role::Regular, status.container_statuses.as_mut(), previous.container_statuses.as_deref()),
        (Role::Init, status.init_container_statuses.as_mut(), previous.init_container_statuses.as_deref()),
    ];
    for (role, section, old) in sections {
        for container_status in section.into_iter().flatten() {
            let Some((_, container)) = view::container(inputs.pod, &container_status.name) else { continue };
            let old = old.and_then(|statuses| statuses.iter().find(|old| old.name == container_status.name));
            mark_container_ready(inputs, role, &container, container_status, old);
        }
    }
    for container_status in status.ephemeral_container_statuses.iter_mut().flatten() {
        container_status.ready = false;
    }
}

fn mark_container_ready(
    inputs: &Inputs<'_>,
    role: Role,
    container: &Container,
    status: &mut ContainerStatus,
    old: Option<&ContainerStatus>,
) {
    let state = status.state.clone().unwrap_or_default();
    if role == Role::Init && !view::is_sidecar(container) {
        let done = state.terminated.as_ref().is_some_and(|terminated| terminated.exit_code == 0);
        status.ready = done;
        status.started = Some(state.running.is_some());
        return;
    }
    let run = inputs.state.latest(&container.name).filter(|run| run.stage == Stage::Running);
    let (Some(run), true) = (run, state.running.is_some()) else {
        status.ready = false;
        status.started = Some(false);
        return;
    };
    // After a kubelet restart, the previous values apply until a probe has a result.
    let old = old.filter(|old| old.container_id == status.container_id);
    let started = match inputs.probes.startup(&run.id) {
        Some(result) => result,
        None => container.startup_probe.is_none() || old.is_some_and(|old| old.started == Some(true)),
    };
    status.started = Some(started);
    status.ready = started
        && match inputs.probes.readiness(&run.id) {
            Some(result) => result,
            None => container.readiness_probe.is_none() || old.is_some_and(|old| old.ready),
        };
}

/// Counts of the containers that the phase depends on.
#[derive(Default)]
struct PhaseCounts {
    waiting: usize,
    running: usize,
    stopped: usize,
    stopped_permanently: usize,
    succeeded: usize,
    unknown: usize,
}

fn phase(inputs: &Inputs<'_>, status: &PodStatus) -> String {
    let pod = inputs.pod;
    let statuses: HashMap<&str, &ContainerStatus> = status
        .container_statuses
        .iter()
        .chain(status.init_container_statuses.iter())
        .flatten()
        .map(|status| (status.name.as_str(), status))
        .collect();
    let mut counts = PhaseCounts::default();
    let mut pending_init = false;
    let mut pending_sidecar = false;

    for container in view::init_containers(pod) {
        let state = statuses.get(container.name.as_str()).and_then(|status| status.state.clone()).unwrap_or_default();
        let last =
            statuses.get(container.name.as_str()).and_then(|status| status.last_state.clone()).unwrap_or_default();
        if view::is_sidecar(container) {
            if state.running.is_some() {
                counts.running += 1;
                let run = inputs.state.latest(&container.name);
                let started = container.startup_probe.is_none()
                    || run.is_some_and(|run| inputs.probes.startup(&run.id) == Some(true));
                pending_sidecar |= !started;
            } else if state.waiting.is_some() && last.terminated.is_none() {
                pending_sidecar = true;
                counts.waiting += 1;
            }
            continue;
        }
        let termination =
            state.terminated.as_ref().or(if state.waiting.is_some() { last.terminated.as_ref() } else { None });
        match termination {
            Some(terminated) if terminated.exit_code == 0 => {}
            Some(terminated) if !will_restart(inputs, container, terminated) => return "Failed".into(),
            Some(_) => {}
            None => pending_init = true,
        }
    }
    for container in &spec(pod).containers {
        count_container(inputs, container, statuses.get(container.name.as_str()).copied(), &mut counts);
    }
    let initialized = restart::is_initialized(pod, inputs.state);
    if pending_init || (pending_sidecar && !initialized) || counts.waiting > 0 {
        return "Pending".into();
    }
    if counts.unknown > 0 {
        return "Pending".into();
    }
    if counts.running > 0 {
        return "Running".into();
    }
    if counts.stopped == 0 {
        return "Pending".into();
    }
    let terminal_phase = if counts.stopped == counts.succeeded { "Succeeded" } else { "Failed" };
    let is_final = counts.stopped == counts.stopped_permanently || (inputs.terminal && !view::is_static(pod));
    if is_final { terminal_phase.into() } else { "Running".into() }
}

fn will_restart(inputs: &Inputs<'_>, container: &Container, terminated: &ContainerStateTerminated) -> bool {
    let restarts_all = terminated.reason.as_deref() == Some(RESTARTING_ALL)
        || restart::restart_all_trigger(inputs.pod, inputs.state).is_some();
    (restarts_all && !inputs.terminal) || restart::restarts_after(container, spec(inputs.pod), terminated.exit_code)
}

fn count_container(
    inputs: &Inputs<'_>,
    container: &Container,
    status: Option<&ContainerStatus>,
    counts: &mut PhaseCounts,
) {
    let state = status.and_then(|status| status.state.clone()).unwrap_or_default();
    let last = status.and_then(|status| status.last_state.clone()).unwrap_or_default();
    if state.running.is_some() {
        counts.running += 1;
        return;
    }
    let termination = match (state.terminated.as_ref(), state.waiting.is_some()) {
        (Some(terminated), _) => Some(terminated),
        (None, true) => last.terminated.as_ref(),
        (None, false) => {
            counts.unknown += 1;
            return;
        }
    };
    let Some(terminated) = termination else {
        counts.waiting += 1;
        return;
    };
    counts.stopped += 1;
    if !will_restart(inputs, container, terminated) {
        counts.stopped_permanently += 1;
    }
    if terminated.exit_code == 0 && state.terminated.is_some() {
        counts.succeeded += 1;
    }
}

#[cfg(test)]
#[path = "generate_tests.rs"]
mod tests;
