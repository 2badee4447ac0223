//! `--shutdown-send-retry-after`: rejects new requests while the server drains.

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::pipeline::limit::is_long_running;
use crate::types::Request;

/// Health and metrics endpoints are served until the end, and so are requests with an API server's user agent.
const EXEMPT_PATHS: [&str; 4] = ["/readyz", "/livez", "/healthz", "/metrics"];
const API_SERVER_AGENT: &str = "kube-apiserver/";

/// Tracks the requests in flight. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct Drain {
    started: CancellationToken,
    in_flight: TaskTracker,
}

/// A request that counts as in flight until this is dropped.
pub(super) struct ActiveRequest {
    /// Shutdown does not wait for long-running requests.
    _token: Option<TaskTrackerToken>,
}

// === impl Drain ===

impl Drain {
    /// Stops admitting requests, and waits for those in flight to finish.
    pub(crate) async fn drain(&self) {
        self.started.cancel();
        self.in_flight.close();
        self.in_flight.wait().await;
    }

    /// Admits a request, or returns `None` if draining has begun.
    pub(super) fn admit(&self, request: &Request) -> Option<ActiveRequest> {
        let path = &request.info.path;
        if EXEMPT_PATHS.iter().any(|prefix| path.starts_with(prefix))
            || request.user_agent.starts_with(API_SERVER_AGENT)
        {
            return Some(ActiveRequest { _token: None });
        }
        // Count before checking, or the last request could be missed.
        let token = self.in_flight.token();
        let is_counted = !is_long_running(&request.info);
        (!self.started.is_cancelled()).then(|| ActiveRequest { _token: is_counted.then_some(token) })
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::types::RequestInfo;

    #[tokio::test]
    async fn waits_for_requests_in_flight() {
        let request =
            |path: &str, watch| Request { info: RequestInfo::parse("GET", path, watch, None), ..Request::default() };
        let (pods, health) = (request("/api/v1/pods", false), request("/livez", false));
        let drain = Drain::default();
        let first = drain.admit(&pods).unwrap();
        let _watch = drain.admit(&request("/api/v1/pods", true)).unwrap();
        let mut draining = pin!(drain.drain());
        assert!(futures::poll!(&mut draining).is_pending());
        assert!(drain.admit(&pods).is_none() && drain.admit(&health).is_some());
        assert!(futures::poll!(&mut draining).is_pending());
        drop(first);
        draining.await;
    }
}
