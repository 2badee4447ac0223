//! The actor of one Pod.
//!
//! It owns the Pod's [`PodSyncer`], and lends it to each sync. Probe results and sync requests that arrive during a
//! sync update the status immediately and schedule another sync. After a panic, the worker restarts from the runtime's
//! state.

use super::sync::{Next, PodSyncer};
use crate::desired::Desired;
use crate::host::Host;
use crate::probe::{Outcome, OutcomeCallback, Results};
use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, Handler, Message, SpawnHandle, WrapFuture as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use trireme_service::actor::{self, Address, Limits};

/// Called when the Pod has been completely removed from the node.
pub(crate) type OnTerminated = Arc<dyn Fn() + Send + Sync>;

/// Requests a sync.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SyncRequest;

impl Message for SyncRequest {
    type Result = ();
}

impl Message for Outcome {
    type Result = ();
}

/// The actor that syncs one Pod.
pub(crate) struct Worker {
    host: Arc<Host>,
    desired: watch::Receiver<Desired>,
    syncer: Option<Box<PodSyncer>>,
    results: Results,
    /// Passes probe results to the sync in progress.
    updates: watch::Sender<Results>,
    sync_pending: bool,
    timer: Option<SpawnHandle>,
    on_terminated: OnTerminated,
}

/// Starts the worker of a Pod.
pub(crate) fn spawn(
    name: &str,
    host: Arc<Host>,
    desired: watch::Receiver<Desired>,
    on_terminated: OnTerminated,
) -> Address<Worker> {
    let create = move || Worker {
        host: host.clone(),
        desired: desired.clone(),
        syncer: None,
        results: Results::default(),
        updates: watch::Sender::default(),
        sync_pending: false,
        timer: None,
        on_terminated: on_terminated.clone(),
    };
    actor::spawn_instance("pod", name, create, Limits::default())
}

impl Actor for Worker {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let syncer = PodSyncer::new(self.host.clone(), self.desired.clone());
        self.updates = syncer.probe_results_sender();
        self.syncer = Some(Box::new(syncer));
        self.sync(ctx);
    }
}

impl Handler<SyncRequest> for Worker {
    type Result = ();

    fn handle(&mut self, _: SyncRequest, ctx: &mut Self::Context) {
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
    /// Starts a sync of the Pod. If one is running, it schedules another for when that has ended.
    fn sync(&mut self, ctx: &mut Context<Self>) {
        // The running sync has the syncer. It gets the latest probe results at once, so that a slow step, such as an
        // image pull, does not delay the Pod's status.
        let Some(mut syncer) = self.syncer.take() else {
            self.sync_pending = true;
            self.updates.send_replace(self.results.clone());
            return;
        };

        // This sync covers both the pending request and the timer.
        self.sync_pending = false;
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }

        // The probes that the sync starts send their results to this actor.
        let address = ctx.address();
        let on_probe: OutcomeCallback = Arc::new(move |outcome| {
            // If this fails the worker has stopped, and its successor starts new probes.
            let _ = address.try_send(outcome);
        });

        // The actor keeps handling messages meanwhile, and gets the syncer back at the end.
        let results = self.results.clone();
        let sync = async move {
            let next = syncer.sync(&results, &on_probe).await;
            (syncer, next)
        };
        ctx.spawn(sync.into_actor(self).map(|(syncer, next), worker, ctx| worker.on_sync_done(syncer, next, ctx)));
    }

    fn on_sync_done(&mut self, syncer: Box<PodSyncer>, next: Next, ctx: &mut Context<Self>) {
        self.syncer = Some(syncer);
        if next.finished {
            (self.on_terminated)();
            return;
        }

        // Something has changed during the sync, or else the sync has requested the next one.
        if self.sync_pending {
            self.sync(ctx);
        } else if let Some(delay) = next.after {
            let delay = delay.max(Duration::from_millis(1));
            self.timer = Some(ctx.run_later(delay, |worker, ctx| {
                worker.timer = None;
                worker.sync(ctx);
            }));
        }
    }
}
