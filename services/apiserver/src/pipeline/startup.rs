//! Delays requests during startup instead of rejecting them.
//!
//! A new server has not yet loaded any role, Namespace or ServiceAccount. So a resource request waits until the watch
//! cache has synced, and a denied one is authorized again once the default roles exist. Both waits are bounded, and the
//! first timeout of the second one disables it.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use trireme_machinery::status::Status;

use super::engine::Engine;

/// How long a request waits. Upstream's admission plugins wait as long for their informers.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the default roles have been reconciled once.
pub(super) struct RolesReady {
    ready: watch::Sender<bool>,
}

impl Default for RolesReady {
    fn default() -> Self {
        Self { ready: watch::Sender::new(false) }
    }
}

impl Engine {
    /// Marks the default roles as present. Denials are final from now on.
    pub(crate) fn mark_roles_ready(&self) {
        self.roles.ready.send_if_modified(|ready| !std::mem::replace(ready, true));
    }

    /// Waits until the watch cache has synced.
    pub(crate) async fn wait_for_cache_sync(&self, deadline: Instant) -> Result<(), Status> {
        if self.cache.head().synced || self.cache.wait_for_revision(0, deadline.min(Instant::now() + TIMEOUT)).await {
            return Ok(());
        }
        Err(Status::too_many_requests("the API server's watch cache has not synced yet", 1))
    }

    /// Waits for startup to finish if it may have caused this rejection, and returns whether to re-evaluate the
    /// request.
    pub(crate) async fn should_retry_after_startup(&self, rejection: &Status, deadline: Instant) -> bool {
        let mut ready = self.roles.ready.subscribe();
        if !matches!(rejection.code, 401 | 403) || *ready.borrow_and_update() {
            return false;
        }
        let startup_deadline = Instant::now() + TIMEOUT;
        if timeout_at(deadline.min(startup_deadline), ready.wait_for(|ready| *ready)).await.is_ok() {
            return self.wait_until_caught_up(deadline).await;
        }
        if Instant::now() >= startup_deadline {
            tracing::warn!("timed out waiting for the default roles");
            self.mark_roles_ready();
        }
        false
    }

    /// Whether the cache has everything written before this call.
    async fn wait_until_caught_up(&self, deadline: Instant) -> bool {
        match self.read_index.get(deadline).await {
            Ok(revision) => self.cache.wait_for_revision(revision, deadline.min(Instant::now() + TIMEOUT)).await,
            Err(_) => false,
        }
    }
}
