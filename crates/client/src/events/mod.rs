//! Records Events.
//!
//! As upstream, a repeated event increments one object's count, many similar events are aggregated, and events about one
//! object are rate-limited. Callers never wait. An event is dropped if it cannot be written in time or the queue is full,
//! and `trireme_events_dropped_total` counts both cases.

mod common;
mod correlate;
mod name;
mod series;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde_json::json;
use tokio::sync::mpsc;
use tracing::Instrument as _;
use trireme_telemetry::TraceParent;

use crate::client::Client;
use crate::clock::Clock;
use crate::error::Error;
use crate::object::Known;
use crate::params::{Patch, PatchParams, PostParams};
use crate::tasks::Tasks;
pub use common::{EventType, reference};
pub use series::SeriesRecorder;

use common::{Tries, WAITING, annotations, dropped, namespace_of, span_of, tell_refusal};
use correlate::{Correlation, Correlator};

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
