//! Watch: streams the events of a selection.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{Mutex, oneshot, watch};
use tokio::time::{Instant, Sleep, sleep_until, timeout_at};
use trireme_kinds::Kind;
use trireme_machinery::status::Status;
use trireme_service::tasks;

use super::converted_selection::{UnfilteredEvents, prefilter};
use super::engine::{Engine, Target};
use super::limit::Permit;
use super::read::Freshness;
use super::testing::WatchFaults;
use super::versions;
use crate::cache::{Cache, Change, Dispatch, Event, Head, Selection, Subscription, WatchStart, queue};
use crate::conversion::{Converter, uses_webhook};
use crate::flowcontrol::WatchGuard;
use crate::input::options::ListOptions;
use crate::types::audit::AuditGuard;
use crate::types::{Context, Stored};

/// How often a watcher that wants bookmarks gets one.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);
/// How long before its end a watch sends a last bookmark.
const FINAL_BOOKMARK_LEAD: Duration = Duration::from_secs(2);

/// How long after its timeout a watch may still be blocked on a client that does not read.
const STALL_GRACE: Duration = Duration::from_secs(5);
/// The maximum duration of a watch: one year.
const MAX_DURATION: Duration = Duration::from_hours(365 * 24);

/// An item of a watch stream.
#[derive(Debug, Clone)]
pub(crate) enum WatchItem {
    /// An event. For an object that left the selection, its last matching version with the event's revision.
    Event(Change, Arc<Stored>),
    /// Everything up to this revision was sent; the flag marks the end of the initial events.
    Bookmark(i64, bool),
    /// The response to a progress request: everything up to this revision was sent.
    Progress(i64),
    /// The error that ends the watch.
    Error(Box<Status>),
}

/// A running watch.
pub(crate) struct Watcher {
    /// The kind in the requested version.
    pub(crate) kind: Arc<Kind>,
    /// Whether the client reads causes [as an annotation](super::cause_annotation).
    pub(crate) annotates_causes: bool,
    head_rx: watch::Receiver<Head>,
    buffer: VecDeque<WatchItem>,
    events: queue::Receiver,
    /// Everything up to this revision was delivered or is in `buffer`.
    revision: i64,
    /// The revision of the last event that was taken from `events`.
    last_event_revision: i64,
    deadline: Instant,
    /// When the next bookmark is due.
    bookmark_at: Option<Instant>,
    /// The timer for the end or the next bookmark. It is reused so that an event does not create a timer per watcher.
    timer: Pin<Box<Sleep>>,
    /// The number of unanswered progress requests, and the revision that they wait for.
    progress_requests: u64,
    progress_revision: i64,
    ended: bool,
    /// Set if a webhook converts the objects.
    converter: Option<Converter>,
    /// Buffers events whose selected fields are known only after webhook conversion.
    unfiltered: Option<UnfilteredEvents>,
    /// Counts this watch, since writes cost more the more watchers there are.
    pub(super) flow_guard: Option<WatchGuard>,
    /// Records the watch's end.
    pub(super) audit_guard: Option<AuditGuard>,
    /// Dropped once the initial events have been delivered.
    initial_events_sent: Option<oneshot::Sender<()>>,
    /// Set if Faults are enabled. The lock only lets them be awaited together with the next event.
    faults: Option<Arc<Mutex<WatchFaults>>>,
    /// The number of buffered items that no Fault holds back.
    released: usize,
    _open: OpenWatch,
}

/// Counts a watch in `apiserver_longrunning_requests` for as long as it exists.
struct OpenWatch(metrics::Gauge);

// === impl OpenWatch ===

impl OpenWatch {
    fn new(kind: &Kind) -> Self {
        let gauge = metrics::gauge!("apiserver_longrunning_requests", "resource" => kind.storage.clone());
        gauge.increment(1);
        Self(gauge)
    }
}

impl Drop for OpenWatch {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}

// === impl Engine ===

