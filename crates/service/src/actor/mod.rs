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
mod link;
mod mailbox;
pub mod report;
mod supervisor;
mod threads;
mod timing;

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use actix::dev::{MessageResponse, ToEnvelope};
use actix::{Actor, Context, Handler, Message};
use tokio::sync::oneshot;

pub use self::faults::inject_panics;
pub use self::inputs::{Timer, poll_inputs};
use self::link::Link;
use self::mailbox::envelope;
use self::threads::Pool;
pub use self::timing::timed;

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
    link: Arc<Link>,
    actor: PhantomData<fn(A) -> A>,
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
    Address { link: Link::start(pool, kind, name, supervisor::factory(factory), limits), actor: PhantomData }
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
        let (reply, response) = oneshot::channel();
        let handle = move |actor: &mut A, context: &mut Context<A>| {
            // As in actix, a message is skipped if its sender has stopped waiting.
            if !reply.is_closed() {
                MessageResponse::handle(actor.handle(message, context), context, Some(reply));
            }
        };
        let sent = self.link.send(envelope(handle)).await?;
        match response.await {
            Ok(response) => Ok(response),
            Err(_) => Err(self.link.drop_reason(sent.generation).await),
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
        let slot = self.link.try_reserve()?;
        self.link.try_send(envelope(move |actor: &mut A, context| {
            let (reply, mut response) = oneshot::channel();
            MessageResponse::handle(actor.handle(message, context), context, Some(reply));
            // The message holds its slot until the handler has produced the response.
            if matches!(response.try_recv(), Err(oneshot::error::TryRecvError::Empty)) {
                crate::tasks::detach_local(async move {
                    let _ = response.await;
                    drop(slot);
                });
            }
        }))
    }

    /// Makes the actor panic, and waits until it has been recreated or has stopped. Tests of recovery use this.
    pub async fn inject_panic(&self) {
        self.link.inject_panic().await;
    }

    /// Stops the actor; its `stopping` and `stopped` run.
    pub fn stop(&self) {
        self.link.stop.cancel();
    }

    /// Waits until the actor is stopped.
    pub async fn stopped(&self) {
        self.link.stopped().await;
    }
}

impl<A: Actor> Clone for Address<A> {
    fn clone(&self) -> Self {
        Self { link: Arc::clone(&self.link), actor: PhantomData }
    }
}

impl<A: Actor> std::fmt::Debug for Address<A> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.link.fmt(f)
    }
}
