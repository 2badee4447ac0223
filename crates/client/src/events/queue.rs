//! The queue between a recorder and the actor that writes its events.

use std::sync::Arc;
use std::task::{self, Poll};

use actix::{Actor, Context};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use trireme_service::actor::{self, Limits};

use crate::tasks::Tasks;

/// Further events are dropped.
const CAPACITY: usize = 1000;

/// Unlike a mailbox, it outlives a restart of the actor, so a panic loses only the events that are being written.
pub(super) struct Queue<T>(Arc<Mutex<mpsc::Receiver<T>>>);

impl<T> Queue<T> {
    /// The next event, or `None` once the queue is empty and its recorder has been dropped.
    pub(super) fn poll_next(&self, cx: &mut task::Context<'_>) -> Poll<Option<T>> {
        self.0.lock().poll_recv(cx)
    }

    /// Like [`Self::poll_next`], for all queued events.
    pub(super) fn poll_all(&self, cx: &mut task::Context<'_>) -> Poll<Vec<T>> {
        let mut events = Vec::new();
        self.0.lock().poll_recv_many(cx, &mut events, CAPACITY).map(|_| events)
    }
}

/// Starts the writer of a new queue. It runs until it stops itself or `tasks` shut down.
pub(super) fn spawn_writer<T, A>(tasks: &Tasks, create: impl Fn(Queue<T>) -> A + Send + 'static) -> mpsc::Sender<T>
where
    T: Send + 'static,
    A: Actor<Context = Context<A>>,
{
    let (sender, receiver) = mpsc::channel(CAPACITY);
    let receiver = Arc::new(Mutex::new(receiver));
    let writer = actor::spawn("event writer", move || create(Queue(receiver.clone())), Limits::default());
    tasks.spawn("events", async move { writer.stopped().await });
    sender
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;
    use trireme_testkit::{MockApi, poll};

    use super::*;
    use crate::{Client, Clock, Config, EventRecorder, EventType, SeriesRecorder};

    #[tokio::test]
    async fn events_are_written_after_a_panic_and_after_the_recorder_is_dropped() {
        let api = MockApi::start().await.unwrap();
        let client = Client::new(Config::from_kubeconfig(api.kubeconfig(), None).unwrap()).unwrap();
        let (clock, tasks) = (Clock::system(), Tasks::default());
        let core = EventRecorder::new(&client, "kubelet", "", &clock, &tasks);
        let series = SeriesRecorder::new(&client, "scheduler", "scheduler-1", &clock, &tasks);
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "web", "namespace": "default"}})).unwrap();
        let record = |reason| {
            core.event(&pod, EventType::Normal, reason, "text");
            series.event(&pod, None, EventType::Normal, (reason, "Testing"), "text");
        };
        record("Before");
        poll::until_true("the first events are written", || api.list("events").len() == 2).await.unwrap();

        assert_eq!(actor::inject_panics("event writer").await, 2);
        record("After");
        record("Last");
        drop((core, series));
        poll::until_true("all events are written", || api.list("events").len() == 6).await.unwrap();
    }
}