impl Engine {
    /// Starts a watch. A revision error is delivered as its first item, as Kubernetes clients expect.
    pub(crate) async fn watch_objects(
        &self,
        context: &Context,
        target: &Target,
        options: &ListOptions,
    ) -> Result<Watcher, Status> {
        let selection = Arc::new(self.selection(target, options)?);
        let prefilter = prefilter(&target.kind, &selection).map(Arc::new);
        let subscribed_selection = prefilter.as_ref().unwrap_or(&selection);
        let (start, freshness) = start_position(options);
        self.wait_for_freshness(context, freshness).await?;
        let start = start.unwrap_or_else(|| WatchStart::After(self.cache.head().revision));
        let subscribed = self.cache.subscribe(&target.kind.storage, subscribed_selection.clone(), start).await?;
        // Checked after subscribing. An object that becomes unreadable later ends the watch.
        if let Some((snapshot, _)) = self.cache.snapshot(&target.kind.storage) {
            snapshot.check_readable(subscribed_selection)?;
        }
        let requested_timeout =
            options.timeout.filter(|timeout| !timeout.is_zero()).map(|timeout| timeout.min(MAX_DURATION));
        let duration =
            requested_timeout.unwrap_or_else(|| self.min_watch_timeout.mul_f64(rand::rng().random_range(1.0..2.0)));
        let mut watcher = Watcher::new(target.kind.clone(), &self.cache, Instant::now() + duration);
        watcher.bookmark_at = options.allow_watch_bookmarks.then(|| next_bookmark(watcher.deadline));
        if uses_webhook(&target.kind) {
            watcher.converter = Some(self.components()?.converter.clone());
        }
        watcher.unfiltered = prefilter.is_some().then(|| UnfilteredEvents::new(selection.clone()));
        match subscribed {
            Err(too_old) => {
                let text = format!("too old resource version: {} ({})", too_old.requested, too_old.oldest);
                watcher.fail(Status::expired(text));
            }
            Ok(subscription) => watcher.attach(subscription, subscribed_selection, &selection, options).await?,
        }
        Ok(watcher)
    }
}

/// Returns where a watch starts, and how fresh the cache must be. `None` starts at the cache's latest revision by then.
fn start_position(options: &ListOptions) -> (Option<WatchStart>, Freshness) {
    match (options.send_initial_events, options.revision) {
        (Some(true), revision) => (Some(WatchStart::Now), Freshness::from_revision(revision)),
        (Some(false), None | Some(0)) => (None, Freshness::Linearizable),
        (None, None) => (Some(WatchStart::Now), Freshness::Linearizable),
        (None, Some(0)) => (Some(WatchStart::Now), Freshness::Any),
        (_, Some(revision)) => (Some(WatchStart::After(i64::try_from(revision).unwrap_or(i64::MAX))), Freshness::Any),
    }
}

// === impl Watcher ===

impl Watcher {
    /// Creates a watcher that yields nothing until `deadline`.
    fn new(kind: Arc<Kind>, cache: &Cache, deadline: Instant) -> Self {
        Self {
            _open: OpenWatch::new(&kind),
            kind,
            annotates_causes: false,
            head_rx: cache.watch_head(),
            buffer: VecDeque::new(),
            events: queue::channel().1,
            revision: 0,
            last_event_revision: 0,
            deadline,
            bookmark_at: None,
            timer: Box::pin(sleep_until(deadline)),
            progress_requests: 0,
            progress_revision: 0,
            ended: false,
            converter: None,
            unfiltered: None,
            flow_guard: None,
            audit_guard: None,
            initial_events_sent: None,
            faults: None,
            released: 0,
        }
    }

