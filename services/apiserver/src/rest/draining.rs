//! `--shutdown-send-retry-after`: rejects new requests while the server drains.

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::contract::Request;
use crate::pipeline::limit::is_long_running;

/// Health and metrics endpoints are served until the end, and so are requests with an API server's user agent.
const EXEMPT_PATHS: [&str; 4] = ["/readyz", "/livez", "/healthz", "/metrics"];
const API_SERVER_AGENT: &str = "kube-apiserver/";

/// Tracks the requests in flight. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct Draining {
    has_begun: CancellationToken,
    served: TaskTracker,
}

/// A request that counts as in flight until this is dropped.
pub(super) struct ActiveRequest {
    /// Shutdown does not wait for long-running requests.
    _counted: Option<TaskTrackerToken>,
}

// === impl Draining ===

impl Draining {
    /// Stops admitting requests, and waits for those in flight to finish.
    pub(crate) async fn begin(&self) {
        self.has_begun.cancel();
        self.served.close();
        self.served.wait().await;
    }

    /// Admits a request, or returns `None` if draining has begun.
    pub(super) fn enter(&self, request: &Request) -> Option<ActiveRequest> {
        let path = &request.info.path;
        if EXEMPT_PATHS.iter().any(|page| path.starts_with(page)) || request.user_agent.starts_with(API_SERVER_AGENT) {
            return Some(ActiveRequest { _counted: None });
        }
        // Count before checking, or the last request could be missed.
        let counted = self.served.token();
        let is_counted = !is_long_running(&request.info);
        (!self.has_begun.is_cancelled()).then(|| ActiveRequest { _counted: Some(counted).filter(|_| is_counted) })
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::contract::RequestInfo;

    #[tokio::test]
    async fn waits_for_requests_in_flight() {
        let requests =
            |path: &str, watch| Request { info: RequestInfo::parse("GET", path, watch, None), ..Request::default() };
        let (pods, health) = (requests("/api/v1/pods", false), requests("/livez", false));
        let leaving = Draining::default();
        let first = leaving.enter(&pods).unwrap();
        let _watch = leaving.enter(&requests("/api/v1/pods", true)).unwrap();
        let mut started = pin!(leaving.begin());
        assert!(futures::poll!(&mut started).is_pending());
        assert!(leaving.enter(&pods).is_none() && leaving.enter(&health).is_some());
        assert!(futures::poll!(&mut started).is_pending());
        drop(first);
        started.await;
    }
}
