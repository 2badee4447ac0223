//! The supervised actor that owns an informer's objects, and decides when to list and watch.
//!
//! It lists, and then watches from the list's revision. A closed watch resumes where it stopped. After a 410 or a
//! restart it lists again and compares the result with the cache, so that subscribers see only the differences.
//!
//! With a shard lease it watches only the shards that are held. A new shard is listed while the watch continues, and
//! then the watch is reopened to include it. A lost shard's objects are dropped immediately. Without shards it makes no
//! requests.

use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use actix::{Actor, ActorContext as _, Context, Handler, Message};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use trireme_service::actor::{self, Address, Limits, Timer};
use trireme_service::backoff::Backoff;

use super::publisher::Publisher;
use super::reflector::{self, Listing, Reflector, WatchEvent, WatchUpdate};
use super::replica::Replica;
use super::shard_revisions::{ShardEpoch, UNSYNCED};
use super::waiters::{Waiter, Waiters};
use crate::error::Error;
use crate::leases::Holdings;
use crate::runtime::offload;
use crate::scope::Scope;
use crate::stall::StallDetector;
use crate::transport::ProgressRequester;

/// How long a waiter waits for an event to reach its revision before progress is requested.
const PROGRESS_DELAY: Duration = Duration::from_millis(50);
/// How long it waits before a relist over REST, which has no progress requests.
const RELIST_DELAY: Duration = Duration::from_secs(1);
/// A watch of some shards that has been quiet for this long is checked with a progress request. Other watches rely on
/// the server's bookmarks, which arrive once a minute.
const SHARDED_PROBE_DELAY: Duration = Duration::from_secs(20);
const PROBE_DELAY: Duration = Duration::from_secs(75);
/// The watch is reopened without lost shards once no more have been lost for this long.
const REOPEN_DELAY: Duration = Duration::from_secs(10);
/// A watch that ends sooner than this counts as failed.
const MIN_WATCH_DURATION: Duration = Duration::from_secs(1);
/// How many batches of events may be decoded ahead of the actor.
const DECODE_BUFFER: usize = 8;

pub(super) struct InformerActor {
    reflector: Arc<Reflector>,
    runtime: Handle,
    replica: Replica,
    waiters: Waiters,
    phase: Phase,
    /// New shards that are being listed while the watch continues, each with the revision at which its lease was
    /// acquired.
    acquired: Option<(Vec<ShardEpoch>, BoxFuture<'static, Listing>)>,
    backoff: Backoff,
    /// The last list or watch failed, and nothing has been received since.
    is_failing: bool,
    probe_delay: Duration,
    stall: StallDetector,
    holdings: BoxStream<'static, Arc<Holdings>>,
    shutdown: BoxFuture<'static, ()>,
}

enum Phase {
    /// No shard is held.
    Idle,
    Listing(BoxFuture<'static, Result<Listing, Error>>),
    Watching(Watch),
    BackingOff(Timer, Verb),
}

struct Watch {
    updates: BoxStream<'static, WatchUpdate>,
    /// When the server accepted it.
    opened: Option<Instant>,
    progress: Option<Box<dyn ProgressRequester>>,
    /// Runs while there are waiters that no event has released.
    progress_timer: Timer,
    /// Runs while nothing is received.
    probe_timer: Timer,
    /// Runs while the watch includes lost shards.
    reopen_timer: Timer,
}

#[derive(Clone, Copy)]
enum Verb {
    List,
    Watch,
}

#[derive(Message)]
#[rtype(result = "()")]
enum Input {
    Shutdown,
    HoldingsChanged(Arc<Holdings>),
    Listed(Result<Listing, Error>),
    AcquiredShardsListed(Listing),
    Watched(WatchUpdate),
    ProgressDue,
    Stalled,
    Due(Verb),
}

// === impl InformerActor ===

impl Actor for InformerActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.advance();
        actor::poll_inputs(context, Self::poll_input);
    }
}

impl Handler<Waiter> for InformerActor {
    type Result = ();