    /// Attaches a subscription: its initial objects, its backlog and its future events. The subscription is for
    /// `subscribed_selection`, which `selection` narrows.
    async fn attach(
        &mut self,
        subscription: Subscription,
        subscribed_selection: &Selection,
        selection: &Selection,
        options: &ListOptions,
    ) -> Result<(), Status> {
        if let Some(snapshot) = &subscription.snapshot {
            let mut objects: Vec<Arc<Stored>> = snapshot.select(subscribed_selection).cloned().collect();
            if let (Some(_), Some(converter)) = (&self.unfiltered, &self.converter) {
                objects = versions::to_requested_version(converter, &self.kind, objects).await?;
                objects.retain(|object| selection.selects(object));
            }
            self.buffer.extend(objects.into_iter().map(|object| WatchItem::Event(Change::Added, object)));
            if options.send_initial_events == Some(true) && options.allow_watch_bookmarks {
                self.buffer.push_back(WatchItem::Bookmark(subscription.revision, true));
            }
        }
        self.released = self.buffer.len();
        for (change, event) in subscription.backlog {
            self.enqueue(Dispatch::Event(change, event));
        }
        self.revision = subscription.revision;
        self.events = subscription.events;
        Ok(())
    }

    /// When a listener must drop this watcher. [`Self::next`] honours the timeout, but is not called while the client's
    /// connection is full.
    pub(crate) fn stall_deadline(&self) -> Instant {
        self.deadline + STALL_GRACE
    }

    /// Ends the watch with this error.
    fn fail(&mut self, status: Status) {
        self.buffer.push_back(WatchItem::Error(Box::new(status)));
        self.ended = true;
    }

    /// Requests `count` progress notifications once everything up to `revision` is delivered. Each request gets its own
    /// response, because clients count them.
    pub(crate) fn request_progress(&mut self, revision: i64, count: u64) {
        self.progress_requests += count;
        self.progress_revision = self.progress_revision.max(revision);
    }

    /// Whether a progress notification is outstanding.
    pub(crate) fn has_progress_requests(&self) -> bool {
        self.progress_requests > 0
    }

    /// Holds the request's slot until the initial events are delivered, unless the client does not read them in time.
    pub(super) fn hold_until_initial_events(&mut self, permit: Permit, deadline: Instant) {
        if self.buffer.is_empty() {
            return;
        }
        let (initial_events_sent, sent) = oneshot::channel();
        self.initial_events_sent = Some(initial_events_sent);
        tasks::detach(async move {
            let _ = timeout_at(deadline, sent).await;
            drop(permit);
        });
    }

