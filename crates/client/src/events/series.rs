//! Events of `events.k8s.io`, which the scheduler uses. They have a microsecond timestamp and an action but no first
//! and last timestamps, and repetitions form a series.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use actix::{Actor, ActorContext as _, AsyncContext as _, Context, Handler, Message};
use futures::StreamExt as _;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::{Event, EventSeries};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use serde_json::json;
use tokio::sync::mpsc;
use trireme_service::actor;
use trireme_telemetry::TraceParent;

use super::common::{EventType, Retries, count_dropped, log_rejection, namespace_of, reference, trace_annotations};
use super::name;
use super::queue::{self, Queue};
use crate::client::Client;
use crate::clock::Clock;
use crate::error::Error;
use crate::object::TypedResource;
use crate::params::{Patch, PatchParams, PostParams};
use crate::tasks::Tasks;

/// A series ends after this long without an event. This is also the check interval.
const FINISH_TIMEOUT: SignedDuration = SignedDuration::from_mins(6);
/// An ongoing series is rewritten this often, so that it does not expire.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30 * 60);
/// The size of the cache.
const CACHE_SIZE: usize = 4096;
/// The maximum number of writes in flight. One at a time would fall behind a burst of bindings.
const MAX_CONCURRENT_WRITES: usize = 100;

/// Records events of `events.k8s.io`. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SeriesRecorder {
    sender: mpsc::Sender<Box<QueuedEvent>>,
    clock: Clock,
    controller: Arc<str>,
    instance: Arc<str>,
}

/// A queued event.
#[derive(Debug)]
struct QueuedEvent {
    event: Event,
    parent: Option<TraceParent>,
    may_repeat: bool,
}

impl SeriesRecorder {
    /// A recorder of `controller` ("default-scheduler"), which runs as `instance` ("default-scheduler-host").
    #[must_use]
    pub fn new(client: &Client, controller: &str, instance: &str, clock: &Clock, tasks: &Tasks) -> Self {
        let (client, writer_clock) = (client.clone(), clock.clone());
        let sender = queue::spawn_writer(tasks, move |queue| Writer {
            client: client.clone(),
            clock: writer_clock.clone(),
            queue,
            recent: RecentSeries::default(),
            due: Vec::new(),
            writes: FuturesUnordered::new(),
        });
        Self { sender, clock: clock.clone(), controller: controller.into(), instance: instance.into() }
    }

    /// Records the result of `action` on an object. `related` is a second object involved.
    pub fn event<K: TypedResource>(
        &self,
        object: &K,
        related: Option<ObjectReference>,
        kind: EventType,
        reason_and_action: (&str, &str),
        note: impl Into<String>,
    ) {
        self.record(Event { related, ..self.build(object, kind, reason_and_action, note.into()) }, true);
    }

    /// Like [`Self::event`], for an event that an object gets only once. It is not cached to detect repetitions.
    pub fn unique_event<K: TypedResource>(
        &self,
        object: &K,
        kind: EventType,
        reason_and_action: (&str, &str),
        note: String,
    ) {
        self.record(self.build(object, kind, reason_and_action, note), false);
    }

    fn record(&self, event: Event, may_repeat: bool) {
        if self
            .sender
            .try_send(Box::new(QueuedEvent { event, parent: trireme_telemetry::current(), may_repeat }))
            .is_err()
        {
            count_dropped();
        }
    }

    fn build<K: TypedResource>(
        &self,
        object: &K,
        kind: EventType,
        (reason, action): (&str, &str),
        note: String,
    ) -> Event {
        let (regarding, now) = (reference(object), self.clock.now());
        Event {
            metadata: ObjectMeta {
                name: Some(name::generate(regarding.name.as_deref().unwrap_or_default(), name::unique_nanos(now))),
                namespace: Some(namespace_of(&regarding)),
                ..ObjectMeta::default()
            },
            event_time: Some(MicroTime(now)),
            reporting_controller: Some(self.controller.to_string()),
            reporting_instance: Some(self.instance.to_string()),
            action: Some(action.to_owned()),
            reason: Some(reason.to_owned()),
            regarding: Some(regarding),
            note: Some(note),
            type_: Some(kind.as_str().to_owned()),
            ..Event::default()
        }
    }
}

/// The recent events, to detect repetitions. No I/O.
#[derive(Debug, Default)]
struct RecentSeries(HashMap<String, Event>);