    fn handle(&mut self, waiter: Waiter, _: &mut Context<Self>) {
        self.waiters.add(waiter);
        self.advance();
    }
}

impl Handler<Input> for InformerActor {
    type Result = ();

    fn handle(&mut self, input: Input, context: &mut Context<Self>) {
        match input {
            Input::Shutdown => return context.stop(),
            Input::HoldingsChanged(holdings) => self.set_holdings(&holdings),
            Input::Listed(Ok(listing)) => self.on_listed(listing),
            Input::Listed(Err(error)) => self.on_error(Verb::List, &error),
            Input::AcquiredShardsListed(listing) => {
                self.acquired = None;
                self.replica.apply_list(listing);
                self.stall.advanced();
                self.watch();
            }
            Input::Watched(update) => self.on_watch_update(update),
            Input::ProgressDue => self.request_progress(),
            // The watch may be stuck on the server, and a new one costs little.
            Input::Stalled if matches!(self.phase, Phase::Watching(_)) => self.back_off(Verb::Watch),
            Input::Stalled => {}
            Input::Due(Verb::List) => self.list(),
            Input::Due(Verb::Watch) => self.watch(),
        }
        self.advance();
    }
}

impl InformerActor {
    pub(super) fn spawn(
        reflector: Reflector,
        publisher: Arc<Publisher>,
        scope: Scope,
        shutdown: CancellationToken,
    ) -> Address<Self> {
        let (reflector, runtime) = (Arc::new(reflector), Handle::current());
        let resource = reflector.resource.group_resource();
        let factory = move || {
            let compression = reflector.compressor.clone().map(|compressor| (compressor, reflector.decoder.clone()));
            let mut replica = Replica::resume(&reflector.resource, publisher.clone(), compression);
            replica.set_holdings(&scope.holdings());
            Self {
                reflector: reflector.clone(),
                runtime: runtime.clone(),
                replica,
                waiters: Waiters::default(),
                phase: Phase::Idle,
                acquired: None,
                backoff: reflector::backoff(),
                is_failing: false,
                probe_delay: if scope.is_sharded() { SHARDED_PROBE_DELAY } else { PROBE_DELAY },
                stall: StallDetector::new("cache", reflector.resource.group_resource()),
                holdings: scope.changes(),
                shutdown: shutdown.clone().cancelled_owned().boxed(),
            }
        };
        actor::spawn_instance("informer", &resource, factory, Limits { mailbox: 256, ..Limits::default() })
    }

    fn poll_input(&mut self, cx: &mut task::Context<'_>) -> Poll<Input> {
        if self.shutdown.poll_unpin(cx).is_ready() {
            return Poll::Ready(Input::Shutdown);
        }
        if let Poll::Ready(Some(holdings)) = self.holdings.poll_next_unpin(cx) {
            return Poll::Ready(Input::HoldingsChanged(holdings));
        }
        if self.stall.poll_stalled(cx) {
            return Poll::Ready(Input::Stalled);
        }
        match &mut self.phase {
            Phase::Idle => Poll::Pending,
            Phase::Listing(list) => list.poll_unpin(cx).map(Input::Listed),
            Phase::BackingOff(timer, verb) => {
                if timer.poll_expired(cx) {
                    Poll::Ready(Input::Due(*verb))
                } else {
                    Poll::Pending
                }
            }
            Phase::Watching(watch) => match self.acquired.as_mut().map(|(_, list)| list.poll_unpin(cx)) {
                Some(Poll::Ready(listing)) => Poll::Ready(Input::AcquiredShardsListed(listing)),
                Some(Poll::Pending) | None => watch.poll_input(cx),
            },
        }
    }

    fn revision(&self) -> i64 {
        self.replica.shard_revisions().revision()
    }

