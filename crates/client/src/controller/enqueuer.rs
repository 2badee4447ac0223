//! Finds the keys to reconcile and sends them to the dispatcher: those of each change, and all keys when a shard has
//! been acquired, after missed events, and periodically.
//!
//! These are tasks and not part of the actor, because a controller's key functions may be slow. A panic in one would
//! recur after any restart, so it is passed to the caller of `Controller::run`.

use std::sync::Arc;
use std::time::Duration;

use actix::{Handler, Message};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinSet;
use trireme_service::actor::{ActorError, Address};

use super::dispatcher::{BeginTerms, Dispatcher, Enqueue, EnqueueAcquired, GetActivity, GetTimers, SetHoldings};
use super::source::{Batch, Sources};
use super::terms::{KeyFilter, Term};
use crate::clock::{Activity, Delays, Participant, Timer};
use crate::key::ObjectKey;
use crate::leases::{Grant, Holdings};
use crate::queue::{Work, WorkQueue};
use crate::trigger::Triggers;

pub(super) struct Enqueuer {
    pub(super) sources: Arc<Sources>,
    pub(super) dispatcher: Address<Dispatcher>,
    /// Keys that other code adds.
    pub(super) external: WorkQueue<ObjectKey>,
    /// Keys that are queued whenever work begins.
    pub(super) initial_keys: Vec<ObjectKey>,
    pub(super) resync: Option<Duration>,
    pub(super) delays: Option<Delays>,
    /// One for each source. A sender that is passed to it is dropped once its earlier changes have been forwarded.
    pub(super) flushes: Mutex<Vec<mpsc::Sender<oneshot::Sender<()>>>>,
}

impl Participant for Enqueuer {
    fn activity(&self) -> BoxFuture<'_, Activity> {
        Box::pin(async {
            self.sources.wait_for_refresh().await;
            let flushes = self.flushes.lock().clone();
            for flush in flushes {
                let (marker, forwarded) = oneshot::channel();
                if flush.send(marker).await.is_ok() {
                    let _dropped = forwarded.await;
                }
            }
            let activity = self.send(GetActivity).await;
            let next_deadline = if self.delays == Some(Delays::Deadlines) { activity.next_deadline } else { None };
            Activity { next_deadline, ..activity }
        })
    }

    fn timers(&self, limit: usize) -> BoxFuture<'_, Vec<Timer>> {
        Box::pin(async move {
            let timers = self.send(GetTimers(limit)).await.into_iter();
            timers.map(|(key, due)| Timer { controller: self.sources.controller, key, due }).collect()
        })
    }

    fn is_in_background(&self) -> bool {
        self.delays == Some(Delays::Background)
    }
}

impl Enqueuer {
    /// Feeds the dispatcher with keys, and starts work in each shard that this worker acquires. Runs until dropped.
    pub(super) async fn run(self: Arc<Self>) {
        // These tasks send the keys of changed objects, and those of resyncs.
        let mut tasks = self.spawn_tasks();

        let mut changes = self.sources.scope.changes();
        let mut holdings = self.sources.scope.holdings();
        loop {
            // The dispatcher stops work in the shards that were lost, and returns those in which none has begun.
            let pending = self.send(SetHoldings(holdings.clone())).await;

            // Work in a shard begins once the informers have listed its objects. Those that are ready together begin
            // together, so that the keys are collected only once for them.
            let count = pending.len().max(1);
            let syncing: FuturesUnordered<_> =
                pending.into_iter().map(|grant| self.sources.wait_for_sync(grant)).collect();
            let mut syncing = syncing.ready_chunks(count);

            tokio::select! {
                Some(changed) = changes.next() => holdings = changed,
                // The next round waits again for the other shards.
                Some(synced) = syncing.next() => {
                    drop(syncing);
                    self.begin_terms(synced, &holdings, &mut tasks).await;
                }
                // A panic in one of the controller's key functions would recur after any restart, so it is passed on.
                Some(result) = tasks.join_next() => {
                    if let Err(error) = result
                        && let Ok(panic) = error.try_into_panic()
                    {
                        std::panic::resume_unwind(panic);
                    }
                }
            }
        }
    }

    fn spawn_tasks(self: &Arc<Self>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();

        // A source notifies this if the controller was too slow for its events.
        let missed = Arc::new(Notify::new());
        for source in &self.sources.all {
            tasks.spawn(self.clone().forward_changes(source.subscribe(&missed)).boxed());
        }

        tasks.spawn(self.clone().forward_external().boxed());
        tasks.spawn(self.clone().resync_on_missed_events(missed).boxed());
        if let Some(period) = self.resync {
            tasks.spawn(self.clone().resync_every(period).boxed());
        }
        tasks
    }

