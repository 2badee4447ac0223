//! The actor that publishes this machine's changes to the specification, and applies those of the other machines.

use std::{sync::Arc, time::Duration};

use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use trireme_lifecycle::{Output, Progress, specification};
use trireme_service::actor::{self, Address, Limits};

use super::Operations;

const INTERVAL: Duration = Duration::from_secs(3);

/// After a panic it starts from the state directory and the Secret.
pub(super) struct Follower {
    operations: Operations,
    /// It is logged once.
    last_error: Option<String>,
}

struct Log;

impl Output for Log {
    fn line(&self, text: &str) {
        match text.strip_prefix("warning: ") {
            Some(warning) => tracing::warn!("{warning}"),
            None => tracing::info!("{}", text.trim()),
        }
    }
}

pub(super) fn start(operations: Operations) -> Address<Follower> {
    actor::spawn(
        "specification",
        move || Follower { operations: operations.clone(), last_error: None },
        Limits::default(),
    )
}

impl Follower {
    fn follow(&mut self, context: &mut Context<Self>) {
        let progress = Progress::new(Arc::new(Log));
        let round = self.operations.spawn(tracing::Span::none(), move |state| {
            // The next step ends this machine's turn, and must not wait for the agent's restart.
            while specification::follow(state, &progress)? {}
            Ok(())
        });
        let Some(round) = round else { return };
        context.spawn(round.into_actor(self).map(|result, this, context| {
            let error = result.err().map(|error| format!("{error:#}"));
            if let Some(error) = error.as_ref().filter(|_| error != this.last_error) {
                tracing::warn!("failed to follow the cluster's specification: {error}");
            }
            this.last_error = error;
            context.run_later(INTERVAL, Self::follow);
        }));
    }
}

impl Actor for Follower {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.run_later(INTERVAL, Self::follow);
    }
}