    /// Runs after every message: replies to the callers that can stop waiting, and starts the requests that are due.
    fn advance(&mut self) {
        let revision = self.revision();

        // A worker without shards makes no requests, and has nothing that a caller could wait for.
        if self.replica.shard_revisions().is_empty() {
            self.phase = Phase::Idle;
            self.acquired = None;
            self.stall.set_waiting(false);
            self.waiters.notify_all(revision);
            return;
        }

        self.waiters.notify_up_to(revision);

        match &self.phase {
            // There are shards, but nothing is listed or watched yet.
            Phase::Idle => self.list(),
            // New shards are listed beside an open watch, which can also report its progress for the remaining waiters.
            Phase::Watching(Watch { opened: Some(_), .. }) => {
                self.list_acquired_shards();
                self.serve_waiters();
            }
            // A response or a timer is pending, and will cause the next message.
            Phase::Watching(Watch { opened: None, .. }) | Phase::Listing(_) | Phase::BackingOff(..) => {}
        }

        // The cache can count as stalled only while it waits for the server, and not because it is merely quiet. An
        // informer that expects to lose its access may fail for good.
        let is_failing = self.is_failing && !self.reflector.tolerate_forbidden;
        let is_opening = matches!(self.phase, Phase::Watching(Watch { opened: None, .. }));
        self.stall.set_waiting(is_failing || is_opening || self.waiters.is_requesting() || self.acquired.is_some());
    }

    fn set_holdings(&mut self, holdings: &Holdings) {
        let lost = self.replica.set_holdings(holdings);
        // Events of lost shards are harmless for a while.
        if lost && let Phase::Watching(watch) = &mut self.phase {
            watch.reopen_timer.set(Some(Instant::now() + REOPEN_DELAY));
        }
    }

    /// Schedules the retry of a failed list or watch.
    fn on_error(&mut self, verb: Verb, error: &Error) {
        let has_synced = self.revision() != UNSYNCED;
        self.reflector.log_failure(error, has_synced);

        // A watch can resume only from a revision that the server still has.
        let must_list = error.is_gone() || !has_synced;
        self.back_off(if must_list { Verb::List } else { verb });
    }

    fn back_off(&mut self, next: Verb) {
        let mut timer = Timer::default();
        timer.start(self.backoff.next_delay());
        self.phase = Phase::BackingOff(timer, next);
        self.is_failing = true;
        self.waiters.request_lost();
    }

    // --- lists

    fn list(&mut self) {
        self.acquired = None;
        self.waiters.request_sent();
        self.phase =
            Phase::Listing(offload(&self.runtime, self.reflector.clone().list(self.replica.shard_revisions())));
    }

    fn on_listed(&mut self, listing: Listing) {
        let revision = listing.revision;
        self.replica.apply_list(listing);
        self.waiters.request_finished(revision);
        self.on_received();
        self.watch();
    }

    fn list_acquired_shards(&mut self) {
        let missing = self.replica.shard_revisions().unsynced_shards();
        // Shards that were lost again must not delay the others.
        self.acquired.take_if(|(shards, _)| !shards.iter().any(|shard| missing.contains(shard)));
        if self.acquired.is_none() && !missing.is_empty() {
            let list = self.reflector.clone().list_unsynced_shards(self.replica.shard_revisions());
            self.acquired = Some((missing, offload(&self.runtime, list)));
        }
    }

    // --- watches

    /// Opens a watch of the listed shards from their revision. It replaces the current watch, if there is one.
    fn watch(&mut self) {
        // If every listed shard was lost, the informer stays idle, and `advance` lists the new ones.
        self.phase = Phase::Idle;
        if self.replica.shard_revisions().shards().next().is_none() {
            return;
        }

        // A progress request on the previous watch will get no response, so it must be sent again.
        self.waiters.request_lost();

        // The watch decodes its events on the service's runtime, and not on this actor's thread. Its result follows
        // its last events as one more update.
        let (sender, receiver) = mpsc::channel(DECODE_BUFFER);
        let task = offload(&self.runtime, self.reflector.clone().watch(self.replica.shard_revisions(), sender));
        let updates = ReceiverStream::new(receiver).chain(stream::once(task.map(WatchUpdate::Closed))).boxed();

        self.phase = Phase::Watching(Watch {
            updates,
            opened: None,
            progress: None,
            progress_timer: Timer::default(),
            probe_timer: Timer::default(),
            reopen_timer: Timer::default(),
        });
    }

