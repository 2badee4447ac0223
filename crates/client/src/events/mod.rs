//! Records Events.
//!
//! As upstream, a repeated event increments one object's count, many similar events are aggregated, and events about one
//! object are rate-limited. Callers never wait. An event is dropped if it cannot be written in time or the queue is full,
//! and `trireme_events_dropped_total` counts both cases.

mod correlate;
mod name;
mod series;

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::Instrument as _;
use trireme_telemetry::{Parent, TraceParent};

use crate::backoff::Backoff;
use crate::client::Client;
use crate::clock::Clock;
use crate::error::Error;
use crate::object::Known;
use crate::params::{Patch, PatchParams, PostParams};
use crate::tasks::Tasks;
pub use series::SeriesRecorder;

use correlate::{Correlation, Correlator};

/// The annotation with an event's trace ID, if that is enabled.
const TRACE_ID: &str = "trireme.dev/trace-id";
/// The queue's capacity. Further events are dropped.
const WAITING: usize = 1000;
/// How long an event that the server rejects may block the queue. The fault is probably its own, and the next may
/// succeed.
const FAILING: Duration = Duration::from_secs(5);
/// How long to retry while the server is unreachable: upstream's twelve attempts, ten seconds apart.
const AWAY: Duration = Duration::from_secs(120);

/// The type of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventType {
    /// Expected behavior.
    Normal,
    /// A possible problem.
    Warning,
}

impl EventType {
    /// The name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            EventType::Normal => "Normal",
            EventType::Warning => "Warning",
        }
    }
}

#[derive(Debug)]
struct Message {
    object: ObjectReference,
    kind: EventType,
    reason: String,
    text: String,
    time: Timestamp,
    /// See [`name::moment`].
    moment: i64,
    span: Option<TraceParent>,
}

/// Records events of one component. Cheap to clone.
#[derive(Debug, Clone)]
pub struct EventRecorder {
    send: mpsc::Sender<Message>,
    clock: Clock,
}

impl EventRecorder {
    /// A recorder of `component` ("deployment-controller") on `host` (empty for what has no node).
    #[must_use]
    pub fn new(client: &Client, component: &str, host: &str, clock: &Clock, tasks: &Tasks) -> Self {
        let (send, receive) = mpsc::channel(WAITING);
        let writer = Writer {
            client: client.clone(),
            source: EventSource {
                component: Some(component.to_owned()),
                host: Some(host.to_owned()).filter(|h| !h.is_empty()),
            },
            correlator: Correlator::default(),
        };
        tasks.spawn("events", writer.run(receive));
        Self { send, clock: clock.clone() }
    }

    /// Records an event about an object.
    pub fn event<K: Known>(&self, object: &K, kind: EventType, reason: &str, text: impl Into<String>) {
        self.event_for(reference(object), kind, reason, text);
    }

    /// Records an event about a referenced object.
    pub fn event_for(&self, object: ObjectReference, kind: EventType, reason: &str, text: impl Into<String>) {
        let message = Message {
            object,
            kind,
            reason: reason.to_owned(),
            text: text.into(),
            time: self.clock.now_seconds(),
            moment: name::moment(self.clock.now()),
            span: trireme_telemetry::current(),
        };
        if self.send.try_send(message).is_err() {
            dropped();
        }
    }
}

/// The reference of an object.
#[must_use]
pub fn reference<K: Known>(object: &K) -> ObjectReference {
    let (resource, meta) = (K::resource(), object.meta());
    ObjectReference {
        api_version: Some(resource.api_version()),
        kind: Some(resource.kind),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        resource_version: meta.resource_version.clone(),
        field_path: None,
    }
}

struct Writer {
    client: Client,
    source: EventSource,
    correlator: Correlator,
}

impl Writer {
    async fn run(mut self, mut messages: mpsc::Receiver<Message>) {
        while let Some(message) = messages.recv().await {
            let span = span_of(message.span);
            self.write(message).instrument(span).await;
        }
    }

    async fn write(&mut self, message: Message) {
        let key = correlate::key(&message.object, message.kind.as_str(), &message.reason);
        let Some(told) = self.correlator.tell(&key, &message.text, message.time) else { return };
        let name = name::of(message.object.name.as_deref().unwrap_or_default(), message.moment);
        let mut tries = Tries::begin();
        loop {
            match tries.limit(self.try_write(&message, &told, &name)).await {
                Ok(written) => {
                    self.correlator.written(&key, &told, written.metadata.name.unwrap_or_default());
                    return;
                }
                Err(error) if error.is_outcome_unknown() => {
                    if !tries.again(&error, &message.reason).await {
                        return;
                    }
                }
                // The name is unique, so an earlier attempt succeeded and only its response was lost.
                Err(error) if tries.tried > 0 && error.is_already_exists() => {
                    self.correlator.written(&key, &told, name);
                    return;
                }
                Err(error) => return tell_refusal(&error, &message.reason),
            }
        }
    }

