//! The actor that decides when the rules are synced: after a change, after a failure, and periodically.
//!
//! It owns the [`Catalog`] and the [`SyncActor`]. After a panic both are rebuilt from the informers, and all rules are
//! rewritten.

use std::task::{self, Poll};
use std::time::Duration;

use actix::{
    Actor, ActorContext as _, ActorFutureExt as _, AsyncContext as _, Context, Handler, Message, WrapFuture as _,
};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::jiff::Timestamp;
use tokio::sync::oneshot;
use tokio::time::Instant;
use trireme_client::{Informer, SyncReporter, Triggers};
use trireme_service::Backoff;
use trireme_service::actor::{self, Address, Limits, Timer};

use crate::actor::{SyncActor, SyncRules, VerifyRules};
use crate::catalog::Catalog;
use crate::programming_latency::ProgrammingLatency;
use crate::sync::{Progress, Syncer};
use crate::tamper::TamperWatch;

/// The delays between failed syncs.
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// Keeps the proxy from fighting at full speed with a process that keeps changing the rules.
const MIN_REPAIR_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Dependencies {
    pub(crate) services: Informer<Service>,
    pub(crate) slices: Informer<EndpointSlice>,
    pub(crate) nodes: Informer<Node>,
    /// The nftables table to monitor; `None` in iptables mode.
    pub(crate) table: Option<String>,
    pub(crate) lease: SyncReporter,
    pub(crate) progress: Progress,
    pub(crate) min_sync_period: Duration,
    pub(crate) sync_period: Duration,
}

/// Acknowledged once the rules reflect all events that arrived before it.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Barrier(pub(crate) oneshot::Sender<()>);

#[derive(Message)]
#[rtype(result = "()")]
enum Input {
    Changed(Triggers),
    InformerStopped,
    ForeignChange,
    SyncDue,
    BarriersReached,
    VerifyDue,
}

pub(crate) struct Scheduler {
    dependencies: Dependencies,
    syncer: Address<SyncActor>,
    events: BoxStream<'static, Option<Triggers>>,
    tamper: TamperWatch,
    latency: ProgrammingLatency,
    barriers: Vec<oneshot::Sender<()>>,
    pending: Option<Pending>,
    sync_timer: Timer,
    verify_timer: Timer,
    last_sync: Instant,
}

/// A sync that has not succeeded yet.
struct Pending {
    triggers: Triggers,
    rewrite: bool,
    backoff: Backoff,
}

impl Dependencies {
    /// The causes of the informers' events, each of which is first recorded in the catalog. An item is `None` when
    /// one of the informers has stopped.
    fn subscribe(&self, catalog: &Catalog, latency: ProgrammingLatency) -> BoxStream<'static, Option<Triggers>> {
        let (service_catalog, slice_catalog) = (catalog.clone(), catalog.clone());
        let services = self.services.subscribe().into_stream().map(move |event| {
            service_catalog.record_service(event.change);
            Triggers::from(event.cause)
        });
        let slices = self.slices.subscribe().into_stream().map(move |event| {
            latency.observe(&event.change);
            slice_catalog.record_slice(event.change);
            Triggers::from(event.cause)
        });
        // The Node's addresses serve the node ports, but its heartbeats are not the cause of a sync.
        let nodes = self.nodes.subscribe().into_stream().map(|_| Triggers::default());
        let with_end = |events: BoxStream<'static, Triggers>| events.map(Some).chain(stream::iter([None]));
        // Unlike `select_all`, `select` is pending only if no event is queued.
        stream::select(stream::select(with_end(services.boxed()), with_end(slices.boxed())), with_end(nodes.boxed()))
            .boxed()
    }
}

impl Scheduler {
    pub(crate) fn spawn(
        dependencies: Dependencies,
        create_syncer: impl Fn() -> Syncer + Clone + Send + 'static,
    ) -> Address<Self> {
        let create = move || {
            let (catalog, create_syncer) = (Catalog::default(), create_syncer.clone());
            let latency = ProgrammingLatency::new(Timestamp::now());
            Self {
                events: dependencies.subscribe(&catalog, latency.clone()),
                latency,
                syncer: SyncActor::spawn(move || create_syncer().with_catalog(catalog.clone())),
                tamper: TamperWatch::new(dependencies.table.clone()),
                barriers: Vec::new(),
                pending: None,
                sync_timer: Timer::default(),
                verify_timer: Timer::default(),
                last_sync: Instant::now(),
                dependencies: dependencies.clone(),
            }
        };
        actor::spawn("sync scheduler", create, Limits::default())
    }

