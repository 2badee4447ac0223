//! Recreates an actor after each panic.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use actix::{Actor, AsyncContext as _, Context};
use futures::future::LocalBoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::mailbox::{self, Mailbox};
use super::{faults, timing};
use crate::run::panic_message;
use crate::tasks::{self, RestartDelay};

/// Creates an actor, and returns the future that runs it.
pub(super) type Factory = Box<dyn Fn(Mailbox) -> LocalBoxFuture<'static, ()> + Send>;

pub(super) fn factory<A: Actor<Context = Context<A>>>(create: impl Fn() -> A + Send + 'static) -> Factory {
    Box::new(move |mailbox| {
        let (actor, mut context) = (create(), Context::new());
        // actix's own mailbox still carries the messages that the actor sends through `Context::address`.
        context.set_mailbox_capacity(0);
        context.spawn(mailbox);
        Box::pin(context.into_future(actor))
    })
}

pub(super) enum State {
    Restarting,
    Running { generation: u64, mailbox: mailbox::Sender },
    Stopped,
}

pub(super) struct Supervisor {
    /// Labels the metrics, which the instances of one kind share.
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) factory: Factory,
    pub(super) max_backoff: Duration,
    pub(super) state: watch::Sender<State>,
    pub(super) stop: CancellationToken,
}

impl Supervisor {
    /// Runs until the actor stops itself, is stopped, or has no address left. Must run on an actor thread.
    pub(super) async fn run(self) {
        let mut backoff = RestartDelay::new(self.max_backoff);
        for generation in 1.. {
            let started = Instant::now();
            let Err(panic) = self.run_generation(generation).await else { break };
            self.state.send_replace(State::Restarting);
            metrics::counter!("trireme_actor_restarts_total", "actor" => self.kind.clone()).increment(1);
            tracing::error!(actor = self.name, "actor panicked; restarting it: {panic}");
            tokio::select! {
                () = tokio::time::sleep(backoff.next_delay(started.elapsed())) => {}
                () = self.stop_requested() => break,
            }
        }
        self.state.send_replace(State::Stopped);
    }

    /// Creates the actor and runs it. The error is the message of its panic.
    async fn run_generation(&self, generation: u64) -> Result<(), String> {
        let (sender, mailbox) = mailbox::channel(&self.kind);
        let create = AssertUnwindSafe(|| (self.factory)(mailbox));
        let actor = std::panic::catch_unwind(create).map_err(|panic| panic_message(&*panic))?;
        self.state.send_replace(State::Running { generation, mailbox: sender.clone() });
        // Use a separate task, so that tokio catches its panics.
        let mut task = tasks::detach_local(timing::scope(&self.kind, actor));
        tokio::select! {
            never = faults::listen(&self.kind, &self.name, sender) => match never {},
            result = &mut task => match result {
                Err(error) if error.is_panic() => Err(panic_message(&*error.into_panic())),
                _ => Ok(()),
            },
            () = self.stop_requested() => {
                task.abort();
                let _ = task.await;
                Ok(())
            }
        }
    }

    async fn stop_requested(&self) {
        tokio::select! {
            () = self.stop.cancelled() => {}
            () = self.state.closed() => {}
        }
    }
}
