//! Terminates a Pod and removes it from the node.

use super::sync::{Next, PodSyncer, WorkerState};
use super::tracker::{SyncContext, read_pod_state};
use crate::blocking;
use crate::containers::{gc, kill};
use crate::cri::state::PodState;
use crate::desired::Desired;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::model::view;
use crate::probe::{self, Watchers};
use crate::waits::{self, Blocker, Reason};
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;
use tracing::Instrument as _;

impl PodSyncer {
    /// Syncs a Pod that was deleted or has finished: stops it, and removes it from the node as far as it may be.
    pub(super) async fn stop(&mut self, desired: &Desired, on_probe: &probe::OutcomeCallback) -> Result<Next> {
        let pod = &desired.pod;

        // If a step fails, the next sync repeats both. A finished Pod is synced until its deletion, and skips them then.
        if self.state != WorkerState::Stopped {
            self.state = WorkerState::Stopping;
            let state = self.stop_containers(desired, on_probe).await?;
            self.release_resources(desired, &state, on_probe).await?;
            self.state = WorkerState::Stopped;
        }

        // A finished Pod keeps its containers and logs until it is deleted, unless it was evicted to free the node's
        // resources.
        let is_deleted = desired.must_stop();
        if is_deleted || desired.evicted.is_some() {
            gc::remove_pod(&self.host, pod, &read_pod_state(&self.host, pod).await?).await?;
        }
        if !is_deleted {
            return Ok(Next::default());
        }

        // After a graceful deletion the API object remains until the kubelet confirms that nothing is left of the Pod.
        if !desired.gone {
            self.tracker.report_and_delete(desired);
        }
        Ok(Next { after: None, finished: true })
    }

    /// Stops the Pod's containers and its sandbox, within its grace period. Returns their final state.
    async fn stop_containers(&mut self, desired: &Desired, on_probe: &probe::OutcomeCallback) -> Result<PodState> {
        let pod = &desired.pod;
        let ctx = SyncContext { desired, failures: &self.executor.failures, stopping: true, on_probe };

        let state = read_pod_state(&self.host, pod).await?;
        if state.alive().next().is_some() || state.sandboxes.iter().any(|sandbox| sandbox.ready) {
            let span = self.tracker.trace.span(pod);
            self.tracker.update(ctx, &state);

            // The grace period may be long, so the trace shows it as a wait, and each exit is reported as it happens.
            let host = self.host.clone();
            let kill = kill_all(&host, self.desired.clone(), desired.clone(), &state).instrument(span);
            let message = format!("its containers have up to {} s to exit", desired.grace_seconds());
            let kill = waits::during(Blocker::of_pod(Reason::Termination, message), kill);
            let killed = self.tracker.report_during(ctx, &state, kill).await;
            waits::unblock();
            killed?;
        }

        let state = read_pod_state(&self.host, pod).await?;
        if state.alive().next().is_some() {
            return Err(Error::Pod("containers still run after they were stopped".into()));
        }
        Ok(state)
    }

    /// Frees what a Pod whose containers have stopped holds on the node, and reports its final status.
    async fn release_resources(
        &mut self,
        desired: &Desired,
        state: &PodState,
        on_probe: &probe::OutcomeCallback,
    ) -> Result<()> {
        let pod = &desired.pod;

        // Dropping the probes' tasks stops them.
        self.tracker.probe_watchers = Watchers::default();

        // Devices and claims are released before the status, from which the scheduler learns that they are free.
        self.host.devices.release(view::uid(pod)).await?;
        let mut unprepared = Ok(());
        if self.host.has_prepared_claims(pod) {
            unprepared = unprepare_claims(&self.host, pod).instrument(self.tracker.trace.span(pod)).await;
        }

        // The status is reported even if that has failed. The tracker then holds back the terminal phase.
        if desired.rejected.is_none() {
            let ctx = SyncContext { desired, failures: &self.executor.failures, stopping: true, on_probe };
            self.tracker.report(desired, self.tracker.status(ctx, state));
        } else if self.tracker.interim_phase.is_some() {
            // A rejected Pod keeps the status of its rejection. That is sent again only if its phase was held back.
            self.tracker.report(desired, self.tracker.previous.clone());
        }
        unprepared?;

        self.host.stats.forget_probes(view::uid(pod));
        self.host.volume_manager.tear_down(view::uid(pod)).await?;

        let host = self.host.clone();
        let pod = pod.clone();
        blocking::run(move || host.cgroups.remove(&pod)).await
    }
}

/// A failure is also recorded as an event, since it keeps the Pod from finishing.
async fn unprepare_claims(host: &Host, pod: &Pod) -> Result<()> {
    let Some(claims) = &host.claims else { return Ok(()) };
    claims.unprepare(view::uid(pod)).await.inspect_err(|error| {
        let message = format!("Failed to unprepare dynamic resources: {error}");
        host.api.events.pod(pod, None, true, "FailedUnprepareDynamicResources", message);
    })
}

/// Stops all containers, and starts over with less time if the grace period is shortened meanwhile.
async fn kill_all(
    host: &Host,
    mut updates: watch::Receiver<Desired>,
    mut desired: Desired,
    state: &PodState,
) -> Result<()> {
    // The sidecars of a finished Pod get the grace period of its spec.
    let mut grace = desired.grace_seconds();
    loop {
        let shorter = updates.wait_for(|newer| newer.grace_seconds() < grace);
        tokio::select! {
            outcome = kill::pod(host, &desired.pod, state, Some(grace)) => return outcome,
            newer = shorter => {
                let Ok(newer) = newer else { return Err(Error::Cancelled) };
                grace = newer.grace_seconds();
                desired = newer.clone();
            }
        }
    }
}
