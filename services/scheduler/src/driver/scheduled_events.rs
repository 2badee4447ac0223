//! Records the `Scheduled` Event of each bound Pod.
//!
//! The general recorder writes one Event at a time and caches each to detect repetitions, so in a burst of bindings it
//! falls behind and drops Events. A Pod is bound only once, so its Event is written directly, concurrently with others.

use std::sync::Arc;

use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use tokio::sync::Semaphore;
use tracing::Instrument as _;
use trireme_client::events::reference;
use trireme_client::{EventType, SeriesRecorder};

use super::{Dependencies, SharedPod};

/// The maximum number of direct writes in flight.
const MAX_WRITES: usize = 100;
const REASON: &str = "Scheduled";
const ACTION: &str = "Binding";

pub(super) struct ScheduledEvents {
    deps: Dependencies,
    instance: String,
    /// Takes the Events that exceed the limit, that fail, or that are to carry a trace ID.
    recorder: SeriesRecorder,
    slots: Arc<Semaphore>,
}

impl ScheduledEvents {
    pub(super) fn new(deps: Dependencies, instance: String, recorder: SeriesRecorder) -> Self {
        Self { deps, instance, recorder, slots: Arc::new(Semaphore::new(MAX_WRITES)) }
    }

    /// Does not wait for the write.
    pub(super) fn record(self: &Arc<Self>, pod: &SharedPod, node: &str) {
        let note = format!("Successfully assigned {}/{} to {node}", pod.namespace(), pod.name());
        let slot = self.slots.clone().try_acquire_owned().ok();
        let Some(slot) = slot.filter(|_| !self.deps.client.config().event_trace_ids) else {
            return self.enqueue(pod, note);
        };
        let (this, pod) = (self.clone(), pod.clone());
        let write = async move {
            let events = this.deps.client.namespaced::<Event>(pod.namespace());
            if events.create_certainly(&this.event(&pod, note.clone())).await.is_err() {
                this.enqueue(&pod, note);
            }
            drop(slot);
        };
        let span = trireme_telemetry::span("record event").start();
        self.deps.tasks.spawn("scheduled-event", Box::pin(write.instrument(span)));
    }

    fn enqueue(&self, pod: &SharedPod, note: String) {
        self.recorder.event(pod.pod.as_ref(), None, EventType::Normal, (REASON, ACTION), note);
    }

    fn event(&self, pod: &SharedPod, note: String) -> Event {
        let now = self.deps.clock.now();
        Event {
            metadata: ObjectMeta {
                name: Some(format!("{}.{:x}", pod.name(), now.as_nanosecond())),
                namespace: Some(pod.namespace().to_owned()),
                ..ObjectMeta::default()
            },
            event_time: Some(MicroTime(now)),
            reporting_controller: Some(self.deps.scheduler_name.clone()),
            reporting_instance: Some(self.instance.clone()),
            action: Some(ACTION.to_owned()),
            reason: Some(REASON.to_owned()),
            regarding: Some(reference(pod.pod.as_ref())),
            note: Some(note),
            type_: Some(EventType::Normal.as_str().to_owned()),
            ..Event::default()
        }
    }
}