    async fn try_write(&self, message: &Message, told: &Correlation, name: &str) -> Result<Event, Error> {
        let namespace = namespace_of(&message.object);
        let events = self.client.namespaced::<Event>(&namespace);
        let annotations = annotations(&self.client, message.span);
        if let Some(known) = &told.name {
            let patch = json!({
                "metadata": {"annotations": annotations},
                "count": told.count,
                "lastTimestamp": Time(message.time),
                "message": told.text,
            });
            match events.patch(known, &PatchParams::default(), &Patch::Strategic(patch)).await {
                // It has expired, so create a new one.
                Err(error) if error.is_not_found() => {}
                other => return other,
            }
        }
        let time = Some(Time(message.time));
        let event = Event {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                namespace: Some(namespace),
                annotations: Some(annotations).filter(|all| !all.is_empty()),
                ..ObjectMeta::default()
            },
            involved_object: message.object.clone(),
            reason: Some(message.reason.clone()),
            message: Some(told.text.clone()),
            type_: Some(message.kind.as_str().to_owned()),
            source: Some(self.source.clone()),
            reporting_component: self.source.component.clone(),
            reporting_instance: self.source.host.clone(),
            first_timestamp: time.clone(),
            last_timestamp: time,
            count: Some(told.count),
            ..Event::default()
        };
        events.create(&PostParams::default(), &event).await
    }
}

/// Events about cluster-scoped objects go to the default namespace.
fn namespace_of(object: &ObjectReference) -> String {
    object.namespace.clone().filter(|n| !n.is_empty()).unwrap_or_else(|| "default".to_owned())
}

/// The annotations that link an event to its span.
fn annotations(client: &Client, span: Option<TraceParent>) -> BTreeMap<String, String> {
    let named = span.filter(|_| client.config().event_trace_ids);
    named.map(|span| (TRACE_ID.to_owned(), span.trace_id().to_string())).into_iter().collect()
}

/// A span in the trace of the recording operation, if it has one.
fn span_of(parent: Option<TraceParent>) -> tracing::Span {
    match parent {
        Some(parent) => trireme_telemetry::start("record event", Parent::Remote(parent), &[]),
        None => tracing::Span::none(),
    }
}

fn dropped() {
    metrics::counter!("trireme_events_dropped_total").increment(1);
}

/// The attempts to write one event.
struct Tries {
    began: Instant,
    wait: Backoff,
    tried: u32,
}

impl Tries {
    fn begin() -> Self {
        let wait = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
        Self { began: Instant::now(), wait, tried: 0 }
    }

    /// Limits one attempt, so that an unresponsive server blocks no longer than a failing one.
    async fn limit<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        tokio::time::timeout(FAILING, call).await.unwrap_or_else(|_| Err(Error::disconnected("no answer")))
    }

    /// Waits before the next attempt. Returns false if the event is dropped instead.
    async fn again(&mut self, error: &Error, reason: &str) -> bool {
        self.tried += 1;
        let (patience, wait) = (if error.status().is_some() { FAILING } else { AWAY }, self.wait.wait());
        if self.began.elapsed() + wait > patience {
            tracing::info!(%error, reason, tried = self.tried, "dropped an event");
            dropped();
            return false;
        }
        tokio::time::sleep(wait).await;
        true
    }
}

/// Logs a rejection, except by a terminating namespace, which is expected.
fn tell_refusal(error: &Error, reason: &str) {
    if !error.is_namespace_terminating() && !error.is_not_found() {
        tracing::info!(%error, reason, "the API server rejected an event");
    }
}

#[cfg(test)]
mod tests {
    use trireme_machinery::status::Status;

    use super::*;

    async fn given_up_after(error: impl Fn() -> Error) -> Duration {
        let begun = Instant::now();
        let mut tries = Tries::begin();
        while tries.again(&error(), "Reason").await {}
        begun.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn an_event_that_fails_holds_nobody_up_for_long() {
        let failing = given_up_after(|| Status::internal("no").into()).await;
        assert!(failing <= FAILING && failing > FAILING / 4, "{failing:?}");
        let away = given_up_after(|| Error::disconnected("gone")).await;
        assert!(
            away <= AWAY && away > AWAY - Duration::from_secs(20),
            "a restart of the server is waited for: {away:?}"
        );
        let tries = Tries::begin();
        let silent = tries.limit(std::future::pending::<Result<(), Error>>());
        assert!(silent.await.unwrap_err().is_outcome_unknown());
    }
}
