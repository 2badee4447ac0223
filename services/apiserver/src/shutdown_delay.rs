//! `--shutdown-delay-duration`: keeps serving after a termination signal, so that load balancers can drain the server.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use trireme_service::Context;
use trireme_service::tasks::{OnPanic, Tasks};

use crate::config::Config;
use crate::rest::Drain;

/// How long tasks have to exit after the server.
const TASK_EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The context of a server with a shutdown delay. Only `/readyz` reflects a termination signal immediately.
pub(crate) struct ShutdownDelay {
    /// The context that the server runs in.
    pub(crate) service: Context,
}

// === impl ShutdownDelay ===

impl ShutdownDelay {
    /// Derives the context from the process's own.
    pub(crate) fn new(process: &Context, config: &Config, drain: Drain) -> Self {
        let shutdown = CancellationToken::new();
        let (shutdown_requested, stop) = (process.shutdown.clone(), shutdown.clone());
        let (delay, drain_timeout) = (config.listeners.shutdown_delay_duration, config.request_timeout);
        let send_retry_after = config.listeners.shutdown_send_retry_after;
        process.tasks.spawn("shutdown delay", OnPanic::Shutdown, async move {
            let delay_and_drain = async {
                shutdown_requested.cancelled().await;
                tracing::info!("delaying shutdown for {delay:?}");
                sleep(delay).await;
                if send_retry_after && timeout(drain_timeout, drain.drain()).await.is_err() {
                    tracing::warn!("some requests did not finish in time");
                }
            };
            tokio::select! {
                () = delay_and_drain => {}
                () = stop.cancelled() => {}
            }
            stop.cancel();
        });
        let tasks = Tasks::new(shutdown.clone());
        Self { service: Context { shutdown, tasks, ..process.clone() } }
    }

    /// Stops the server's remaining tasks after it has returned.
    pub(crate) async fn finish(self) -> anyhow::Result<()> {
        let Context { shutdown, tasks, .. } = self.service;
        shutdown.cancel();
        for name in tasks.finish(TASK_EXIT_TIMEOUT).await {
            tracing::warn!(task = name, "task did not finish in time");
        }
        tasks.failure().map_or(Ok(()), |failure| Err(anyhow::anyhow!(failure)))
    }
}