impl RecentSeries {
    /// Returns the event if it must be written: its first occurrence, and the start of a series. Later ones are only
    /// counted.
    fn observe(&mut self, event: Event, now: Timestamp) -> Option<Event> {
        let key = series_key(&event);
        let Some(existing) = self.0.get_mut(&key) else {
            self.0.insert(key, event.clone());
            return Some(event);
        };
        let count = existing.series.as_ref().map(|series| series.count);
        let series = EventSeries { count: count.unwrap_or(1).saturating_add(1), last_observed_time: MicroTime(now) };
        existing.series = Some(series);
        count.is_none().then(|| existing.clone())
    }

    /// Drops finished entries, and returns the series among them whose final count must be written.
    fn take_finished(&mut self, now: Timestamp) -> Vec<Event> {
        self.remove(|last_seen| last_seen.is_none_or(|at| now.duration_since(at) > FINISH_TIMEOUT))
    }

    /// If the cache is full, drops its older half and returns the series among them, like [`Self::take_finished`].
    fn make_room(&mut self) -> Vec<Event> {
        if self.0.len() < CACHE_SIZE {
            return Vec::new();
        }
        let mut times: Vec<_> = self.0.values().map(last_seen).collect();
        let (_, &mut median, _) = times.select_nth_unstable(CACHE_SIZE / 2);
        self.remove(|last_seen| last_seen <= median)
    }

    fn remove(&mut self, is_old: impl Fn(Option<Timestamp>) -> bool) -> Vec<Event> {
        let removed = self.0.extract_if(|_, event| is_old(last_seen(event))).map(|(_, event)| event);
        removed.filter(|event| event.series.is_some()).collect()
    }

    fn ongoing(&self) -> Vec<Event> {
        self.0.values().filter(|event| event.series.is_some()).cloned().collect()
    }
}

fn last_seen(event: &Event) -> Option<Timestamp> {
    let last = event.series.as_ref().map(|series| &series.last_observed_time).or(event.event_time.as_ref());
    last.map(|time| time.0)
}

/// A key that is equal for events which differ only in time and message.
fn series_key(event: &Event) -> String {
    json!([event.type_, event.action, event.reason, event.regarding, event.related]).to_string()
}

/// The actor that tracks series and writes events.
struct Writer {
    client: Client,
    clock: Clock,
    queue: Queue<Box<QueuedEvent>>,
    recent: RecentSeries,
    /// The series whose counts wait to be written.
    due: Vec<Event>,
    writes: FuturesUnordered<LocalBoxFuture<'static, ()>>,
}

#[derive(Message)]
#[rtype(result = "()")]
enum Input {
    Recorded(Box<QueuedEvent>),
    SeriesDue(Box<Event>),
    /// The recorder has been dropped, and all of its events are written.
    Drained,
}

impl Writer {
    fn poll_input(&mut self, cx: &mut task::Context<'_>) -> Poll<Input> {
        while self.writes.poll_next_unpin(cx) == Poll::Ready(Some(())) {}
        if self.writes.len() >= MAX_CONCURRENT_WRITES {
            return Poll::Pending;
        }
        if let Some(event) = self.due.pop() {
            return Poll::Ready(Input::SeriesDue(Box::new(event)));
        }
        match task::ready!(self.queue.poll_next(cx)) {
            Some(queued) => Poll::Ready(Input::Recorded(queued)),
            None if self.writes.is_empty() => Poll::Ready(Input::Drained),
            None => Poll::Pending,
        }
    }

    fn start_write(&mut self, event: Event, parent: Option<TraceParent>) {
        self.writes.push(Box::pin(crate::context::continuing(parent, write(self.client.clone(), event))));
    }
}

impl Actor for Writer {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.run_interval(FINISH_TIMEOUT.unsigned_abs(), |writer, _| {
            writer.due.extend(writer.recent.take_finished(writer.clock.now()));
        });
        context.run_interval(REFRESH_INTERVAL, |writer, _| writer.due.extend(writer.recent.ongoing()));
        // Spawned last, so that it is polled after the intervals have added to `due`.
        actor::poll_inputs(context, Self::poll_input);
    }
}

impl Handler<Input> for Writer {
    type Result = ();

    fn handle(&mut self, input: Input, context: &mut Context<Self>) {
        match input {
            Input::Recorded(queued) => {
                let QueuedEvent { mut event, parent, may_repeat } = *queued;
                event.metadata.annotations =
                    Some(trace_annotations(&self.client, parent)).filter(|map| !map.is_empty());
                let event = if may_repeat { self.recent.observe(event, self.clock.now()) } else { Some(event) };
                if let Some(event) = event {
                    self.start_write(event, parent);
                }
                self.due.extend(self.recent.make_room());
            }
            Input::SeriesDue(event) => self.start_write(*event, None),
            Input::Drained => context.stop(),
        }
    }
}

