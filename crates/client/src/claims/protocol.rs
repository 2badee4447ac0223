//! The interface between the lease actor and the protocols that it runs: fenced shard leases and leader election.
//!
//! A protocol knows nothing of actors, so the simulation can drive it on a paused clock.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::holdings::Holdings;
use super::overview::Observation;
use super::record::Keys;

/// A way to acquire, renew and release leases.
#[async_trait::async_trait]
pub(super) trait Protocol: Send + 'static {
    /// Makes the requests that `trigger` calls for, and publishes which shards are now held.
    async fn step(&mut self, trigger: Trigger);
    /// Waits until the next step is due.
    fn next_trigger(&self) -> BoxFuture<'static, Trigger>;
}

/// The reason for a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, actix::Message)]
#[rtype(result = "()")]
pub(super) enum Trigger {
    /// The Leases should be read again, because the interval has passed or a write was fenced off.
    Poll,
    /// The work in a shard that is being handed over has finished.
    Drained,
    /// The worker is shutting down and releases its leases. This is the last step.
    Shutdown,
}

/// A protocol's ends of the channels to the handles. They outlive a restart of the actor.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) state: watch::Sender<Arc<Holdings>>,
    pub(super) overview: watch::Sender<Arc<Observation>>,
    pub(super) keys: watch::Receiver<Arc<Keys>>,
    /// Notified when a write was fenced off.
    pub(super) fenced_off: Arc<Notify>,
    pub(super) shutdown: CancellationToken,
}

impl Shared {
    /// Waits for a trigger, at most until `next_poll`.
    pub(super) fn trigger(
        &self,
        next_poll: Instant,
        drained: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'static, Trigger> {
        let (shutdown, fenced_off) = (self.shutdown.clone(), self.fenced_off.clone());
        async move {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => Trigger::Shutdown,
                () = drained => Trigger::Drained,
                () = fenced_off.notified() => Trigger::Poll,
                () = tokio::time::sleep_until(next_poll) => Trigger::Poll,
            }
        }
        .boxed()
    }

    /// Publishes that no shard is held, which stops all work.
    pub(super) fn pause(&self) {
        let held = self.state.borrow().clone();
        let none = Holdings::new(held.shards(), []);
        if *held != none {
            self.state.send_replace(Arc::new(none));
        }
    }
}
