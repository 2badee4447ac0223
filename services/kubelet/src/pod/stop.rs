//! The end of a Pod on this node.

use super::sync::{Course, Desired, Life, Next};
use super::tracker::{Circumstances, observe};
use super::view;
use super::{container, gc, kill, leftovers};
use crate::blocking;
use crate::cri::state::PodState;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::probe::{self, Watchers};
use tokio::sync::watch;
use tracing::Instrument as _;

impl Life {
    /// A Pod that ends: by its deletion, or because all of it is done.
    pub(super) async fn stop(&mut self, desired: &Desired, on_probe: &probe::Report) -> Result<Next> {
        let pod = &desired.pod;
        let host = self.host.clone();
        if self.course != Course::Stopped {
            self.course = Course::Stopping;
            let given = Circumstances { desired, failures: &self.executor.failures, stopping: true, on_probe };
            let state = observe(&host, pod).await?;
            if state.alive().next().is_some() || state.sandboxes.iter().any(|sandbox| sandbox.ready) {
                let span = self.tracker.trace.span(pod);
                self.tracker.update(given, &state);
                let work = kill_all(&host, self.desired.clone(), desired.clone(), &state).instrument(span);
                self.tracker.during(given, &state, work).await?;
            }
            let state = observe(&host, pod).await?;
            if state.alive().next().is_some() {
                return Err(Error::Pod("containers still run after they were stopped".into()));
            }
            self.tracker.watchers = Watchers::default();
            if desired.rejected.is_none() {
                self.tracker.report(desired, self.tracker.status(given, &state));
            }
            host.stats.forget_probes(view::uid(pod));
            host.volume_manager.tear_down(view::uid(pod)).await?;
            let (node, stopped) = (host.clone(), pod.clone());
            blocking::run(move || node.cgroups.remove(&stopped)).await?;
            self.course = Course::Stopped;
        }
        if !desired.must_stop() {
            // It ran to its end: it is kept for its logs and its exit codes until somebody deletes it.
            return Ok(Next::default());
        }
        let state = observe(&host, pod).await?;
        gc::everything(&host.cri, &state).await?;
        let logs = container::log_directory(&host.config.pod_log_dir, pod);
        let links = host.config.container_log_links.clone();
        blocking::run(move || {
            if let Some(links) = links {
                leftovers::remove(&leftovers::links_into(&links, &logs));
            }
            match std::fs::remove_dir_all(&logs) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    tracing::info!(%error, path = %logs.display(), "logs were not removed");
                }
                _ => {}
            }
            Ok(())
        })
        .await?;
        if !desired.gone {
            self.tracker.report_removal(desired);
        }
        Ok(Next { after: None, finished: true })
    }
}

/// Stops all containers, and starts over with less time if the grace period is shortened meanwhile.
async fn kill_all(
    host: &Host,
    mut updates: watch::Receiver<Desired>,
    mut desired: Desired,
    state: &PodState,
) -> Result<()> {
    // A Pod that is done, but for a sidecar, has the grace of its spec.
    let mut grace = desired.grace();
    loop {
        let shorter = updates.wait_for(|newer| newer.grace() < grace);
        tokio::select! {
            outcome = kill::pod(host, &desired.pod, state, Some(grace)) => return outcome,
            newer = shorter => {
                let Ok(newer) = newer else { return Err(Error::Cancelled) };
                grace = newer.grace();
                desired = newer.clone();
            }
        }
    }
}
