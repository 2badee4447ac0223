//! Publishing: directly on a [`Bus`], or through the queue of a [`Publisher`].

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use trireme_proto::store::v1::BusMessage;
use trireme_telemetry::attributes::REVISION;
use trireme_telemetry::{Kind as SpanKind, Step, TraceParent};

use crate::message::{Head, Kind, WireMessage};
use crate::transport::Bus;

/// How often the head is published.
pub const HEAD_INTERVAL: Duration = Duration::from_millis(250);
/// The queue's capacity in revisions; further ones are dropped.
const QUEUE_CAPACITY: usize = 4096;

/// Returns the leader's position, or `None` unless this member leads and a quorum confirmed it within the election
/// timeout.
pub trait HeadSource: Fn() -> Option<Head> + Send + Sync + 'static {}
impl<F: Fn() -> Option<Head> + Send + Sync + 'static> HeadSource for F {}

/// Publishes a member's applied revisions. Stops when it is dropped.
#[derive(Debug)]
pub struct Publisher {
    queue: mpsc::Sender<(BusMessage, Option<TraceParent>)>,
    task: JoinHandle<()>,
}

impl Publisher {
    pub(crate) fn start(bus: Bus, heads: impl HeadSource) -> Self {
        let (queue, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let task = tokio::spawn(run(bus, heads, receiver));
        Self { queue, task }
    }

    /// Publishes a revision, as a child of `parent` (the span that applied it). Never blocks: if the queue is full, the
    /// message is dropped and subscribers detect the gap.
    pub fn publish(&self, message: BusMessage, parent: Option<TraceParent>) {
        if self.queue.try_send((message, parent)).is_err() {
            metrics::counter!("trireme_bus_dropped_total", "reason" => "queue full").increment(1);
        }
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(bus: Bus, heads: impl HeadSource, mut receiver: mpsc::Receiver<(BusMessage, Option<TraceParent>)>) {
    let mut tick = tokio::time::interval(HEAD_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            // Heads first: under load they must not wait for the queue.
            biased;
            _ = tick.tick() => if let Some(head) = heads() {
                bus.publish_head(head).await;
            },
            next = receiver.recv() => match next {
                Some((message, parent)) => bus.publish(message, parent).await,
                None => return,
            },
        }
    }
}

impl Bus {
    /// Publishes the leader's position. It is dropped if the bus is disconnected, since another one follows.
    pub async fn publish_head(&self, head: Head) {
        let cluster_id = head.cluster_id;
        let _ = self.send(cluster_id, WireMessage::new(head.into(), Kind::Head, None)).await;
    }

    /// Publishes a revision, as a child of `parent` (the span that applied it). It is dropped if the bus is
    /// disconnected, and subscribers detect the gap. Unlike a [`Publisher`], this waits for a congested connection.
    pub async fn publish(&self, message: BusMessage, parent: Option<TraceParent>) {
        // Writes without a trace (leases, mostly) get no span of their own.
        let mut span = Step::below(parent, "bus.publish", SpanKind::Producer);
        span.attribute(trireme_telemetry::attributes::MESSAGING_OPERATION, "send");
        span.attribute("messaging.system", "nats");
        span.attribute(REVISION, message.revision);
        let cluster_id = message.cluster_id;
        let wire = WireMessage::new(message, Kind::Revision, span.trace_parent().or(parent));
        if self.send(cluster_id, wire).await.is_err() {
            metrics::counter!("trireme_bus_dropped_total", "reason" => "disconnected").increment(1);
            span.fail("the bus is disconnected");
        } else {
            metrics::counter!("trireme_bus_published_total").increment(1);
        }
    }
}
