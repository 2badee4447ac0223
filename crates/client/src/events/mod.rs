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

use std::collections::HashMap;
use std::sync::LazyLock;

use actix::{Actor, ActorContext as _, ActorFutureExt as _, AsyncContext as _, Context, Handler, WrapFuture as _};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde_json::json;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use trireme_service::actor;
use trireme_telemetry::TraceParent;

use crate::client::Client;
use crate::clock::Clock;
use crate::error::Error;
use crate::object::TypedResource;
use crate::params::{Patch, PatchParams, PostParams};
use crate::runtime::offload;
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
        let runtime = Handle::current();
        let create = move |queue| Writer {
            queue,
            runtime: runtime.clone(),
            sink: sink.clone(),
            correlator: LazyLock::new(Correlator::default),
        };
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

/// One write, for one or more occurrences of an event.
struct Update {
    key: correlate::Key,
    correlation: Correlation,
    /// The first occurrence, with the span of the last.
    message: Message,
    last_time: Timestamp,
}

/// The actor that correlates events and writes them.
struct Writer {
    queue: Queue<Message>,
    sink: Sink,
    runtime: Handle,
    /// Most recorders never record an event, and so never allocate its caches.
    correlator: LazyLock<Correlator>,
}

/// All queued events; none after the last.
#[derive(actix::Message)]
#[rtype(result = "()")]
struct Dequeued(Vec<Message>);

impl Actor for Writer {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        actor::poll_inputs(context, |writer, cx| writer.queue.poll_all(cx).map(Dequeued));
    }
}

impl Handler<Dequeued> for Writer {
    type Result = ();

    fn handle(&mut self, Dequeued(messages): Dequeued, context: &mut Context<Self>) {
        if messages.is_empty() {
            return context.stop();
        }
        let updates = plan_updates(&mut self.correlator, messages);
        let sink = self.sink.clone();
        let write_all = async move {
            let names = sink.write_all(&updates).await;
            updates.into_iter().zip(names).filter_map(|(update, name)| Some((update, name?))).collect::<Vec<_>>()
        };
        // On the threads of the connection, so that no write has to wake this one.
        context.wait(offload(&self.runtime, write_all).into_actor(self).map(|written, writer, _| {
            for (update, name) in written {
                writer.correlator.record_written(&update.key, &update.correlation, name);
            }
        }));
    }
}

/// The writes for these events, in order. Those that are counted in the same Event share one.
fn plan_updates(correlator: &mut Correlator, messages: Vec<Message>) -> Vec<Update> {
    let mut updates = Vec::<Update>::new();
    let mut positions = HashMap::new();
    for message in messages {
        let key = correlate::key(&message.object, message.kind.as_str(), &message.reason);
        let Some(correlation) = correlator.correlate(&key, &message.text, message.time) else { continue };
        let position = *positions.entry((key.clone(), correlation.dedup_text.clone())).or_insert(updates.len());
        match updates.get_mut(position) {
            Some(earlier) => {
                earlier.correlation.count = earlier.correlation.count.saturating_add(1);
                earlier.correlation.text = correlation.text;
                earlier.message.span = message.span;
                earlier.last_time = message.time;
            }
            None => updates.push(Update { key, correlation, last_time: message.time, message }),
        }
    }
    updates
}

/// Sends events to the API server.
#[derive(Clone)]
struct Sink {
    client: Client,
    source: EventSource,
}

impl Sink {
    /// Writes in order, except that consecutive Events with the same object and reason are sent together. The
    /// correlator's rate limit bounds their number.
    async fn write_all(&self, updates: &[Update]) -> Vec<Option<String>> {
        let groups: Vec<_> = updates.chunk_by(|first, second| first.key == second.key).collect();
        let mut names = Vec::new();
        for group in groups {
            let writes = group.iter().map(|update| crate::context::continuing(update.message.span, self.write(update)));
            names.extend(futures::future::join_all(writes).await);
        }
        names
    }

    /// Returns the name of the Event that was written, or `None` if the event was dropped.
    async fn write(&self, update: &Update) -> Option<String> {
        let message = &update.message;
        let name = name::generate(message.object.name.as_deref().unwrap_or_default(), message.unique_nanos);
        let mut retries = Retries::new();
        loop {
            match retries.with_timeout(self.try_write(update, &name)).await {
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

    async fn try_write(&self, update: &Update, name: &str) -> Result<Event, Error> {
        let Update { message, correlation, last_time, .. } = update;
        let namespace = namespace_of(&message.object);
        let events = self.client.namespaced::<Event>(&namespace);
        let annotations = trace_annotations(&self.client, message.span);
        if let Some(existing) = &correlation.name {
            let patch = json!({
                "metadata": {"annotations": annotations},
                "count": correlation.count,
                "lastTimestamp": Time(*last_time),
                "message": correlation.text,
            });
            match events.patch(existing, &PatchParams::default(), &Patch::Strategic(patch)).await {
                // It has expired, so create a new one.
                Err(error) if error.is_not_found() => {}
                other => return other,
            }
        }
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
            first_timestamp: Some(Time(message.time)),
            last_timestamp: Some(Time(*last_time)),
            count: Some(correlation.count),
            ..Event::default()
        };
        events.create(&PostParams::default(), &event).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With client-go's correlator, a ReplicaSet of 50 ends with nine Events, and a combined one for 16 more Pods.
    #[test]
    fn a_burst_takes_one_write_for_each_event_object() {
        let created = |number: i64| Message {
            object: ObjectReference::default(),
            kind: EventType::Normal,
            reason: "SuccessfulCreate".to_owned(),
            text: format!("Created pod: {number}"),
            time: Timestamp::from_second(number).unwrap(),
            unique_nanos: number,
            span: None,
        };
        let updates = plan_updates(&mut Correlator::default(), (1..=50).map(created).collect());
        assert_eq!(Vec::from_iter(updates.iter().map(|it| it.correlation.count)), [1, 1, 1, 1, 1, 1, 1, 1, 1, 16]);
        let Update { correlation, message, last_time, .. } = &updates[9];
        assert_eq!(correlation.text, "(combined from similar events): Created pod: 25");
        assert_eq!([message.time, *last_time].map(Timestamp::as_second), [10, 25]);
    }
}
