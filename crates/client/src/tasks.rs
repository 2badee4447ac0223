//! Runs the client's background tasks under the service's supervision. A panic in one of them stops the service.

use std::borrow::Cow;
use std::future::Future;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use trireme_service::tasks::{self as service, OnPanic};

/// Spawns tasks that stop when the component shuts down.
#[derive(Debug, Clone)]
pub struct Tasks {
    service: service::Tasks,
}

impl From<service::Tasks> for Tasks {
    fn from(service: service::Tasks) -> Self {
        Self { service }
    }
}

impl Default for Tasks {
    fn default() -> Self {
        Self::new(CancellationToken::new())
    }
}

impl Tasks {
    /// Tasks outside a service, which stop with `token`. A service must derive them from its own, so that it notices
    /// panics.
    #[must_use]
    pub fn new(token: CancellationToken) -> Self {
        service::Tasks::new(token).into()
    }

    /// Runs `future` until it finishes or the component shuts down. A panic stops the service, since other tasks would
    /// wait forever.
    pub fn spawn<F>(&self, name: impl Into<Cow<'static, str>>, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.service.spawn_until_shutdown(name, OnPanic::Shutdown, future);
    }

    /// Runs `future` to completion. It must watch the token itself.
    pub(crate) fn spawn_to_completion<F>(&self, name: &'static str, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.service.spawn(name, OnPanic::Shutdown, future);
    }

    /// The token that stops the tasks.
    #[must_use]
    pub fn token(&self) -> &CancellationToken {
        self.service.shutdown()
    }

    /// Stops all tasks and waits for them. For tasks outside a service.
    pub async fn shutdown(&self) {
        self.token().cancel();
        self.service.finish(Duration::MAX).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_fails_the_service() {
        let service = service::Tasks::new(CancellationToken::new());
        let tasks = Tasks::from(service.clone());
        tasks.spawn("waits", std::future::pending());
        tasks.spawn("failing", async { panic!("expected") });
        service.shutdown().cancelled().await;
        assert!(service.finish(Duration::from_secs(10)).await.is_empty());
        assert_eq!(service.failure().as_deref(), Some("task failing panicked: expected"));
    }
}