async fn write(client: Client, event: Event) {
    let (mut retries, reason) = (Retries::new(), event.reason.as_deref().unwrap_or_default());
    loop {
        match retries.with_timeout(try_write(&client, &event)).await {
            Ok(_) => return,
            Err(error) if should_retry(&error, &event) => {
                if !retries.wait_for_retry(&error, reason).await {
                    return;
                }
            }
            // The name is unique, so it has been written already.
            Err(error) if error.is_already_exists() => return,
            Err(error) => return log_rejection(&error, reason),
        }
    }
}

async fn try_write(client: &Client, event: &Event) -> Result<Event, Error> {
    let events = client.namespaced::<Event>(event.metadata.namespace.as_deref().unwrap_or_default());
    if let Some(series) = &event.series {
        let patch = Patch::Strategic(json!({ "series": series }));
        let name = event.metadata.name.as_deref().unwrap_or_default();
        match events.patch(name, &PatchParams::default(), &patch).await {
            // It has expired, so create a new one.
            Err(error) if error.is_not_found() => {}
            other => return other,
        }
    }
    events.create(&PostParams::default(), event).await
}

fn should_retry(error: &Error, event: &Event) -> bool {
    // The first event of a series can be created between the series' patch and its create.
    error.is_outcome_unknown() || error.is_too_many_requests() || error.is_already_exists() && event.series.is_some()
}

#[cfg(test)]
mod tests {
    use trireme_machinery::status::Status;

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + second).unwrap()
    }

    fn event(note: &str, pod: &str) -> Event {
        Event {
            event_time: Some(MicroTime(at(0))),
            regarding: Some(ObjectReference { name: Some(pod.into()), ..ObjectReference::default() }),
            note: Some(note.into()),
            ..Event::default()
        }
    }

    #[test]
    fn a_full_cache_evicts_the_oldest_series_with_their_counts() {
        let mut recent = RecentSeries::default();
        for (second, pod) in (0..CACHE_SIZE as i64).map(|n| (n, n.to_string())) {
            assert!(recent.make_room().is_empty());
            for _ in 0..5 {
                recent.observe(event("x", &pod), at(second));
            }
        }
        let evicted = recent.make_room();
        assert_eq!((evicted.len(), recent.0.len()), (CACHE_SIZE / 2 + 1, CACHE_SIZE / 2 - 1));
        assert!(evicted.iter().all(|event| event.series.as_ref().is_some_and(|series| series.count == 5)));
        let newest = (CACHE_SIZE - 1).to_string();
        assert!(recent.observe(event("x", &newest), at(5000)).is_none(), "it is still only counted");
    }

    #[test]
    fn repeated_events_form_a_series() {
        let mut recent = RecentSeries::default();
        assert_eq!(recent.observe(event("x", "a"), at(0)), Some(event("x", "a")));
        let written = recent.observe(event("y", "a"), at(1)).unwrap();
        assert_eq!(written.note.as_deref(), Some("x"), "the first event's note is kept");
        assert_eq!(written.series, Some(EventSeries { count: 2, last_observed_time: MicroTime(at(1)) }));
        assert_eq!(recent.observe(event("x", "a"), at(2)), None, "only counted");
        assert!(recent.observe(event("x", "b"), at(2)).is_some(), "another object");
        assert_eq!(recent.ongoing().len(), 1);
    }

    #[test]
    fn a_series_is_retried_if_its_first_event_was_created_meanwhile() {
        let error = |code: u16, reason: &str| {
            let status: Status = serde_json::from_value(json!({"code": code, "reason": reason})).unwrap();
            Error::from(status)
        };
        let series = Some(EventSeries { count: 2, last_observed_time: MicroTime(at(1)) });
        let (first, second) = (event("x", "a"), Event { series, ..event("x", "a") });
        assert!(should_retry(&error(409, "AlreadyExists"), &second));
        assert!(!should_retry(&error(409, "AlreadyExists"), &first));
        assert!(should_retry(&error(429, "TooManyRequests"), &first));
        assert!(!should_retry(&error(403, "Forbidden"), &second));
    }

    #[test]
    fn a_series_ends_with_its_last_count() {
        let mut recent = RecentSeries::default();
        for second in 0..5 {
            recent.observe(event("x", "a"), at(second));
        }
        recent.observe(event("x", "b"), at(5));
        assert_eq!(recent.take_finished(at(300)), [], "both may still continue");
        let finished = recent.take_finished(at(365));
        assert_eq!(finished.into_iter().map(|event| event.series.unwrap().count).collect::<Vec<_>>(), [5]);
        assert!(recent.observe(event("x", "a"), at(366)).unwrap().series.is_none(), "starts a new series");
    }
}
