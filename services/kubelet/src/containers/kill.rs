//! Stopping containers, each with its grace period and its preStop hook.

use super::hooks;
use crate::cri::state::{ContainerState, PodState};
use crate::error::Result;
use crate::host::Host;
use crate::model::MINIMUM_GRACE_SECONDS;
use crate::model::view;
use crate::pod::plan::KillReason;
use crate::sockets::Tables;
use crate::waits::{self, Reason};
use futures::FutureExt as _;
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Container, Lifecycle, Pod, Probe};
use std::time::{Duration, Instant};

const MAX_REPORTED_LISTENERS: usize = 20;

#[derive(Clone, Copy)]
struct GracePeriod {
    started: Instant,
    seconds: i64,
}

/// Stops one container.
pub(crate) async fn container(
    host: &Host,
    pod: &Pod,
    run: &ContainerState,
    ip: &str,
    message: Option<String>,
    reason: KillReason,
    grace_override: Option<i64>,
) -> Result<()> {
    let grace = pre_stop(host, pod, run, ip, message, reason, grace_override).await;
    terminate(host, run, grace).await
}

/// Begins a container's grace period and runs its preStop hook.
async fn pre_stop(
    host: &Host,
    pod: &Pod,
    run: &ContainerState,
    ip: &str,
    message: Option<String>,
    reason: KillReason,
    grace_override: Option<i64>,
) -> GracePeriod {
    let spec = container_spec(pod, run);
    let started = Instant::now();
    let grace = grace_override.unwrap_or_else(|| grace_seconds(pod, &spec, run, reason));
    let message = message.unwrap_or_else(|| format!("Stopping container {}", run.name));
    host.api.events.pod(pod, Some(&run.name), false, "Killing", message);
    report_listeners(host, pod, run, failed_probe(&spec, reason)).await;
    let pre_stop = spec.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref());
    if let Some(handler) = pre_stop.filter(|_| grace > 0) {
        let hook = hooks::run(&host.cri, &spec, &run.id, ip, handler);
        match tokio::time::timeout(Duration::from_secs(grace.unsigned_abs()), hook).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::info!(container = run.name, error, "preStop hook failed");
                host.api.events.pod(pod, Some(&run.name), true, "FailedPreStopHook", "PreStopHook failed".into());
            }
            Err(_) => tracing::info!(container = run.name, "preStop hook did not finish within the grace period"),
        }
        let seconds = started.elapsed().as_secs_f32();
        waits::explain(Reason::Termination, &format!("the preStop hook of {} took {seconds:.1} s", run.name));
    }
    GracePeriod { started, seconds: grace }
}

/// Records the sockets of a Pod whose probe could not connect. They are gone by the time that a user looks.
async fn report_listeners(host: &Host, pod: &Pod, run: &ContainerState, probe: Option<&Probe>) {
    let uses_host_network = pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true));
    if uses_host_network || probe.is_none_or(|probe| probe.exec.is_some()) {
        return;
    }
    let tables = Tables::read(&host.cri, host.cgroups.reader(), view::uid(pod).to_owned(), vec![run.id.clone()]).await;
    let Some(tables) = tables else { return };
    let listeners = Vec::from_iter(tables.listeners().iter().take(MAX_REPORTED_LISTENERS).map(ToString::to_string));
    let listeners = if listeners.is_empty() { "no port".to_owned() } else { listeners.join(", ") };
    let message = format!("When the probe failed, the Pod listened on {listeners}");
    host.api.events.pod(pod, Some(&run.name), false, "Listening", message);
}

fn failed_probe(spec: &Container, reason: KillReason) -> Option<&Probe> {
    match reason {
        KillReason::StartupProbe => spec.startup_probe.as_ref(),
        KillReason::LivenessProbe => spec.liveness_probe.as_ref(),
        KillReason::Other => None,
    }
}

/// Sends the stop signal, and SIGKILL at the end of the grace period.
async fn terminate(host: &Host, run: &ContainerState, grace: GracePeriod) -> Result<()> {
    let elapsed = i64::try_from(grace.started.elapsed().as_secs()).unwrap_or(i64::MAX);
    let timeout = grace.seconds.saturating_sub(elapsed).max(MINIMUM_GRACE_SECONDS);
    let signalled = Instant::now();
    let stopped = host.cri.stop_container(&run.id, timeout).await;
    if stopped.is_ok() && signalled.elapsed().as_secs() >= timeout.unsigned_abs() {
        waits::explain(
            Reason::Termination,
            &format!("{} did not exit within {timeout} s of its stop signal", run.name),
        );
    }
    match stopped {
        Err(error) if error.is_not_found() => Ok(()),
        other => other,
    }
}

/// The container's spec, or the part that its annotations preserve if the Pod is no longer known.
fn container_spec(pod: &Pod, run: &ContainerState) -> Container {
    view::container(pod, &run.name).map_or_else(
        || Container {
            name: run.name.clone(),
            ports: Some(run.annotated.ports.clone()),
            lifecycle: run
                .annotated
                .pre_stop
                .clone()
                .map(|handler| Lifecycle { pre_stop: Some(handler), ..Lifecycle::default() }),
            ..Container::default()
        },
        |(_, container)| container,
    )
}

fn grace_seconds(pod: &Pod, spec: &Container, run: &ContainerState, reason: KillReason) -> i64 {
    if let Some(seconds) = pod.metadata.deletion_grace_period_seconds {
        return seconds;
    }
    failed_probe(spec, reason)
        .and_then(|probe| probe.termination_grace_period_seconds)
        .or(view::spec(pod).termination_grace_period_seconds)
        .or(run.annotated.deletion_grace_seconds)
        .or(run.annotated.termination_grace_seconds)
        .unwrap_or(MINIMUM_GRACE_SECONDS)
}

/// Stops everything in a Pod: containers, then sidecars from the last to the first, then the sandboxes.
/// All preStop hooks start at once, so that a sidecar can begin to drain; only its stop signal waits for its turn.
pub(crate) async fn pod(host: &Host, pod: &Pod, state: &PodState, grace_override: Option<i64>) -> Result<()> {
    let ip = state.ips().first().cloned().unwrap_or_default();
    let sidecar_names: Vec<&str> = view::init_containers(pod)
        .iter()
        .filter(|container| view::is_sidecar(container))
        .map(|container| container.name.as_str())
        .collect();
    let (sidecars, others): (Vec<_>, Vec<_>) =
        state.alive().partition(|run| sidecar_names.contains(&run.name.as_str()));
    let stop_others =
        join_all(others.iter().map(|run| container(host, pod, run, &ip, None, KillReason::Other, grace_override)));
    let mut previous_stops = stop_others.map(|stopped| stopped.into_iter().find_map(Result::err)).boxed();
    for name in sidecar_names.iter().rev() {
        for run in sidecars.iter().filter(|run| run.name == *name) {
            let hook = pre_stop(host, pod, run, &ip, None, KillReason::Other, grace_override);
            let stop = async move {
                let (first_error, grace) = tokio::join!(previous_stops, hook);
                first_error.or(terminate(host, run, grace).await.err())
            };
            previous_stops = stop.boxed();
        }
    }
    let first_error = previous_stops.await;
    if let Some(error) = first_error {
        host.api.events.pod(pod, None, true, "FailedKillPod", format!("error killing pod: {error}"));
        return Err(error);
    }
    for sandbox in &state.sandboxes {
        match host.cri.stop_pod_sandbox(&sandbox.id).await {
            Err(error) if !error.is_not_found() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
