//! A running FlowSchema and its metrics.

use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use jiff::Timestamp;
use metrics::{Counter, Gauge, Histogram};
use tokio::time::Instant;

use super::level::{Level, RejectReason, WaitingRequest};
use super::queue::Cost;
use super::queues::Seat;
use super::rules::Rule;
use super::specs::DistinguisherMethod;
use crate::types::context::FlowIds;
use crate::types::{RequestInfo, UserInfo};

/// A FlowSchema with its priority level. Immutable: a change creates a new one.
pub(crate) struct Schema {
    /// The IDs reported to clients.
    pub(crate) ids: Arc<FlowIds>,
    pub(super) name: String,
    pub(super) rules: Vec<Rule>,
    pub(super) distinguisher_method: Option<DistinguisherMethod>,
    pub(super) exempt: bool,
    /// The maximum seats per request; `None` if the level sets no limit.
    pub(super) max_seats: Option<usize>,
    pub(super) level: Arc<Level>,
    pub(super) hasher: RandomState,
    pub(super) metrics: SchemaMetrics,
}

/// The request metrics of a schema. Duration metrics appear only after their first observation.
pub(super) struct SchemaMetrics {
    level: String,
    schema: String,
    dispatched: Counter,
    running: Gauge,
    seats: Gauge,
    waiting: Gauge,
    waiting_seats: Gauge,
    wait_duration: OnceLock<Histogram>,
    execution_duration: OnceLock<Histogram>,
    watch_setup_duration: OnceLock<Histogram>,
}

/// The seats of an executing request, released on drop.
pub(crate) struct Seats {
    schema: Arc<Schema>,
    seat: Seat,
    is_watch: bool,
}

/// Counts a waiting request in the metrics.
struct QueuedGuard<'f> {
    metrics: &'f SchemaMetrics,
    seats: f64,
}

// === impl Schema ===

impl Schema {
    /// Whether the schema matches the request.
    pub(super) fn matches(&self, user: &UserInfo, info: &RequestInfo) -> bool {
        self.rules.iter().any(|rule| rule.matches(user, info))
    }

    /// Waits for a request's seats. The error is the Retry-After in seconds.
    pub(super) async fn acquire_seats(
        self: Arc<Self>,
        user: &UserInfo,
        info: &RequestInfo,
        cost: Cost,
        deadline: Instant,
    ) -> Result<Seats, i32> {
        let flow = match self.distinguisher_method {
            None => "",
            Some(DistinguisherMethod::ByUser) => &user.name,
            Some(DistinguisherMethod::ByNamespace) => &info.namespace,
        };
        // The hasher is seeded per process, so clients cannot predict which names share queues.
        let hash = if self.exempt { 0 } else { self.hasher.hash_one((&*self.name, flow)) };
        let request = || WaitingRequest {
            schema: self.name.clone(),
            flow: flow.to_owned(),
            user: user.name.clone(),
            info: info.clone(),
            arrived_at: Timestamp::now(),
        };
        match self.level.acquire_seats(hash, cost, deadline, request, || self.metrics.record_queued(cost)).await {
            Ok((seat, waited)) => {
                self.metrics.record_dispatch(seat, (!self.exempt).then_some(waited));
                Ok(Seats { schema: self, seat, is_watch: info.verb == "watch" })
            }
            Err(rejection) => {
                self.metrics.record_rejection(rejection);
                Err(self.level.record_rejection())
            }
        }
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Schema({} of {})", self.name, self.level.name)
    }
}

// === impl SchemaMetrics ===

impl SchemaMetrics {
    pub(super) fn new(level: &str, schema: &str) -> Self {
        let labels = [("priority_level", level.to_owned()), ("flow_schema", schema.to_owned())];
        Self {
            level: level.to_owned(),
            schema: schema.to_owned(),
            dispatched: metrics::counter!("apiserver_flowcontrol_dispatched_requests_total", &labels),
            running: metrics::gauge!("apiserver_flowcontrol_current_executing_requests", &labels),
            seats: metrics::gauge!("apiserver_flowcontrol_current_executing_seats", &labels),
            waiting: metrics::gauge!("apiserver_flowcontrol_current_inqueue_requests", &labels),
            waiting_seats: metrics::gauge!("apiserver_flowcontrol_current_inqueue_seats", &labels),
            wait_duration: OnceLock::new(),
            execution_duration: OnceLock::new(),
            watch_setup_duration: OnceLock::new(),
        }
    }

    fn labels(&self, name: &'static str, value: &'static str) -> [(&'static str, String); 3] {
        [("priority_level", self.level.clone()), ("flow_schema", self.schema.clone()), (name, value.to_owned())]
    }

    fn record_queued(&self, cost: Cost) -> QueuedGuard<'_> {
        let seats = cost.max_seats() as f64;
        self.waiting.increment(1.0);
        self.waiting_seats.increment(seats);
        QueuedGuard { metrics: self, seats }
    }

    /// Records a dispatch. `waited` is `None` for requests that are never queued.
    fn record_dispatch(&self, seat: Seat, waited: Option<Duration>) {
        self.dispatched.increment(1);
        self.running.increment(1.0);
        self.seats.increment(seat.seats() as f64);
        if let Some(waited) = waited {
            let labels = || self.labels("execute", "true");
            let register = || metrics::histogram!("apiserver_flowcontrol_request_wait_duration_seconds", &labels());
            self.wait_duration.get_or_init(register).record(waited.as_secs_f64());
        }
    }

    fn record_finish(&self, seat: Seat, is_watch: bool, elapsed: Duration) {
        self.running.decrement(1.0);
        self.seats.decrement(seat.seats() as f64);
        let (histogram, kind) =
            if is_watch { (&self.watch_setup_duration, "watch") } else { (&self.execution_duration, "regular") };
        let labels = || self.labels("type", kind);
        let register = || metrics::histogram!("apiserver_flowcontrol_request_execution_seconds", &labels());
        histogram.get_or_init(register).record(elapsed.as_secs_f64());
    }

    fn record_rejection(&self, rejection: RejectReason) {
        let labels = self.labels("reason", rejection.reason());
        metrics::counter!("apiserver_flowcontrol_rejected_requests_total", &labels).increment(1);
    }
}

impl Drop for QueuedGuard<'_> {
    fn drop(&mut self) {
        self.metrics.waiting.decrement(1.0);
        self.metrics.waiting_seats.decrement(self.seats);
    }
}

// === impl Seats ===

impl Drop for Seats {
    fn drop(&mut self) {
        let elapsed = self.schema.level.release_seat(self.seat);
        self.schema.metrics.record_finish(self.seat, self.is_watch, elapsed);
    }
}
