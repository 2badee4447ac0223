//! Restores the machine's firewall rules and images when they have been removed, and follows the host's resolvers.

use std::time::Duration;

use trireme_machine::{
    host::resolver,
    state::{StateDir, lock},
    upkeep::Upkeep,
};
use trireme_service::tasks;

const INTERVAL: Duration = Duration::from_secs(10);

/// Never returns.
pub(crate) async fn run(state: StateDir) {
    let mut upkeep = Upkeep::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let state = state.clone();
        upkeep = tasks::blocking(move || restore(upkeep, &state)).await.unwrap_or_default();
    }
}

fn restore(mut upkeep: Upkeep, state: &StateDir) -> Upkeep {
    if let Err(error) = resolver::refresh_pod_resolv_conf(state) {
        tracing::warn!(error = format!("{error:#}"), "failed to update the Pods' resolv.conf");
    }

    for loss in upkeep.check(state) {
        // A command that holds the lock is setting the machine up, or tearing it down.
        let Ok(Some(_lock)) = lock::try_acquire(state.root()) else { break };
        match loss.restore(state) {
            Ok(()) => tracing::info!("{loss}"),
            Err(error) => tracing::warn!(error = format!("{error:#}"), "{loss}"),
        }
    }
    upkeep
}
