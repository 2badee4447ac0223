//! Supervised actors.
//!
//! A plain actix actor and its address are lost when a handler panics. Here a factory recreates the actor, immediately
//! the first time and then with backoff, behind a stable [`Address`]. The message that caused the panic and those in
//! the mailbox fail with [`ActorError::Restarted`], and later ones reach the new actor.
//!
//! A mailbox is bounded by the number of messages that await a response. A handler runs in the span that was current
//! when its message was sent; a future that it returns joins that trace with `in_current_span`.
//!
//! Actors run on dedicated threads, each with a tokio runtime, so they can be started from anywhere. An actor must not
//! block its thread.

mod faults;
mod inputs;
mod mailbox;
mod supervisor;
mod threads;
mod timing;

use std::sync::Arc;
use std::time::Duration;

use actix::dev::{Envelope, EnvelopeProxy, MessageResponse, ToEnvelope};
use actix::{Actor, Context, Handler, Message};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio_util::sync::CancellationToken;

use self::faults::InjectedPanic;
pub use self::faults::inject_panics;
pub use self::inputs::{Timer, poll_inputs};
use self::supervisor::{State, Supervisor};
use self::threads::Pool;
pub use self::timing::timed;

/// How long an actor may take to exit after a panic.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a message got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ActorError {
    /// The mailbox is full.
    #[error("mailbox is full")]
    Full,
    /// The actor exited before responding; it may have acted on the message.
    #[error("actor was restarted before it responded")]
    Restarted,
    /// The actor is restarting.
    #[error("actor is being restarted")]
    Restarting,
    /// The actor was stopped, or stopped itself.
    #[error("actor is stopped")]
    Stopped,
}

/// An actor's limits.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of outstanding messages.
    pub mailbox: usize,
    /// The maximum backoff before a restart.
    pub longest_pause: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self { mailbox: 64, longest_pause: Duration::from_secs(5) }
    }
}

/// The stable address of a supervised actor. The actor stops when the last clone is dropped.
pub struct Address<A: Actor> {
    state: watch::Receiver<State<A>>,
    stop: CancellationToken,
    slots: Arc<Semaphore>,
}

/// Starts an actor. `factory` creates it now and after every panic. `name` labels its logs and metrics.
pub fn spawn<A, F>(name: impl Into<String>, factory: F, limits: Limits) -> Address<A>
where
    A: Actor<Context = Context<A>>,
    F: Fn() -> A + Send + 'static,
{
    let name = name.into();
    supervise(Pool::Shared, name.clone(), name, factory, limits)
}

/// Starts an actor that renews a lease. Such actors have a thread to themselves, so that a slow handler of another,
/// such as an informer that applies a large list, cannot make the lease expire.
pub fn spawn_heartbeat<A, F>(name: String, factory: F) -> Address<A>
where
    A: Actor<Context = Context<A>>,
    F: Fn() -> A + Send + 'static,
{
    supervise(Pool::Heartbeats, name.clone(), name, factory, Limits::default())
}

/// Starts one of many actors of a kind, such as a Pod's worker. Only `kind` labels the metrics, so that their
/// number stays bounded.
pub fn spawn_instance<A, F>(kind: &str, instance: &str, factory: F, limits: Limits) -> Address<A>
where
    A: Actor<Context = Context<A>>,
    F: Fn() -> A + Send + 'static,
{
    supervise(Pool::Shared, kind.to_owned(), format!("{kind} {instance}"), factory, limits)
}

fn supervise<A, F>(pool: Pool, kind: String, name: String, factory: F, limits: Limits) -> Address<A>
where
    A: Actor<Context = Context<A>>,
    F: Fn() -> A + Send + 'static,
{
    let (state, receiver) = watch::channel(State::Restarting);
    let stop = CancellationToken::new();
    let supervisor = Supervisor { kind, name, factory, max_backoff: limits.longest_pause, state, stop: stop.clone() };
    threads::spawn(pool, move || supervisor.run());
    let slots = Semaphore::new(limits.mailbox.clamp(1, Semaphore::MAX_PERMITS));
    Address { state: receiver, stop, slots: Arc::new(slots) }
}

// === impl Address ===

