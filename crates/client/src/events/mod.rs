//! Records Events.
//!
//! As in upstream, a repeated event increments one object's count, many similar events are aggregated, and events about
//! one object are rate-limited. Callers never wait. An event is dropped if it cannot be written in time or the queue is
//! full, and `trireme_events_dropped_total` counts both cases.

mod common;
mod correlate;
mod name;
mod queue;
mod series;

use std::sync::LazyLock;

use actix::{Actor, ActorContext as _, ActorFutureExt as _, AsyncContext as _, Context, Handler, WrapFuture as _};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde_json::json;
use tokio::sync::mpsc;
use trireme_service::actor;
use trireme_telemetry::TraceParent;

use crate::client::Client;
use crate::clock::Clock;
use crate::error::Error;
use crate::object::TypedResource;
use crate::params::{Patch, PatchParams, PostParams};
use crate::tasks::Tasks;
pub use common::{EventType, reference};
pub use series::SeriesRecorder;

use common::{Retries, count_dropped, log_rejection, namespace_of, trace_annotations};
use correlate::{Correlation, Correlator};
use queue::Queue;

#[derive(Debug)]
struct Message {
    object: ObjectReference,
    kind: EventType,
    reason: String,
    text: String,
    time: Timestamp,
    /// See [`name::unique_nanos`].
    unique_nanos: i64,
    span: Option<TraceParent>,
}

/// Records events of one component. Cheap to clone.
#[derive(Debug, Clone)]
pub struct EventRecorder {
    sender: mpsc::Sender<Message>,
    clock: Clock,
}

impl EventRecorder {
    /// A recorder of `component` ("deployment-controller") on `host` (empty if it does not run on a node).
    #[must_use]
    pub fn new(client: &Client, component: &str, host: &str, clock: &Clock, tasks: &Tasks) -> Self {
        let sink = Sink {
            client: client.clone(),
            source: EventSource {
                component: Some(component.to_owned()),
                host: Some(host.to_owned()).filter(|h| !h.is_empty()),
            },
        };
        let create = move |queue| Writer { queue, sink: sink.clone(), correlator: LazyLock::new(Correlator::default) };
        let sender = queue::spawn_writer(tasks, create);
        Self { sender, clock: clock.clone() }
    }

    /// Records an event about an object.
    pub fn event<K: TypedResource>(&self, object: &K, kind: EventType, reason: &str, text: impl Into<String>) {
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
            unique_nanos: name::unique_nanos(self.clock.now()),
            span: trireme_telemetry::current(),
        };
        if self.sender.try_send(message).is_err() {
            count_dropped();
        }
    }
}

/// The actor that correlates events and writes them, one at a time.
struct Writer {
    queue: Queue<Message>,
    sink: Sink,
    /// Most recorders never record an event, and so never allocate its caches.
    correlator: LazyLock<Correlator>,
}

/// The next event, or `None` after the last.
#[derive(actix::Message)]
#[rtype(result = "()")]
struct Dequeued(Option<Message>);

impl Actor for Writer {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        actor::poll_inputs(context, |writer, cx| writer.queue.poll_next(cx).map(Dequeued));
    }
}

impl Handler<Dequeued> for Writer {
    type Result = ();

    fn handle(&mut self, Dequeued(message): Dequeued, context: &mut Context<Self>) {
        let Some(message) = message else { return context.stop() };
        let key = correlate::key(&message.object, message.kind.as_str(), &message.reason);
        let Some(correlation) = self.correlator.correlate(&key, &message.text, message.time) else { return };
        let sink = self.sink.clone();
        let span = message.span;
        let write = async move { (sink.write(&message, &correlation).await, correlation) };
        context.wait(crate::context::continuing(span, write).into_actor(self).map(
            move |(name, correlation), writer, _| {
                if let Some(name) = name {
                    writer.correlator.record_written(&key, &correlation, name);
                }
            },
        ));
    }
}

/// Sends events to the API server.
#[derive(Clone)]
struct Sink {
    client: Client,
    source: EventSource,
}

impl Sink {
    /// Returns the name of the Event that was written, or `None` if the event was dropped.
    async fn write(&self, message: &Message, correlation: &Correlation) -> Option<String> {
        let name = name::generate(message.object.name.as_deref().unwrap_or_default(), message.unique_nanos);
        let mut retries = Retries::new();
        loop {
            match retries.with_timeout(self.try_write(message, correlation, &name)).await {
                Ok(written) => return written.metadata.name,
                Err(error) if error.is_outcome_unknown() => {
                    if !retries.wait_for_retry(&error, &message.reason).await {
                        return None;
                    }
                }
                // The name is unique, so an earlier attempt succeeded and only its response was lost.
                Err(error) if retries.attempts > 0 && error.is_already_exists() => return Some(name),
                Err(error) => {
                    log_rejection(&error, &message.reason);
                    return None;
                }
            }
        }
    }

    async fn try_write(&self, message: &Message, correlation: &Correlation, name: &str) -> Result<Event, Error> {
        let namespace = namespace_of(&message.object);
        let events = self.client.namespaced::<Event>(&namespace);
        let annotations = trace_annotations(&self.client, message.span);
        if let Some(existing) = &correlation.name {
            let patch = json!({
                "metadata": {"annotations": annotations},
                "count": correlation.count,
                "lastTimestamp": Time(message.time),
                "message": correlation.text,
            });
            match events.patch(existing, &PatchParams::default(), &Patch::Strategic(patch)).await {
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
                annotations: Some(annotations).filter(|map| !map.is_empty()),
                ..ObjectMeta::default()
            },
            involved_object: message.object.clone(),
            reason: Some(message.reason.clone()),
            message: Some(correlation.text.clone()),
            type_: Some(message.kind.as_str().to_owned()),
            source: Some(self.source.clone()),
            reporting_component: self.source.component.clone(),
            reporting_instance: self.source.host.clone(),
            first_timestamp: time.clone(),
            last_timestamp: time,
            count: Some(correlation.count),
            ..Event::default()
        };
        events.create(&PostParams::default(), &event).await
    }
}