    /// Returns the next item, or `None` at the end. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<WatchItem> {
        if let Some(faults) = self.faults.clone().filter(|_| self.released == 0) {
            Box::pin(self.wait_for_release(&faults)).await?;
        }
        let item = self.next_item().await;
        self.released = self.released.saturating_sub(1);
        item
    }

    /// Lets Faults affect everything after the initial events.
    pub(super) fn inject(&mut self, faults: WatchFaults) {
        self.faults = Some(Arc::new(Mutex::new(faults)));
    }

    /// Waits for items, and then until the Faults let them pass. Returns `None` at the end. Cancel safe.
    async fn wait_for_release(&mut self, faults: &Mutex<WatchFaults>) -> Option<()> {
        let mut faults = faults.lock().await;
        let mut outcome = tokio::select! {
            biased;
            error = faults.expired() => Err(error),
            item = self.next_item() => {
                self.buffer.push_front(item?);
                Ok(())
            }
        };
        if outcome.is_ok() {
            while let Ok(dispatch) = self.events.try_recv() {
                self.enqueue(dispatch);
            }
            outcome = timeout_at(self.deadline, faults.release()).await.ok()?;
        }
        if let Err(error) = outcome {
            self.buffer.clear();
            self.unfiltered = None;
            self.fail(error);
        }
        self.released = self.buffer.len();
        Some(())
    }

    async fn next_item(&mut self) -> Option<WatchItem> {
        loop {
            self.filter_converted().await;
            self.convert().await;
            if let Some(item) = self.buffer.pop_front() {
                return Some(item);
            }
            self.initial_events_sent = None;
            let now = Instant::now();
            if self.ended || self.deadline <= now {
                drop(self.audit_guard.take());
                return None;
            }
            // Everything dispatched before this revision was published is now in the channel.
            let head = self.head_rx.borrow_and_update().revision;
            match self.events.try_recv() {
                Ok(dispatch) => {
                    self.enqueue(dispatch);
                    continue;
                }
                // The watcher was too slow and was disconnected. It missed events up to that revision, so do not report
                // progress.
                Err(TryRecvError::Disconnected) => {
                    self.ended = true;
                    continue;
                }
                Err(TryRecvError::Empty) => {}
            }
            self.revision = self.revision.max(head);

            // An event is dispatched before its revision is published. In between, a bookmark would be older than that
            // event, and a client that resumed from it would get the event again.
            let is_published = self.revision >= self.last_event_revision;
            let is_bookmark_due = self.bookmark_at.is_some_and(|due| due <= now);
            if is_published && self.has_progress_requests() && self.progress_revision <= self.revision {
                self.progress_requests -= 1;
                return Some(WatchItem::Progress(self.revision));
            }
            if is_published && is_bookmark_due {
                self.bookmark_at = Some(next_bookmark(self.deadline));
                return Some(WatchItem::Bookmark(self.revision, false));
            }

            let waits_for_head = self.has_progress_requests() || is_bookmark_due;
            let due = match self.bookmark_at {
                Some(due) if !is_bookmark_due => due.min(self.deadline),
                _ => self.deadline,
            };
            if self.timer.deadline() != due {
                self.timer.as_mut().reset(due);
            }
            tokio::select! {
                biased;
                dispatch = self.events.recv() => match dispatch {
                    Some(dispatch) => self.enqueue(dispatch),
                    None => self.ended = true,
                },
                () = &mut self.timer => {}
                changed = self.head_rx.changed(), if waits_for_head => self.ended |= changed.is_err(),
            }
        }
    }

    /// Filters events by fields that are known only after webhook conversion. The events stay buffered until that
    /// completes.
    async fn filter_converted(&mut self) {
        let (Some(unfiltered), Some(converter)) = (&self.unfiltered, &self.converter) else { return };
        match unfiltered.filter_converted(converter, &self.kind).await {
            Ok(result) => self.buffer.extend(result.iter().map(|(change, event)| watch_item(*change, event))),
            Err(status) => self.fail(status),
        }
        self.unfiltered.iter_mut().for_each(UnfilteredEvents::clear);
    }

    /// Converts the buffered events to the requested version. They stay buffered until that completes.
    async fn convert(&mut self) {
        let Some(converter) = &self.converter else { return };
        // Later events were converted with this one, or will be when one of them reaches the front.
        if let Some(WatchItem::Event(_, first)) = self.buffer.front()
            && first.type_meta.api_version == self.kind.api_version()
        {
            return;
        }
        let stored = self.buffer.iter().filter_map(|item| match item {
            WatchItem::Event(_, stored) => Some(stored.clone()),
            _ => None,
        });
        match versions::to_requested_version(converter, &self.kind, stored.collect()).await {
            Ok(converted) => {
                let events = self.buffer.iter_mut().filter_map(|item| match item {
                    WatchItem::Event(_, stored) => Some(stored),
                    _ => None,
                });
                events.zip(converted).for_each(|(stored, converted)| *stored = converted);
            }
            Err(status) => {
                self.buffer = VecDeque::from([WatchItem::Error(Box::new(status))]);
                self.ended = true;
            }
        }
    }

    /// Returns the next item if one is ready.
    pub(crate) fn try_next(&mut self) -> Option<WatchItem> {
        if self.converter.is_some() || (self.faults.is_some() && self.released == 0) {
            return None;
        }
        self.released = self.released.saturating_sub(1);
        if self.buffer.is_empty()
            && !self.ended
            && let Ok(dispatch) = self.events.try_recv()
        {
            self.enqueue(dispatch);
        }
        self.buffer.pop_front()
    }

    fn enqueue(&mut self, dispatch: Dispatch) {
        match dispatch {
            Dispatch::Event(change, event) => {
                self.last_event_revision = event.revision;
                match &mut self.unfiltered {
                    Some(unfiltered) => unfiltered.push(event),
                    None => self.buffer.push_back(watch_item(change, &event)),
                }
            }
            Dispatch::Expired => {
                self.fail(Status::expired("The resourceVersion for the provided watch is too old."));
            }
        }
    }
}