    fn poll_input(&mut self, cx: &mut task::Context<'_>) -> Poll<Input> {
        // Verification goes before the events, which could starve it. A barrier must not overtake them, nor must the
        // first sync, which replaces all rules.
        let is_idle = self.pending.is_none();
        if is_idle && self.verify_timer.poll_expired(cx) {
            Poll::Ready(Input::VerifyDue)
        } else if let Poll::Ready(triggers) = self.events.poll_next_unpin(cx) {
            Poll::Ready(triggers.flatten().map_or(Input::InformerStopped, Input::Changed))
        } else if self.tamper.poll_foreign_change(cx).is_ready() {
            Poll::Ready(Input::ForeignChange)
        } else if self.sync_timer.poll_expired(cx) {
            Poll::Ready(Input::SyncDue)
        } else if is_idle && !self.barriers.is_empty() {
            Poll::Ready(Input::BarriersReached)
        } else {
            Poll::Pending
        }
    }

    fn acknowledge_barriers(&mut self) {
        for barrier in self.barriers.drain(..) {
            // The requester may have stopped waiting.
            let _ = barrier.send(());
        }
    }

    /// Schedules a sync for `delay` after the last one, unless one is scheduled already.
    fn queue(&mut self, delay: Duration) -> &mut Pending {
        self.dependencies.progress.mark_queued();
        self.pending.get_or_insert_with(|| {
            self.sync_timer.set(Some(self.last_sync + delay));
            Pending {
                triggers: Triggers::default(),
                rewrite: false,
                backoff: Backoff::new(MIN_BACKOFF, MAX_BACKOFF).with_jitter(0.0),
            }
        })
    }

    /// Runs the pending sync. The actor handles nothing else meanwhile, so later changes are collected for the next one.
    fn sync(&mut self, context: &mut Context<Self>) {
        let Some(pending) = self.pending.take() else { return };

        let request = SyncRules { triggers: pending.triggers.clone(), rewrite: pending.rewrite };
        let syncer = self.syncer.clone();
        let sync = async move { anyhow::Ok(syncer.send(request).await??) };
        context.wait(sync.into_actor(self).map(|result, this, _| this.on_sync_finished(pending, result)));
    }

    /// Handles the result of a sync of the rules, which is its number of transactions in the kernel.
    fn on_sync_finished(&mut self, mut pending: Pending, result: anyhow::Result<usize>) {
        self.last_sync = Instant::now();

        // In both cases the watch for tampering is told of this proxy's transactions, so that it reports only others.
        match result {
            Ok(transactions) => {
                self.tamper.record_own_transactions(transactions);

                // The rules now reflect every event so far, which is what the metric and the barriers wait for.
                self.latency.record(Timestamp::now(), &self.dependencies.progress.families());
                self.acknowledge_barriers();

                // The proxy's Lease reports how current its rules are, so it is renewed early after a change.
                if transactions > 0 {
                    self.dependencies.lease.changed();
                }
            }
            Err(error) => {
                // One IP family may have been written before the other failed.
                self.tamper.record_own_transactions(self.dependencies.progress.take_partial_transactions());

                // The retry keeps the causes and the backoff. The syncer remembers which family it has yet to rewrite.
                pending.rewrite = false;
                let backoff = pending.backoff.next_delay();
                tracing::error!(%error, ?backoff, "failed to write rules");
                *self.queue(backoff) = pending;
            }
        }
    }

    fn verify(&mut self, context: &mut Context<Self>) {
        let syncer = self.syncer.clone();
        context.wait(async move { syncer.send(VerifyRules).await }.into_actor(self).map(|is_intact, this, _| {
            this.verify_timer.start(this.dependencies.sync_period);
            if is_intact != Ok(true) {
                tracing::warn!("the rules have drifted; rewriting them");
                this.queue(Duration::ZERO).rewrite = true;
            }
        }));
    }
}

impl Actor for Scheduler {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        let Dependencies { services, slices, nodes, .. } = self.dependencies.clone();
        let synced = async move { tokio::join!(services.synced(), slices.synced(), nodes.synced()) };
        context.wait(synced.into_actor(self).map(|_, this, _| {
            this.verify_timer.start(this.dependencies.sync_period);
            this.queue(Duration::ZERO);
        }));
        actor::poll_inputs(context, Self::poll_input);
    }
}

impl Handler<Barrier> for Scheduler {
    type Result = ();

    fn handle(&mut self, Barrier(barrier): Barrier, _: &mut Context<Self>) {
        self.barriers.retain(|barrier| !barrier.is_closed());
        self.barriers.push(barrier);
    }
}

impl Handler<Input> for Scheduler {
    type Result = ();

    fn handle(&mut self, input: Input, context: &mut Context<Self>) {
        let min_sync_period = self.dependencies.min_sync_period;
        match input {
            Input::Changed(triggers) => self.queue(min_sync_period).triggers.merge(triggers),
            Input::InformerStopped => context.stop(),
            Input::ForeignChange => {
                tracing::warn!("another process changed the rules; rewriting them");
                metrics::counter!("trireme_proxy_foreign_changes_total").increment(1);
                self.queue(min_sync_period.max(MIN_REPAIR_INTERVAL)).rewrite = true;
            }
            Input::SyncDue => self.sync(context),
            Input::BarriersReached => self.acknowledge_barriers(),
            Input::VerifyDue => self.verify(context),
        }
    }
}
