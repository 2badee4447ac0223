//! Limits the number of requests in flight.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use trireme_machinery::status::Status;

use super::Engine;
use crate::contract::{Context, Request, RequestInfo};
use crate::flowcontrol::{Flow, FlowControl, Seats, Watching};

/// What those are told who are turned away before anybody looks at what they want. The REST door says it in plain text.
pub(crate) const TOO_MANY: &str = "Too many requests, please try again later.";
/// A request waits for its turn for a part of the time that it has in all, and never longer than the most.
const QUEUE_TIMEOUT_DIVISOR: u32 = 4;
const MAX_QUEUE_TIMEOUT: Duration = Duration::from_secs(60);

/// How it is limited.
pub(crate) enum Limits {
    /// By priority and fairness.
    Fair(FlowControl),
    /// By two numbers.
    Plain(Pools),
}

/// Two pools, as upstream's `--max-requests-inflight` and `--max-mutating-requests-inflight` without priority and fairness.
pub(crate) struct Pools {
    reading: Option<Arc<Semaphore>>,
    writing: Option<Arc<Semaphore>>,
}

/// A request's place among those that are served; free again when it is dropped.
pub(crate) struct Permit {
    _seats: Option<Seats>,
    _permit: Option<OwnedSemaphorePermit>,
}

// === impl Limits ===

impl Limits {
    /// A place for the request, maybe after a wait, or 429.
    pub(crate) async fn admit(&self, context: &Context, flow: Option<&Flow>) -> Result<Permit, Status> {
        match (self, flow) {
            (Self::Fair(_), Some(flow)) => match flow.sit(&context.user, &context.info).await {
                Ok(seats) => Ok(Permit { _seats: Some(seats), _permit: None }),
                Err(pause) => Err(too_many(&context.info, pause)),
            },
            (Self::Fair(_), None) => Ok(Permit { _seats: None, _permit: None }),
            (Self::Plain(pools), _) => Ok(Permit { _seats: None, _permit: pools.admit(context)? }),
        }
    }

    /// Counts a watch: what it watches costs more to write.
    pub(super) fn count(&self, request: &Request) -> Option<Watching> {
        match self {
            Self::Fair(control) => control.watching(request),
            Self::Plain(_) => None,
        }
    }
}

// === impl Pools ===

impl Pools {
    /// Pools of these sizes; 0 is no limit.
    pub(crate) fn new(reading: usize, writing: usize) -> Self {
        let pool = |size: usize| (size > 0).then(|| Arc::new(Semaphore::new(size)));
        Self { reading: pool(reading), writing: pool(writing) }
    }

    /// Long requests need no place, and the cluster's masters get through without one.
    fn admit(&self, context: &Context) -> Result<Option<OwnedSemaphorePermit>, Status> {
        let pool = if context.info.writes() { &self.writing } else { &self.reading };
        let Some(pool) = pool else { return Ok(None) };
        if is_long(&context.info) {
            return Ok(None);
        }
        match pool.clone().try_acquire_owned() {
            Ok(permit) => Ok(Some(permit)),
            Err(_) if context.user.is_privileged() => Ok(None),
            Err(_) => Err(too_many(&context.info, 1)),
        }
    }
}

impl Engine {
    /// Whose part of the server a request uses, if that matters. Of long requests only watches count, and only until they stand.
    pub(super) fn flow(&self, request: &Request, context: &Context, arrived: Instant) -> Option<Flow> {
        let Limits::Fair(control) = &self.limits else { return None };
        let watch = request.info.verb == "watch";
        if is_long(&request.info) && !watch {
            return None;
        }
        let patience = if watch { self.request_timeout } else { context.deadline.saturating_duration_since(arrived) };
        let until = arrived + (patience / QUEUE_TIMEOUT_DIVISOR).min(MAX_QUEUE_TIMEOUT);
        control.flow(request, &context.user, &self.cache, until)
    }
}

/// Requests that last as long as the client likes.
pub(crate) fn is_long(info: &RequestInfo) -> bool {
    let stream = matches!(info.subresource.as_str(), "log" | "exec" | "attach" | "portforward" | "proxy");
    info.verb == "watch" || (info.is_resource && stream)
}

fn too_many(info: &RequestInfo, pause: i32) -> Status {
    let kind = if info.writes() { "mutating" } else { "readOnly" };
    metrics::counter!("apiserver_dropped_requests_total", "request_kind" => kind).increment(1);
    Status::too_many_requests(TOO_MANY, pause)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::UserInfo;

    #[test]
    fn a_full_pool_turns_away_all_but_masters() {
        let pools = Pools::new(1, 0);
        let context = |method, path, groups: &[&str]| {
            Context::new(RequestInfo::parse(method, path, false, None), UserInfo::new("u", groups))
        };
        let reads = context("GET", "/api/v1/pods", &[]);
        let first = pools.admit(&reads).unwrap();
        assert!(first.is_some());
        let refusal = pools.admit(&reads).unwrap_err();
        assert_eq!((refusal.code(), refusal.message.as_str()), (429, TOO_MANY));
        assert_eq!(refusal.details.unwrap().retry_after_seconds, 1);
        // Neither a path beside the API's objects nor a probe has a place of its own.
        assert!(pools.admit(&context("GET", "/version", &[])).is_err());
        for other in [
            context("GET", "/api/v1/pods", &["system:masters"]),
            context("POST", "/api/v1/namespaces/a/pods", &[]),
            context("GET", "/api/v1/namespaces/a/pods/p/log", &[]),
        ] {
            assert!(pools.admit(&other).unwrap().is_none(), "{}", other.info);
        }
        drop(first);
        assert!(pools.admit(&reads).is_ok());
    }
}
