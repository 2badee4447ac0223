//! Decides when the sync actor runs: after a change, after a failure, and periodically.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior};
use trireme_client::{Event, Subscription, SyncReporter, Triggers};
use trireme_service::Backoff;
use trireme_service::actor::Address;

use crate::actor::{SyncActor, SyncRules, VerifyRules};
use crate::catalog::Catalog;
use crate::sync::{Progress, retry_backoff};
use crate::tamper::TamperWatch;

/// Keeps the proxy from fighting at full speed with a process that keeps changing the rules.
const MIN_REPAIR_INTERVAL: Duration = Duration::from_secs(1);

/// The informers' events, which are recorded in the catalog as they are received.
pub(crate) struct Events {
    pub(crate) services: Subscription<Service>,
    pub(crate) slices: Subscription<EndpointSlice>,
    pub(crate) nodes: Subscription<Node>,
    pub(crate) catalog: Catalog,
}

impl Events {
    /// Waits for an event, and returns the causes of all that have arrived. `None` when the informers have stopped.
    async fn next(&mut self) -> Option<Triggers> {
        let mut triggers = tokio::select! {
            event = self.services.recv() => self.record_service(event?),
            event = self.slices.recv() => self.record_slice(event?),
            // The Node's addresses serve the node ports, but its heartbeats are not the cause of a sync.
            event = self.nodes.recv() => { event?; Triggers::default() }
        };
        triggers.merge(self.drain().unwrap_or_default());
        Some(triggers)
    }

    /// The causes of the events that have arrived; `None` if there are none.
    fn drain(&mut self) -> Option<Triggers> {
        let mut triggers = None;
        while let Ok(event) = self.services.try_recv() {
            triggers.get_or_insert_with(Triggers::default).merge(self.record_service(event));
        }
        while let Ok(event) = self.slices.try_recv() {
            triggers.get_or_insert_with(Triggers::default).merge(self.record_slice(event));
        }
        while self.nodes.try_recv().is_ok() {
            triggers.get_or_insert_with(Triggers::default);
        }
        triggers
    }

    fn record_service(&self, event: Event<Service>) -> Triggers {
        self.catalog.record_service(event.change);
        Triggers::from(event.cause)
    }

    fn record_slice(&self, event: Event<EndpointSlice>) -> Triggers {
        self.catalog.record_slice(event.change);
        Triggers::from(event.cause)
    }
}

pub(crate) struct Scheduler {
    pub(crate) actor: Address<SyncActor>,
    pub(crate) events: Events,
    pub(crate) tamper: TamperWatch,
    /// Each is acknowledged once the rules reflect all events that arrived before it.
    pub(crate) barriers: mpsc::Receiver<oneshot::Sender<()>>,
    pub(crate) lease: SyncReporter,
    pub(crate) progress: Progress,
    pub(crate) min_sync_period: Duration,
    pub(crate) sync_period: Duration,
}

/// A sync that has not succeeded yet.
struct Pending {
    due: Instant,
    triggers: Triggers,
    rewrite: bool,
    backoff: Backoff,
}

impl Scheduler {
    /// Runs until the informers stop.
    pub(crate) async fn run(mut self) {
        let mut verify = tokio::time::interval(self.sync_period);
        verify.set_missed_tick_behavior(MissedTickBehavior::Delay);
        verify.reset();
        let mut last_sync = Instant::now();
        let mut pending = None;
        let mut barriers: Vec<oneshot::Sender<()>> = Vec::new();
        self.queue(&mut pending, Instant::now());
        loop {
            if pending.is_none() {
                for barrier in barriers.drain(..) {
                    // The requester may have stopped waiting.
                    let _ = barrier.send(());
                }
            }
            let due = pending.as_ref().map(|pending| pending.due);
            tokio::select! {
                triggers = self.events.next() => {
                    let Some(triggers) = triggers else { return };
                    self.queue(&mut pending, last_sync + self.min_sync_period).triggers.merge(triggers);
                }
                Some(barrier) = self.barriers.recv() => {
                    barriers.retain(|barrier| !barrier.is_closed());
                    barriers.push(barrier);
                    if let Some(triggers) = self.events.drain() {
                        self.queue(&mut pending, last_sync + self.min_sync_period).triggers.merge(triggers);
                    }
                }
                () = tokio::time::sleep_until(due.unwrap_or(last_sync)), if due.is_some() => {
                    pending = self.sync(pending).await;
                    last_sync = Instant::now();
                }
                () = self.tamper.foreign_change() => {
                    tracing::warn!("another process changed the rules; rewriting them");
                    metrics::counter!("trireme_proxy_foreign_changes_total").increment(1);
                    self.queue(&mut pending, last_sync + self.min_sync_period.max(MIN_REPAIR_INTERVAL)).rewrite = true;
                }
                _ = verify.tick(), if due.is_none() => if self.actor.send(VerifyRules).await != Ok(true) {
                    tracing::warn!("the rules have drifted; rewriting them");
                    self.queue(&mut pending, Instant::now()).rewrite = true;
                },
            }
        }
    }

    /// Schedules a sync for `due`, unless one is scheduled already.
    fn queue<'a>(&self, pending: &'a mut Option<Pending>, due: Instant) -> &'a mut Pending {
        self.progress.mark_queued();
        pending.get_or_insert_with(|| Pending {
            due,
            triggers: Triggers::default(),
            rewrite: false,
            backoff: retry_backoff(),
        })
    }

    /// Runs the pending sync, and returns its retry if it failed.
    async fn sync(&mut self, pending: Option<Pending>) -> Option<Pending> {
        let mut pending = pending?;
        // The first sync replaces all rules, so the catalog must be complete by then.
        pending.triggers.merge(self.events.drain().unwrap_or_default());
        let result = self.actor.send(SyncRules { triggers: pending.triggers.clone(), rewrite: pending.rewrite }).await;
        match result.map_err(anyhow::Error::from).and_then(|result| Ok(result?)) {
            Ok(transactions) => {
                self.tamper.record_own_transactions(transactions);
                if transactions > 0 {
                    self.lease.changed();
                }
                None
            }
            Err(error) => {
                let backoff = pending.backoff.next_delay();
                tracing::error!(%error, ?backoff, "failed to write rules");
                Some(Pending { due: Instant::now() + backoff, ..pending })
            }
        }
    }
}
