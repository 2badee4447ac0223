//! An audit backend: the log or a webhook, blocking or batched.

use tokio::runtime::Handle;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::event::Event;
use super::queue::Queue;
use crate::config::{AuditMode, BackendOptions};
use trireme_machinery::infallible;
use trireme_service::rate_limit::TokenBucket;

/// The maximum number of events written at once, and the queue capacity when requests block on their events.
const MAX_BATCH: usize = 4096;
/// In the log, each event names its kind.
const LOG_LINE_START: &[u8] = br#"{"kind":"Event","apiVersion":"audit.k8s.io/v1","#;

/// Where events are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Destination {
    Log,
    Webhook,
}

/// A queued event.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) text: Vec<u8>,
    /// Notifies the waiting request whether the event was recorded.
    pub(super) done: Option<oneshot::Sender<bool>>,
}

/// The sending side of an audit backend.
#[derive(Debug)]
pub(super) struct Backend {
    destination: Destination,
    mode: AuditMode,
    max_event_bytes: Option<usize>,
    items: mpsc::Sender<Item>,
}

// === impl Backend ===

impl Backend {
    /// Creates a backend and the queue that receives its events. The queue closes when `shutdown` is cancelled.
    pub(super) fn new(
        destination: Destination,
        options: &BackendOptions,
        shutdown: CancellationToken,
    ) -> (Self, Queue) {
        // The log takes all queued events. A webhook gets them one at a time unless batching is enabled.
        let unbatched_max = if destination == Destination::Log { MAX_BATCH } else { 1 };
        let (buffer, max, wait) = match options.mode {
            AuditMode::Batch if options.max_batch_size > 1 => {
                (options.buffer_size, options.max_batch_size, Some(options.max_wait).filter(|wait| !wait.is_zero()))
            }
            AuditMode::Batch => (options.buffer_size, unbatched_max, None),
            AuditMode::Blocking | AuditMode::BlockingStrict => (MAX_BATCH, unbatched_max, None),
        };
        let (items, receiver) = mpsc::channel(buffer.clamp(1, Semaphore::MAX_PERMITS));
        let throttle = options.throttle.filter(|_| options.mode == AuditMode::Batch);
        let throttle = throttle.map(|(rate, burst)| TokenBucket::new(rate, burst));
        let backend = Self { destination, mode: options.mode, max_event_bytes: options.max_event_bytes, items };
        (backend, Queue { items: receiver, max_batch: max, max_wait: wait, throttle, shutdown })
    }

    /// Queues an event and, in a blocking mode, waits until it is recorded or `deadline` passes. Returns whether the
    /// request may proceed.
    pub(super) async fn record(&self, event: &Event, deadline: Instant) -> bool {
        let Some(text) = self.encode(event) else { return true };
        if self.mode == AuditMode::Batch {
            self.try_enqueue(Item { text, done: None });
            return true;
        }
        let (done, receiver) = oneshot::channel();
        let sent = timeout_at(deadline, self.items.send(Item { text, done: Some(done) })).await;
        if !sent.is_ok_and(|sent| sent.is_ok()) {
            count_dropped(self.destination, 1);
            return self.mode == AuditMode::Blocking;
        }
        let recorded = timeout_at(deadline, receiver).await.is_ok_and(|receiver| receiver.unwrap_or(false));
        recorded || self.mode == AuditMode::Blocking
    }

    /// Queues an event without waiting for it.
    pub(super) fn record_nowait(&self, event: &Event) {
        if let Some(text) = self.encode(event) {
            self.try_enqueue(Item { text, done: None });
        }
    }

    fn try_enqueue(&self, item: Item) {
        let item = match self.items.try_send(item) {
            Ok(()) => return,
            Err(TrySendError::Full(item)) if self.mode != AuditMode::Batch => item,
            Err(_) => return count_dropped(self.destination, 1),
        };
        // In a blocking mode, a full queue must not drop the event.
        match Handle::try_current() {
            Ok(runtime) => {
                let (items, destination) = (self.items.clone(), self.destination);
                runtime.spawn(async move {
                    if items.send(item).await.is_err() {
                        count_dropped(destination, 1);
                    }
                });
            }
            Err(_) => count_dropped(self.destination, 1),
        }
    }

    /// Serializes the event, or returns `None` if it is too large.
    fn encode(&self, event: &Event) -> Option<Vec<u8>> {
        let text = self.destination.encode(event);
        let Some(max_event_bytes) = self.max_event_bytes.filter(|max_event_bytes| text.len() > *max_event_bytes) else {
            return Some(text);
        };
        let text = self.destination.encode(&event.truncated());
        if text.len() <= max_event_bytes {
            return Some(text);
        }
        metrics::counter!("apiserver_audit_error_total", "plugin" => "truncate").increment(1);
        tracing::error!(id = event.audit_id, "an audit event is too large even after truncating");
        None
    }
}

// === impl Destination ===

impl Destination {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Webhook => "webhook",
        }
    }

    fn encode(self, event: &Event) -> Vec<u8> {
        let item = infallible::to_vec(event);
        match self {
            Self::Log => [LOG_LINE_START, item.get(1..).unwrap_or_default(), b"\n"].concat(),
            Self::Webhook => item,
        }
    }
}

/// Counts dropped events.
pub(super) fn count_dropped(destination: Destination, count: usize) {
    metrics::counter!("apiserver_audit_error_total", "plugin" => destination.name()).increment(count as u64);
}
