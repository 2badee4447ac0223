//! The part of an [`Address`](super::Address) that does not depend on the actor's type.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, watch};
use tokio_util::sync::CancellationToken;

use super::mailbox::Envelope;
use super::supervisor::{Factory, State, Supervisor};
use super::threads::{self, Pool};
use super::{ActorError, Limits, faults};

/// How long an actor may take to exit after a panic.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The actor stops when this is dropped.
pub(super) struct Link {
    state: watch::Receiver<State>,
    pub(super) stop: CancellationToken,
    slots: Arc<Semaphore>,
}

/// A message that was enqueued. It holds a mailbox slot until dropped.
pub(super) struct Sent<'a> {
    pub(super) generation: u64,
    _slot: SemaphorePermit<'a>,
}

impl Link {
    pub(super) fn start(pool: Pool, kind: String, name: String, factory: Factory, limits: Limits) -> Arc<Self> {
        let (state, receiver) = watch::channel(State::Restarting);
        let stop = CancellationToken::new();
        let supervisor =
            Supervisor { kind, name, factory, max_backoff: limits.longest_pause, state, stop: stop.clone() };
        threads::spawn(pool, move || supervisor.run());
        let slots = Semaphore::new(limits.mailbox.clamp(1, Semaphore::MAX_PERMITS));
        Arc::new(Self { state: receiver, stop, slots: Arc::new(slots) })
    }

    /// Enqueues a message once there is a slot and the actor is running.
    pub(super) fn send(&self, envelope: Envelope) -> BoxFuture<'_, Result<Sent<'_>, ActorError>> {
        Box::pin(async {
            let slot = self.slots.acquire().await.map_err(|_| ActorError::Stopped)?;
            Ok(Sent { generation: self.enqueue(envelope).await?, _slot: slot })
        })
    }

    pub(super) fn try_reserve(&self) -> Result<OwnedSemaphorePermit, ActorError> {
        Arc::clone(&self.slots).try_acquire_owned().map_err(|_| ActorError::Full)
    }

    /// Enqueues a message that holds its own slot.
    pub(super) fn try_send(&self, envelope: Envelope) -> Result<(), ActorError> {
        match &*self.state.borrow() {
            State::Running { mailbox, .. } => {
                mailbox.push(envelope);
                Ok(())
            }
            State::Restarting => Err(ActorError::Restarting),
            State::Stopped => Err(ActorError::Stopped),
        }
    }

    pub(super) async fn inject_panic(&self) {
        let Ok(panicked) = self.enqueue(faults::injected_panic(None)).await else { return };
        let replaced = |state: &State| match state {
            State::Running { generation, .. } => *generation > panicked,
            State::Restarting => false,
            State::Stopped => true,
        };
        let _ = self.state.clone().wait_for(replaced).await;
    }

    pub(super) async fn stopped(&self) {
        // An error means that the supervisor has exited, and the actor with it.
        let _ = self.state.clone().wait_for(|state| matches!(state, State::Stopped)).await;
    }

    /// Enqueues a message once the actor is running, and returns the generation that received it.
    async fn enqueue(&self, envelope: Envelope) -> Result<u64, ActorError> {
        let settled = |state: &State| match state {
            State::Running { mailbox, .. } => !mailbox.is_closed(),
            State::Restarting => false,
            State::Stopped => true,
        };
        let mut receiver = self.state.clone();
        let state = receiver.wait_for(settled).await.map_err(|_| ActorError::Stopped)?;
        let State::Running { generation, mailbox } = &*state else { return Err(ActorError::Stopped) };
        mailbox.push(envelope);
        Ok(*generation)
    }

    /// Determines why the actor of generation `sent_to` dropped a message. A panicking handler drops its message just
    /// before the actor exits, so a sender notified immediately would send its next message to the dying actor. (If the
    /// actor survives, it merely dropped a response.)
    pub(super) fn drop_reason(&self, sent_to: u64) -> BoxFuture<'_, ActorError> {
        Box::pin(async move {
            let mut receiver = self.state.clone();
            let exited = receiver
                .wait_for(|state| !matches!(state, State::Running { generation, .. } if *generation == sent_to));
            match tokio::time::timeout(EXIT_TIMEOUT, exited).await {
                Ok(Ok(state)) if matches!(*state, State::Stopped) => ActorError::Stopped,
                Ok(Err(_)) => ActorError::Stopped,
                _ => ActorError::Restarted,
            }
        })
    }
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = match *self.state.borrow() {
            State::Restarting => "restarting",
            State::Running { .. } => "up",
            State::Stopped => "stopped",
        };
        write!(f, "Address({state})")
    }
}