    /// Handles the opening of the current watch, a batch of its events, or its end.
    fn on_watch_update(&mut self, update: WatchUpdate) {
        let Phase::Watching(watch) = &mut self.phase else { return };

        match update {
            WatchUpdate::Opened(progress) => {
                watch.opened = Some(Instant::now());
                watch.progress = progress;

                // Over REST, which has no progress requests, the server has accepted the watch by now. Over gRPC only
                // a response shows that it works, so after a failure the watch is probed at once.
                if watch.progress.is_none() {
                    self.is_failing = false;
                }
                watch.probe_after(if self.is_failing { Duration::ZERO } else { self.probe_delay });
            }
            WatchUpdate::Events(events) => {
                // The watch is alive, so the next probe is postponed.
                watch.probe_after(self.probe_delay);
                self.apply(events);
            }
            // The server ends every watch after its timeout, and the next one resumes there. One that ends at once
            // counts as failed, so that it is not reopened in a tight loop.
            WatchUpdate::Closed(Ok(())) => {
                let has_lasted = watch.opened.is_some_and(|opened| opened.elapsed() >= MIN_WATCH_DURATION);
                if has_lasted { self.watch() } else { self.back_off(Verb::Watch) }
            }
            WatchUpdate::Closed(Err(error)) => self.on_error(Verb::Watch, &error),
        }
    }

    /// Applies a batch of watch events to the cache.
    fn apply(&mut self, events: Vec<WatchEvent>) {
        let mut progress = Vec::new();
        for event in &events {
            if let WatchEvent::Progress(revision) = event {
                progress.push(*revision);
            }
        }

        // Callers that have requested progress are released only once the events are in the store.
        self.replica.apply(events);
        for revision in progress {
            self.waiters.request_finished(revision);
        }
        self.on_received();
    }

    fn on_received(&mut self) {
        self.backoff.reset();
        self.is_failing = false;
        // Events of the other shards do not bring an acquired one closer.
        if self.acquired.is_none() {
            self.stall.advanced();
        }
    }

    // --- waiters

    /// Requests progress at once for callers that wait for the server's current revision, and for those that wait for a
    /// given one if no event reaches it soon.
    fn serve_waiters(&mut self) {
        if self.waiters.has_refreshes() {
            self.request_progress();
        }
        let Phase::Watching(watch) = &mut self.phase else { return };
        if self.waiters.is_empty() || self.waiters.is_requesting() {
            watch.progress_timer.set(None);
        } else {
            watch.progress_timer.start(if watch.progress.is_some() { PROGRESS_DELAY } else { RELIST_DELAY });
        }
    }

    fn request_progress(&mut self) {
        let Phase::Watching(watch) = &mut self.phase else { return };
        if self.waiters.is_requesting() {
            return;
        }
        match watch.progress.as_ref().map(|progress| progress.request()) {
            Some(true) => self.waiters.request_sent(),
            // The transport is congested or the watch is ending.
            Some(false) => watch.probe_after(PROGRESS_DELAY),
            // Over REST, only a list reveals the server's revision.
            None => self.list(),
        }
    }
}

// === impl Watch ===

impl Watch {
    /// Requests progress unless something is received within `delay`. Over REST that would take a list.
    fn probe_after(&mut self, delay: Duration) {
        self.probe_timer.set(self.progress.as_ref().map(|_| Instant::now() + delay));
    }

    fn poll_input(&mut self, cx: &mut task::Context<'_>) -> Poll<Input> {
        if self.reopen_timer.poll_expired(cx) {
            return Poll::Ready(Input::Due(Verb::Watch));
        }
        if self.progress_timer.poll_expired(cx) || self.probe_timer.poll_expired(cx) {
            return Poll::Ready(Input::ProgressDue);
        }
        self.updates.poll_next_unpin(cx).map(|update| Input::Watched(update.unwrap_or(WatchUpdate::Closed(Ok(())))))
    }
}