/// Bookmarks come once a minute, and shortly before the end.
fn next_bookmark(deadline: Instant) -> Instant {
    let now = Instant::now();
    match deadline.checked_sub(FINAL_BOOKMARK_LEAD) {
        Some(last) if last > now => last.min(now + BOOKMARK_INTERVAL),
        _ => deadline + BOOKMARK_INTERVAL,
    }
}

fn watch_item(change: Change, event: &Event) -> WatchItem {
    WatchItem::Event(change, event.object_for(change))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use trireme_kinds::Registry;

    use super::*;
    use crate::cache::testing::{TIMEOUT, stored, synced_cache};
    use crate::storage::follow::Feed;

    /// A watcher of ConfigMaps, for a minute.
    fn watcher(cache: &Cache, events: queue::Receiver, revision: i64) -> Watcher {
        let kind = Registry::builtin().by_resource("", "v1", "configmaps").unwrap();
        Watcher { events, revision, ..Watcher::new(kind, cache, Instant::now() + TIMEOUT) }
    }

    /// A client that resumed after such a revision would never see the events it missed.
    #[tokio::test]
    async fn disconnected_watcher_gets_no_bookmark() {
        let (cache, _feed) = synced_cache(5).await;
        let (sender, events) = queue::channel();
        drop(sender);
        let mut watcher = watcher(&cache, events, 3);
        watcher.bookmark_at = Some(Instant::now());
        watcher.request_progress(4, 1);
        let item = watcher.next().await;
        assert!(item.is_none(), "{item:?}");
    }

    #[tokio::test]
    async fn bookmark_and_progress_are_not_older_than_a_delivered_event() {
        let (cache, feed) = synced_cache(5).await;
        let (sender, events) = queue::channel();
        let mut watcher = watcher(&cache, events, 5);
        watcher.bookmark_at = Some(Instant::now());
        watcher.request_progress(5, 1);

        // The cache has dispatched revision 6, but not published it yet.
        let event = Event::new(6, Arc::new(stored("/registry/configmaps/a/x", 6)), None, false);
        sender.try_send(Dispatch::Event(Change::Added, Arc::new(event))).unwrap();
        assert!(matches!(watcher.next().await, Some(WatchItem::Event(..))));
        assert!(watcher.next().now_or_never().is_none());

        feed.send(Feed::Progress(6)).await.unwrap();
        assert!(matches!(watcher.next().await, Some(WatchItem::Progress(6))));
        assert!(matches!(watcher.next().await, Some(WatchItem::Bookmark(6, false))));
    }

    #[tokio::test]
    async fn each_progress_request_gets_a_response() {
        let (cache, feed) = synced_cache(5).await;
        let selection = Arc::new(Selection::all("/registry/configmaps/"));
        let subscribed = cache.subscribe("configmaps", selection, WatchStart::Now).await.unwrap().unwrap();
        let mut watcher = watcher(&cache, subscribed.events, subscribed.revision);
        watcher.request_progress(7, 2);
        watcher.request_progress(8, 1);
        for revision in [7, 8] {
            feed.send(Feed::Progress(revision)).await.unwrap();
        }
        let mut responses = Vec::new();
        while responses.len() < 3
            && let Some(WatchItem::Progress(revision)) = watcher.next().await
        {
            responses.push(revision);
        }
        // All three arrive before the watch ends.
        assert_eq!(responses.len(), 3, "{responses:?}");
        assert!(responses.is_sorted() && responses[0] >= 7 && responses[2] >= 8, "{responses:?}");
    }

    #[tokio::test]
    async fn watch_times_out_despite_pending_events() {
        let (cache, _feed) = synced_cache(5).await;
        let (sender, events) = queue::channel();
        let mut watcher = watcher(&cache, events, 5);
        tokio::time::pause();
        tokio::time::advance(TIMEOUT + Duration::from_secs(1)).await;
        assert!(sender.try_send(Dispatch::Expired).is_ok());
        assert!(watcher.next().await.is_none());
    }
}
