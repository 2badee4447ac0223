//! An actor's message queue.
//!
//! It replaces actix's mailbox, which offers no way to run a handler in the sender's span or to measure it. actix's
//! bound also grants an extra slot to every clone of an address, and never wakes a sender that found it full.

use std::pin::Pin;
use std::task::{self, Poll};

use actix::dev::{Envelope, EnvelopeProxy as _};
use actix::{Actor, ActorFuture, AsyncContext as _, Context};
use metrics::Gauge;
use tokio::sync::mpsc;
use tracing::Span;

use super::timed;

/// Creates the mailbox of one generation of an actor. It is unbounded because `Address` enforces the limit.
pub(super) fn channel<A: Actor>(kind: &str) -> (Sender<A>, Mailbox<A>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let depth = metrics::gauge!("trireme_actor_mailbox_depth", "actor" => kind.to_owned());
    (Sender { sender, depth }, Mailbox { receiver })
}

pub(super) struct Sender<A: Actor> {
    sender: mpsc::UnboundedSender<Queued<A>>,
    depth: Gauge,
}

/// Delivers messages to the actor in whose context it is spawned.
pub(super) struct Mailbox<A: Actor> {
    receiver: mpsc::UnboundedReceiver<Queued<A>>,
}

struct Queued<A: Actor> {
    envelope: Envelope<A>,
    span: Span,
    depth_guard: DepthGuard,
}

/// Counts a message in the depth gauge until it is handled or lost.
struct DepthGuard(Gauge);

// === impl Sender ===

impl<A: Actor> Sender<A> {
    /// Enqueues a message with the current span. If the actor has exited, the message and its reply channel are
    /// dropped.
    pub(super) fn push(&self, envelope: Envelope<A>) {
        self.depth.increment(1);
        let _ =
            self.sender.send(Queued { envelope, span: Span::current(), depth_guard: DepthGuard(self.depth.clone()) });
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

// === impl Mailbox ===

impl<A: Actor<Context = Context<A>>> ActorFuture<A> for Mailbox<A> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, actor: &mut A, context: &mut Context<A>, cx: &mut task::Context<'_>) -> Poll<()> {
        // After `Context::wait`, no message is handled until that future completes. actix then polls this one again.
        while !context.waiting() {
            let Some(Queued { mut envelope, span, depth_guard }) = task::ready!(self.receiver.poll_recv(cx)) else {
                return Poll::Ready(());
            };
            drop(depth_guard);
            timed(|| span.in_scope(|| envelope.handle(actor, context)));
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
