//! Messages from the streams, futures and timers that an actor holds in its own fields.
//!
//! Unlike those spawned into its context, they are polled in an order that the actor chooses, and replacing one cancels
//! it at once.

use std::pin::{Pin, pin};
use std::task::{self, Poll};
use std::time::Duration;

use actix::dev::MessageResponse;
use actix::{Actor, ActorFuture, AsyncContext as _, Context, Handler, Message};
use tokio::time::{Instant, Sleep};

use super::timed;

/// How long an actor may handle inputs before it yields to the others on its thread.
const TIME_SLICE: Duration = Duration::from_micros(500);

type PollFn<A, M> = fn(&mut A, &mut task::Context<'_>) -> Poll<M>;

/// Passes every message that `poll` returns to the actor's handler. Call it in `Actor::started`.
///
/// `poll` is also called after each message from the mailbox, so it sees what that handler has changed.
pub fn poll_inputs<A, M>(context: &mut Context<A>, poll: PollFn<A, M>)
where
    A: Actor<Context = Context<A>> + Handler<M>,
    M: Message<Result = ()> + 'static,
{
    context.spawn(Inputs(poll));
}

struct Inputs<A, M>(PollFn<A, M>);

impl<A, M> ActorFuture<A> for Inputs<A, M>
where
    A: Actor<Context = Context<A>> + Handler<M>,
    M: Message<Result = ()> + 'static,
{
    type Output = ();

    fn poll(self: Pin<&mut Self>, actor: &mut A, context: &mut Context<A>, cx: &mut task::Context<'_>) -> Poll<()> {
        let started = Instant::now();
        while !context.waiting() {
            let message = task::ready!((self.0)(actor, cx));
            let result = timed(|| <A as Handler<M>>::handle(actor, message, context));
            MessageResponse::handle(result, context, None);
            if started.elapsed() > TIME_SLICE {
                // Unlike a direct wake-up, this lets timers and the actors woken by other threads run first.
                let _ = pin!(tokio::task::yield_now()).poll(cx);
                break;
            }
        }
        Poll::Pending
    }
}

/// A deadline that can be moved or cleared, for [`poll_inputs`].
#[derive(Debug, Default)]
pub struct Timer {
    deadline: Option<Instant>,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl Timer {
    /// Replaces the deadline. `None` clears it.
    pub fn set(&mut self, deadline: Option<Instant>) {
        self.deadline = deadline;
    }

    /// Sets the deadline to `delay` from now, unless there is one already.
    pub fn start(&mut self, delay: Duration) {
        self.deadline.get_or_insert_with(|| Instant::now() + delay);
    }

    /// Whether the deadline has passed, which clears it. Otherwise the task is woken when it does.
    pub fn poll_expired(&mut self, cx: &mut task::Context<'_>) -> bool {
        let Some(deadline) = self.deadline else { return false };
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        if sleep.deadline() != deadline {
            sleep.as_mut().reset(deadline);
        }
        let expired = sleep.as_mut().poll(cx).is_ready();
        if expired {
            self.deadline = None;
        }
        expired
    }
}
