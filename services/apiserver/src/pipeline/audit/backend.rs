//! An audit backend: the log or a webhook, blocking or batched.

use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};
use tokio::runtime::Handle;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::queue::{Bucket, Queue};
use crate::config::{BackendOptions, Mode};

/// So many events are written at once, and may wait to be written while requests wait for them.
const AT_ONCE: usize = 4096;
/// What tells that the objects of an event are missing.
const TRUNCATED: &str = "audit.k8s.io/truncated";

/// Where they go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Destination {
    Log,
    Webhook,
}

/// An event on its way.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) text: Vec<u8>,
    /// Who waits to hear whether it is recorded.
    pub(super) done: Option<oneshot::Sender<bool>>,
}

/// The way in.
#[derive(Debug)]
pub(super) struct Backend {
    place: Destination,
    mode: Mode,
    longest: Option<usize>,
    items: mpsc::Sender<Item>,
}

/// An event in an `EventList`, which has no kind of its own.
struct Listed<'a>(&'a Value);

// === impl Outlet ===

impl Backend {
    /// A way out, and what comes there. It ends with `end`.
    pub(super) fn new(place: Destination, manner: &BackendOptions, end: CancellationToken) -> (Self, Queue) {
        // The log takes all that is there; a webhook gets events one by one if they are not to come in batches.
        let alone = if place == Destination::Log { AT_ONCE } else { 1 };
        let (buffer, most, wait) = match manner.mode {
            Mode::Batch if manner.batch > 1 => {
                (manner.buffer, manner.batch, Some(manner.wait).filter(|wait| !wait.is_zero()))
            }
            Mode::Batch => (manner.buffer, alone, None),
            Mode::Blocking | Mode::BlockingStrict => (AT_ONCE, alone, None),
        };
        let (items, inbox) = mpsc::channel(buffer.clamp(1, Semaphore::MAX_PERMITS));
        let throttle = manner.throttle.filter(|_| manner.mode == Mode::Batch);
        let throttle = throttle.map(|(rate, burst)| Bucket::new(rate, burst));
        let outlet = Self { place, mode: manner.mode, longest: manner.longest, items };
        (outlet, Queue { items: inbox, most, wait, throttle, end })
    }

    /// Hands an event on, and waits until it is recorded where that is wanted, but no longer than `until`. The answer is whether the
    /// request may go on.
    pub(super) async fn take(&self, event: &Value, until: Instant) -> bool {
        let Some(text) = self.write(event) else { return true };
        if self.mode == Mode::Batch {
            self.offer(Item { text, done: None });
            return true;
        }
        let (done, heard) = oneshot::channel();
        let sent = timeout_at(until, self.items.send(Item { text, done: Some(done) })).await;
        if !sent.is_ok_and(|sent| sent.is_ok()) {
            lost(self.place, 1);
            return self.mode == Mode::Blocking;
        }
        let recorded = timeout_at(until, heard).await.is_ok_and(|heard| heard.unwrap_or(false));
        recorded || self.mode == Mode::Blocking
    }

    /// Hands on an event that nobody waits for.
    pub(super) fn leave(&self, event: &Value) {
        if let Some(text) = self.write(event) {
            self.offer(Item { text, done: None });
        }
    }

    fn offer(&self, item: Item) {
        let item = match self.items.try_send(item) {
            Ok(()) => return,
            Err(TrySendError::Full(item)) if self.mode != Mode::Batch => item,
            Err(_) => return lost(self.place, 1),
        };
        // Nothing is lost for want of room where others wait for theirs.
        match Handle::try_current() {
            Ok(runtime) => {
                let (items, place) = (self.items.clone(), self.place);
                runtime.spawn(async move {
                    if items.send(item).await.is_err() {
                        lost(place, 1);
                    }
                });
            }
            Err(_) => lost(self.place, 1),
        }
    }

    /// The event as it leaves; None if it is too long for that.
    fn write(&self, event: &Value) -> Option<Vec<u8>> {
        let text = self.place.write(event);
        let Some(longest) = self.longest.filter(|longest| text.len() > *longest) else { return Some(text) };
        let text = if matches!(event["level"].as_str(), Some("Request" | "RequestResponse")) {
            self.place.write(&truncated(event))
        } else {
            text
        };
        if text.len() <= longest {
            return Some(text);
        }
        metrics::counter!("apiserver_audit_error_total", "plugin" => "truncate").increment(1);
        tracing::error!(id = %event["auditID"], "an audit event is too large even after truncating");
        None
    }
}

// === impl Place ===

impl Destination {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Webhook => "webhook",
        }
    }

    fn write(self, event: &Value) -> Vec<u8> {
        match self {
            Self::Log => {
                let mut line = event.to_string().into_bytes();
                line.push(b'\n');
                line
            }
            Self::Webhook => serde_json::to_vec(&Listed(event)).unwrap_or_default(),
        }
    }
}

impl Serialize for Listed<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = self.0.as_object().into_iter().flatten();
        serializer.collect_map(fields.filter(|(name, _)| !matches!(name.as_str(), "kind" | "apiVersion")))
    }
}

/// Counts events that are not recorded.
pub(super) fn lost(place: Destination, count: usize) {
    metrics::counter!("apiserver_audit_error_total", "plugin" => place.name()).increment(count as u64);
}

/// The event without the objects that were sent and answered.
fn truncated(event: &Value) -> Value {
    let fields = event.as_object().into_iter().flatten();
    let fields = fields.filter(|(name, _)| !matches!(name.as_str(), "requestObject" | "responseObject"));
    let fields: Map<String, Value> = fields.map(|(name, value)| (name.clone(), value.clone())).collect();
    let mut event = Value::Object(fields);
    event["annotations"][TRUNCATED] = json!("true");
    event
}
