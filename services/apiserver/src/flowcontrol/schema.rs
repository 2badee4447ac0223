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
use super::specs::Method;
use crate::contract::context::FlowIds;
use crate::contract::{RequestInfo, UserInfo};

/// A FlowSchema with its priority level. Immutable: a change creates a new one.
pub(crate) struct Schema {
    /// The IDs reported to clients.
    pub(crate) ids: Arc<FlowIds>,
    pub(super) name: String,
    pub(super) rules: Vec<Rule>,
    pub(super) method: Option<Method>,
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
    wanted: Gauge,
    waited: OnceLock<Histogram>,
    ran: OnceLock<Histogram>,
    watch_began: OnceLock<Histogram>,
}

/// The seats of an executing request, released on drop.
pub(crate) struct Seats {
    schema: Arc<Schema>,
    seat: Seat,
    watch: bool,
}

/// Counts a waiting request in the metrics.
struct Queued<'f> {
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
        until: Instant,
    ) -> Result<Seats, i32> {
        let flow = match self.method {
            None => "",
            Some(Method::ByUser) => &user.name,
            Some(Method::ByNamespace) => &info.namespace,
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
        match self.level.acquire_seats(hash, cost, until, request, || self.metrics.queue(cost)).await {
            Ok((seat, waited)) => {
                self.metrics.begin(seat, (!self.exempt).then_some(waited));
                Ok(Seats { schema: self, seat, watch: info.verb == "watch" })
            }
            Err(rejection) => {
                self.metrics.reject(rejection);
                Err(self.level.rejected())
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
            wanted: metrics::gauge!("apiserver_flowcontrol_current_inqueue_seats", &labels),
            waited: OnceLock::new(),
            ran: OnceLock::new(),
            watch_began: OnceLock::new(),
        }
    }

    fn labels(&self, name: &'static str, value: &'static str) -> [(&'static str, String); 3] {
        [("priority_level", self.level.clone()), ("flow_schema", self.schema.clone()), (name, value.to_owned())]
    }

    fn queue(&self, cost: Cost) -> Queued<'_> {
        let seats = cost.most() as f64;
        self.waiting.increment(1.0);
        self.wanted.increment(seats);
        Queued { metrics: self, seats }
    }

    /// Records a dispatch. `waited` is `None` for requests that are never queued.
    fn begin(&self, seat: Seat, waited: Option<Duration>) {
        self.dispatched.increment(1);
        self.running.increment(1.0);
        self.seats.increment(seat.seats() as f64);
        if let Some(waited) = waited {
            let labels = || self.labels("execute", "true");
            let make = || metrics::histogram!("apiserver_flowcontrol_request_wait_duration_seconds", &labels());
            self.waited.get_or_init(make).record(waited.as_secs_f64());
        }
    }

    fn end(&self, seat: Seat, watch: bool, ran: Duration) {
        self.running.decrement(1.0);
        self.seats.decrement(seat.seats() as f64);
        let (histogram, kind) = if watch { (&self.watch_began, "watch") } else { (&self.ran, "regular") };
        let labels = || self.labels("type", kind);
        let make = || metrics::histogram!("apiserver_flowcontrol_request_execution_seconds", &labels());
        histogram.get_or_init(make).record(ran.as_secs_f64());
    }

    fn reject(&self, rejection: RejectReason) {
        let labels = self.labels("reason", rejection.reason());
        metrics::counter!("apiserver_flowcontrol_rejected_requests_total", &labels).increment(1);
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.metrics.waiting.decrement(1.0);
        self.metrics.wanted.decrement(self.seats);
    }
}

// === impl Seats ===

impl Drop for Seats {
    fn drop(&mut self) {
        let ran = self.schema.level.release_seat(self.seat);
        self.schema.metrics.end(self.seat, self.watch, ran);
    }
}
