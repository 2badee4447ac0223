//! `--shutdown-send-retry-after`: rejects new requests while the server drains.

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::contract::Request;
use crate::pipeline::limit::is_long;

/// Who watches over the server itself is answered to the end, and the API server too, in whose name others may ask.
const PAGES: [&str; 4] = ["/readyz", "/livez", "/healthz", "/metrics"];
const OURS: &str = "kube-apiserver/";

/// Knows who is still served. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Draining {
    has_begun: CancellationToken,
    served: TaskTracker,
}

/// Somebody who is served until this is dropped.
pub(super) struct ActiveRequest {
    /// Nobody waits for requests that last as long as their clients like.
    _counted: Option<TaskTrackerToken>,
}

// === impl Leaving ===

impl Draining {
    /// Lets nobody in any more, and waits until those who are have their answers.
    pub(crate) async fn begin(&self) {
        self.has_begun.cancel();
        self.served.close();
        self.served.wait().await;
    }

    /// Lets a request in; None if it comes too late.
    pub(super) fn enter(&self, request: &Request) -> Option<ActiveRequest> {
        let path = &request.info.path;
        if PAGES.iter().any(|page| path.starts_with(page)) || request.user_agent.starts_with(OURS) {
            return Some(ActiveRequest { _counted: None });
        }
        // Counted first: else the last one could be missed.
        let counted = self.served.token();
        let is_counted = !is_long(&request.info);
        (!self.has_begun.is_cancelled()).then(|| ActiveRequest { _counted: Some(counted).filter(|_| is_counted) })
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::contract::RequestInfo;

    #[tokio::test]
    async fn those_who_were_first_are_waited_for() {
        let asks =
            |path: &str, watch| Request { info: RequestInfo::parse("GET", path, watch, None), ..Request::default() };
        let (pods, health) = (asks("/api/v1/pods", false), asks("/livez", false));
        let leaving = Draining::default();
        let first = leaving.enter(&pods).unwrap();
        let _watch = leaving.enter(&asks("/api/v1/pods", true)).unwrap();
        let mut begun = pin!(leaving.begin());
        assert!(futures::poll!(&mut begun).is_pending());
        assert!(leaving.enter(&pods).is_none() && leaving.enter(&health).is_some());
        assert!(futures::poll!(&mut begun).is_pending());
        drop(first);
        begun.await;
    }
}