impl<A> Address<A>
where
    A: Actor<Context = Context<A>>,
{
    /// Sends a message and waits for the response. Waits while the mailbox is full or the actor is restarting.
    ///
    /// # Errors
    /// [`ActorError::Restarted`] if the actor panicked with the message, or [`ActorError::Stopped`] if it has stopped.
    pub async fn send<M>(&self, message: M) -> Result<M::Result, ActorError>
    where
        M: Message + Send + 'static,
        M::Result: Send,
        A: Handler<M>,
        A::Context: ToEnvelope<A, M>,
        <A as Handler<M>>::Result: MessageResponse<A, M>,
    {
        let _slot = self.slots.acquire().await.map_err(|_| ActorError::Stopped)?;
        let (reply, response) = oneshot::channel();
        let generation = self.enqueue(Envelope::new(message, Some(reply))).await?;
        match response.await {
            Ok(response) => Ok(response),
            Err(_) => Err(self.drop_reason(generation).await),
        }
    }

    /// Enqueues a message without waiting for the response.
    ///
    /// # Errors
    /// [`ActorError::Full`], [`ActorError::Restarting`] or [`ActorError::Stopped`] if it cannot be enqueued now.
    pub fn try_send<M>(&self, message: M) -> Result<(), ActorError>
    where
        M: Message + Send + 'static,
        M::Result: Send,
        A: Handler<M>,
        A::Context: ToEnvelope<A, M>,
    {
        let slot = Arc::clone(&self.slots).try_acquire_owned().map_err(|_| ActorError::Full)?;
        match &*self.state.borrow() {
            State::Running { mailbox, .. } => {
                mailbox.push(Envelope::with_proxy(Box::new(Detached(Some((message, slot))))));
                Ok(())
            }
            State::Restarting => Err(ActorError::Restarting),
            State::Stopped => Err(ActorError::Stopped),
        }
    }

    /// Makes the actor panic, and waits until it has been recreated or has stopped. Tests of recovery use this.
    pub async fn inject_panic(&self) {
        let Ok(panicked) = self.enqueue(Envelope::with_proxy(Box::new(InjectedPanic(None)))).await else { return };
        let replaced = |state: &State<A>| match state {
            State::Running { generation, .. } => *generation > panicked,
            State::Restarting => false,
            State::Stopped => true,
        };
        let _ = self.state.clone().wait_for(replaced).await;
    }

    /// Stops the actor; its `stopping` and `stopped` run.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Waits until the actor is stopped.
    pub async fn stopped(&self) {
        // An error means that the supervisor has exited, and the actor with it.
        let _ = self.state.clone().wait_for(|state| matches!(state, State::Stopped)).await;
    }

    /// Enqueues a message once the actor is running, and returns the generation that received it.
    async fn enqueue(&self, envelope: Envelope<A>) -> Result<u64, ActorError> {
        let settled = |state: &State<A>| match state {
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
    async fn drop_reason(&self, sent_to: u64) -> ActorError {
        let mut receiver = self.state.clone();
        let exited =
            receiver.wait_for(|state| !matches!(state, State::Running { generation, .. } if *generation == sent_to));
        match tokio::time::timeout(EXIT_TIMEOUT, exited).await {
            Ok(Ok(state)) if matches!(*state, State::Stopped) => ActorError::Stopped,
            Ok(Err(_)) => ActorError::Stopped,
            _ => ActorError::Restarted,
        }
    }
}

impl<A: Actor> Clone for Address<A> {
    fn clone(&self) -> Self {
        Self { state: self.state.clone(), stop: self.stop.clone(), slots: Arc::clone(&self.slots) }
    }
}

impl<A: Actor> std::fmt::Debug for Address<A> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = match *self.state.borrow() {
            State::Restarting => "restarting",
            State::Running { .. } => "up",
            State::Stopped => "stopped",
        };
        write!(f, "Address({state})")
    }
}

/// A message whose response is discarded. It holds its mailbox slot until the handler has produced that response.
struct Detached<M>(Option<(M, OwnedSemaphorePermit)>);

impl<A, M> EnvelopeProxy<A> for Detached<M>
where
    A: Actor<Context = Context<A>> + Handler<M>,
    M: Message + 'static,
{
    fn handle(&mut self, actor: &mut A, context: &mut Context<A>) {
        let Some((message, slot)) = self.0.take() else { return };
        let (reply, mut response) = oneshot::channel();
        let result = <A as Handler<M>>::handle(actor, message, context);
        MessageResponse::handle(result, context, Some(reply));
        if matches!(response.try_recv(), Err(oneshot::error::TryRecvError::Empty)) {
            tokio::task::spawn_local(async move {
                let _ = response.await;
                drop(slot);
            });
        }
    }
}