    /// Starts work under these newly acquired shard leases, and queues all their keys.
    async fn begin_terms(self: &Arc<Self>, grants: Vec<Grant>, holdings: &Arc<Holdings>, tasks: &mut JoinSet<()>) {
        let terms = self.send(BeginTerms(grants)).await;

        // A controller with a sync timeout may begin before all its informers have synced. The keys of those that have
        // not are queued later, by a task for each.
        if self.sources.sync_timeout.is_some() {
            for term in &terms {
                for (index, source) in self.sources.all.iter().enumerate() {
                    let has_synced = source.wait_for_sync(&self.sources.scope, term.grant).now_or_never().is_some();
                    if !has_synced {
                        tasks.spawn(self.clone().follow_late_source(index, term.clone(), holdings.clone()).boxed());
                    }
                }
            }
        }

        // Nothing records what the shard's previous holder has left undone, so every key is reconciled once.
        let filter = KeyFilter::new(self.sources.granularity, holdings.clone(), &terms);
        let batch = self.all_keys(Some(&filter));
        self.send(EnqueueAcquired(batch.work.into())).await;
    }

    /// Queues the keys of a source that had not synced when the term began, once it has.
    async fn follow_late_source(self: Arc<Self>, index: usize, term: Term, holdings: Arc<Holdings>) {
        let source = &self.sources.all[index];
        let scope = &self.sources.scope;
        if term.ended.run_until_cancelled(source.wait_for_sync(scope, term.grant)).await.is_some() {
            let mut batch = Batch::default();
            let filter = KeyFilter::new(self.sources.granularity, holdings, &[term]);
            source.collect_keys(&self.sources, Some(&filter), &mut batch);
            self.enqueue(batch.work).await;
        }
    }

    /// Sends the dispatcher the keys that one informer's events map to.
    async fn forward_changes(self: Arc<Self>, mut batches: BoxStream<'static, Batch>) {
        let (flush, mut markers) = mpsc::channel(1);
        self.flushes.lock().push(flush);

        loop {
            // Batches come first, so that a dropped marker shows that all earlier changes have been forwarded.
            tokio::select! {
                biased;
                batch = batches.next() => match batch {
                    Some(batch) => self.enqueue(batch.work).await,
                    None => return,
                },
                Some(marker) = markers.recv() => drop(marker),
            }
        }
    }

    async fn forward_external(self: Arc<Self>) {
        loop {
            let work = self.external.take().await;
            self.enqueue(vec![work]).await;
        }
    }

    /// Queues every key whenever events were missed.
    async fn resync_on_missed_events(self: Arc<Self>, missed: Arc<Notify>) {
        loop {
            missed.notified().await;
            tracing::debug!(controller = self.sources.controller, "the controller fell behind; resyncing all keys");
            let batch = self.all_keys(None);
            self.enqueue(batch.work).await;
        }
    }

    /// Queues the key of every object periodically, without a cause.
    async fn resync_every(self: Arc<Self>, period: Duration) {
        loop {
            tokio::time::sleep(period).await;
            let mut batch = self.object_keys(None);
            batch.work.iter_mut().for_each(|work| work.triggers = Triggers::default());
            self.enqueue(batch.work).await;
        }
    }

    /// The matching keys of the sources' objects, each with the cause of its object.
    fn object_keys(&self, filter: Option<&KeyFilter>) -> Batch {
        let mut batch = Batch::default();
        self.sources.all.iter().for_each(|source| source.collect_keys(&self.sources, filter, &mut batch));
        batch
    }

    /// Like [`Self::object_keys`], with the keys that belong to no object.
    fn all_keys(&self, filter: Option<&KeyFilter>) -> Batch {
        let mut batch = self.object_keys(filter);
        let initial_keys = self.initial_keys.iter().filter(|key| filter.is_none_or(|filter| filter.covers(key)));
        initial_keys.for_each(|key| batch.add(key.clone(), Triggers::default()));
        batch
    }

    async fn enqueue(&self, work: Vec<Work<ObjectKey>>) {
        if !work.is_empty() {
            self.send(Enqueue(work.into())).await;
        }
    }

    /// Sends a message, and again if the dispatcher was restarted before it responded.
    async fn send<M>(&self, message: M) -> M::Result
    where
        M: Message<Result: Send> + Clone + Send + 'static,
        Dispatcher: Handler<M>,
    {
        loop {
            match self.dispatcher.send(message.clone()).await {
                Ok(response) => return response,
                // The controller is being dropped.
                Err(ActorError::Stopped) => return std::future::pending().await,
                Err(_) => {}
            }
        }
    }
}
