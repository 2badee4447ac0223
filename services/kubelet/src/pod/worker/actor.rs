//! The actor of one Pod.
//!
//! It owns the Pod's [`PodSyncer`], and lends it to each sync. Probe results and wake-ups that arrive during a sync
//! update the status at once and schedule another sync. After a panic, the worker restarts from the runtime's state.

use super::sync::{Next, PodSyncer};
use crate::host::Host;
use crate::pod::desired::Desired;
use crate::probe::{Outcome, Report, Results};
use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, Handler, Message, SpawnHandle, WrapFuture as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use trireme_service::actor::{self, Address, Limits};

/// Called when nothing of the Pod is left on the node.
pub type OnTerminated = Arc<dyn Fn() + Send + Sync>;

/// Requests a sync.
#[derive(Debug, Clone, Copy)]
pub struct Wake;

impl Message for Wake {
    type Result = ();
}

impl Message for Outcome {
    type Result = ();
}

/// The actor.
pub struct Worker {
    host: Arc<Host>,
    desired: watch::Receiver<Desired>,
    syncer: Option<Box<PodSyncer>>,
    results: Results,
    /// Reaches the sync in progress.
    updates: watch::Sender<Results>,
    due: bool,
    timer: Option<SpawnHandle>,
    on_terminated: OnTerminated,
}

/// Starts the worker of a Pod.
pub fn spawn(
    name: &str,
    host: Arc<Host>,
    desired: watch::Receiver<Desired>,
    on_terminated: OnTerminated,
) -> Address<Worker> {
    let make = move || Worker {
        host: host.clone(),
        desired: desired.clone(),
        syncer: None,
        results: Results::default(),
        updates: watch::Sender::default(),
        due: false,
        timer: None,
        on_terminated: on_terminated.clone(),
    };
    actor::spawn_instance("pod", name, make, Limits::default())
}

impl Actor for Worker {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let syncer = PodSyncer::new(self.host.clone(), self.desired.clone());
        self.updates = syncer.updates();
        self.syncer = Some(Box::new(syncer));
        self.sync(ctx);
    }
}

impl Handler<Wake> for Worker {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Self::Context) {
        self.sync(ctx);
    }
}

impl Handler<Outcome> for Worker {
    type Result = ();

    fn handle(&mut self, outcome: Outcome, ctx: &mut Self::Context) {
        if self.results.set(outcome) {
            self.sync(ctx);
        }
    }
}

impl Worker {
    fn sync(&mut self, ctx: &mut Context<Self>) {
        let Some(mut syncer) = self.syncer.take() else {
            self.due = true;
            self.updates.send_replace(self.results.clone());
            return;
        };
        self.due = false;
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let results = self.results.clone();
        let address = ctx.address();
        let report: Report = Arc::new(move |outcome| {
            // If this fails the worker has stopped, and its successor starts new probes.
            let _ = address.try_send(outcome);
        });
        let sync = async move {
            let next = syncer.sync(&results, &report).await;
            (syncer, next)
        };
        ctx.spawn(sync.into_actor(self).map(|(syncer, next), worker, ctx| worker.done(syncer, next, ctx)));
    }

    fn done(&mut self, syncer: Box<PodSyncer>, next: Next, ctx: &mut Context<Self>) {
        self.syncer = Some(syncer);
        if next.finished {
            (self.on_terminated)();
            return;
        }
        if self.due {
            self.sync(ctx);
        } else if let Some(after) = next.after {
            let after = after.max(Duration::from_millis(1));
            self.timer = Some(ctx.run_later(after, |worker, ctx| {
                worker.timer = None;
                worker.sync(ctx);
            }));
        }
    }
}
