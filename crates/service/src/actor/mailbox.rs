//! An actor's message queue.
//!
//! It replaces actix's mailbox, which offers no way to run a handler in the sender's span or to measure it. actix's
//! bound also grants an extra slot to every clone of an address, and never wakes a sender that found it full.

use std::any::Any;
use std::pin::Pin;
use std::task::{self, Poll};
use std::time::{Duration, Instant};

use actix::{Actor, ActorFuture, AsyncContext as _, Context};
use metrics::Gauge;
use tokio::sync::mpsc;
use tracing::Span;

use super::timed;

/// A message that waits this long gets a span for its wait.
const LONG_WAIT: Duration = Duration::from_millis(100);

/// A message, as a call that takes the actor and its context. Without their types, everything that carries messages is
/// compiled once for all actors.
pub(super) type Envelope = Box<dyn FnOnce(&mut dyn Any, &mut dyn Any) + Send>;

/// An envelope for an actor of type `A`.
pub(super) fn envelope<A>(handle: impl FnOnce(&mut A, &mut Context<A>) + Send + 'static) -> Envelope
where
    A: Actor<Context = Context<A>>,
{
    Box::new(|actor, context| match (actor.downcast_mut(), context.downcast_mut()) {
        (Some(actor), Some(context)) => handle(actor, context),
        _ => unreachable!("an address has the type of its actor"),
    })
}

/// Creates the mailbox of one generation of an actor. It is unbounded because `Address` enforces the limit.
pub(super) fn channel(kind: &str) -> (Sender, Mailbox) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let depth = metrics::gauge!("trireme_actor_mailbox_depth", "actor" => kind.to_owned());
    (Sender { sender, depth }, Mailbox { receiver })
}

#[derive(Clone)]
pub(super) struct Sender {
    sender: mpsc::UnboundedSender<Queued>,
    depth: Gauge,
}

/// Delivers messages to the actor in whose context it is spawned.
pub(super) struct Mailbox {
    receiver: mpsc::UnboundedReceiver<Queued>,
}

struct Queued {
    envelope: Envelope,
    span: Span,
    /// `None` if the message was sent outside any span, which spares it the clock.
    queued_at: Option<Instant>,
    depth_guard: DepthGuard,
}

/// Counts a message in the depth gauge until it is handled or lost.
struct DepthGuard(Gauge);

// === impl Sender ===

impl Sender {
    /// Enqueues a message with the current span. If the actor has exited, the message and its reply channel are
    /// dropped.
    pub(super) fn push(&self, envelope: Envelope) {
        self.depth.increment(1);
        let span = Span::current();
        let queued_at = if span.is_none() { None } else { Some(Instant::now()) };
        let _ = self.sender.send(Queued { envelope, span, queued_at, depth_guard: DepthGuard(self.depth.clone()) });
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

// === impl Mailbox ===

impl Mailbox {
    /// Handles the next message. Returns false if there will be no more.
    fn poll_handle(&mut self, actor: &mut dyn Any, context: &mut dyn Any, cx: &mut task::Context<'_>) -> Poll<bool> {
        let Some(Queued { envelope, span, queued_at, depth_guard }) = task::ready!(self.receiver.poll_recv(cx)) else {
            return Poll::Ready(false);
        };
        drop(depth_guard);
        if let Some(queued_at) = queued_at
            && queued_at.elapsed() >= LONG_WAIT
        {
            trireme_telemetry::actor::record_mailbox_wait(&span, queued_at);
        }

        timed(|| span.in_scope(|| envelope(actor, context)));
        Poll::Ready(true)
    }
}

impl<A: Actor<Context = Context<A>>> ActorFuture<A> for Mailbox {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, actor: &mut A, context: &mut Context<A>, cx: &mut task::Context<'_>) -> Poll<()> {
        // After `Context::wait`, no message is handled until that future completes. actix then polls this one again.
        while !context.waiting() {
            if !task::ready!(self.poll_handle(actor, context, cx)) {
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }
}

// === impl DepthGuard ===

impl Drop for DepthGuard {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}
