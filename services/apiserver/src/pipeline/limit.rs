//! Limits the number of requests in flight.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use trireme_machinery::status::{Status, Termination};

use super::Engine;
use crate::flowcontrol::{Flow, FlowControl, Seats, WatchGuard};
use crate::types::{Context, Request, RequestInfo};

/// The message for requests that are rejected before they are processed. The REST endpoint sends it as plain text.
const TOO_MANY_REQUESTS: &str = "Too many requests, please try again later.";
/// A request queues for a fraction of its timeout, up to a fixed maximum.
const QUEUE_TIMEOUT_DIVISOR: u32 = 4;
const MAX_QUEUE_TIMEOUT: Duration = Duration::from_secs(60);

/// How concurrent requests are limited.
pub(crate) enum Limits {
    /// By priority and fairness.
    PriorityAndFairness(FlowControl),
    /// By two fixed limits.
    MaxInFlight(Pools),
}

/// Two pools, as upstream's `--max-requests-inflight` and `--max-mutating-requests-inflight` without priority and
/// fairness.
pub(crate) struct Pools {
    read_only: Option<Arc<Semaphore>>,
    mutating: Option<Arc<Semaphore>>,
}

/// A request's concurrency slot, released on drop.
pub(crate) struct Permit {
    _seats: Option<Seats>,
    _permit: Option<OwnedSemaphorePermit>,
}

// === impl Limits ===

impl Limits {
    /// Acquires a slot for the request, possibly after queueing, or returns 429.
    pub(crate) async fn admit(&self, context: &Context, flow: Option<&Flow>) -> Result<Permit, Status> {
        match (self, flow) {
            (Self::PriorityAndFairness(_), Some(flow)) => {
                let _wait = context.start_wait();
                match flow.acquire_seats(&context.user, &context.info).await {
                    Ok(seats) => Ok(Permit { _seats: Some(seats), _permit: None }),
                    Err(retry_after) => Err(too_many_requests(&context.info, retry_after)),
                }
            }
            (Self::PriorityAndFairness(_), None) => Ok(Permit { _seats: None, _permit: None }),
            (Self::MaxInFlight(pools), _) => Ok(Permit { _seats: None, _permit: pools.admit(context)? }),
        }
    }

    /// Counts a watch, which raises the cost of writes to the watched objects.
    pub(super) fn register_watch(&self, request: &Request) -> Option<WatchGuard> {
        match self {
            Self::PriorityAndFairness(control) => control.register_watch(request),
            Self::MaxInFlight(_) => None,
        }
    }
}

// === impl Pools ===

impl Pools {
    /// Creates pools of these sizes; 0 is unlimited.
    pub(crate) fn new(read_only: usize, mutating: usize) -> Self {
        let pool = |size: usize| (size > 0).then(|| Arc::new(Semaphore::new(size)));
        Self { read_only: pool(read_only), mutating: pool(mutating) }
    }

    /// Long-running requests need no slot, and `system:masters` may proceed without one.
    fn admit(&self, context: &Context) -> Result<Option<OwnedSemaphorePermit>, Status> {
        let pool = if context.info.is_mutating() { &self.mutating } else { &self.read_only };
        let Some(pool) = pool else { return Ok(None) };
        if is_long_running(&context.info) {
            return Ok(None);
        }
        match pool.clone().try_acquire_owned() {
            Ok(permit) => Ok(Some(permit)),
            Err(_) if context.user.is_privileged() => Ok(None),
            Err(_) => Err(too_many_requests(&context.info, 1)),
        }
    }
}

impl Engine {
    /// Classifies a request into a flow, if that applies. Among long-running requests only watches count, and only
    /// until they are established.
    pub(super) fn find_flow(&self, request: &Request, context: &Context, arrived_at: Instant) -> Option<Flow> {
        let Limits::PriorityAndFairness(control) = &self.limits else { return None };
        let is_watch = request.info.verb == "watch";
        if is_long_running(&request.info) && !is_watch {
            return None;
        }
        let timeout =
            if is_watch { self.request_timeout } else { context.deadline.saturating_duration_since(arrived_at) };
        let deadline = arrived_at + (timeout / QUEUE_TIMEOUT_DIVISOR).min(MAX_QUEUE_TIMEOUT);
        control.classify(request, &context.user, &self.cache, deadline)
    }
}

/// Whether a request is long-running: it lasts as long as the client wants.
pub(crate) fn is_long_running(info: &RequestInfo) -> bool {
    let is_stream = matches!(info.subresource.as_str(), "log" | "exec" | "attach" | "portforward" | "proxy");
    info.verb == "watch" || (info.is_resource && is_stream)
}

fn too_many_requests(info: &RequestInfo, retry_after: i32) -> Status {
    let kind = if info.is_mutating() { "mutating" } else { "readOnly" };
    metrics::counter!("apiserver_dropped_requests_total", "request_kind" => kind).increment(1);
    Status::too_many_requests(TOO_MANY_REQUESTS, retry_after).terminated_by(Termination::Overload)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::UserInfo;

    #[test]
    fn full_pool_rejects_all_but_masters() {
        let pools = Pools::new(1, 0);
        let context = |method, path, groups: &[&str]| {
            Context::new(RequestInfo::parse(method, path, false, None), UserInfo::new("u", groups))
        };
        let read_request = context("GET", "/api/v1/pods", &[]);
        let first = pools.admit(&read_request).unwrap();
        assert!(first.is_some());
        let rejection = pools.admit(&read_request).unwrap_err();
        assert_eq!((rejection.code(), rejection.message.as_str()), (429, TOO_MANY_REQUESTS));
        assert_eq!(rejection.details.unwrap().retry_after_seconds, 1);
        // Non-resource paths and probes have no reserved slot.
        assert!(pools.admit(&context("GET", "/version", &[])).is_err());
        for other in [
            context("GET", "/api/v1/pods", &["system:masters"]),
            context("POST", "/api/v1/namespaces/a/pods", &[]),
            context("GET", "/api/v1/namespaces/a/pods/p/log", &[]),
        ] {
            assert!(pools.admit(&other).unwrap().is_none(), "{}", other.info);
        }
        drop(first);
        assert!(pools.admit(&read_request).is_ok());
    }
}
