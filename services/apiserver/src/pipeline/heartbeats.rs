//! Serves the heartbeats of a large cluster's nodes in batches.
//!
//! Renewals arrive evenly spread, so each would have its own log entry, disk sync and wake-up of every thread on its way.
//! Held until a common tick, they share those. They remain ordinary writes, which are durable once acknowledged.

use std::time::Duration;

use super::engine::Engine;
use crate::types::RequestInfo;

/// The time between two batches. A kubelet's renewal times out after 10 s.
const TICK: Duration = Duration::from_millis(50);
/// With fewer Leases, a batch would have only a few renewals.
const MIN_LEASES: usize = 1000;

impl Engine {
    /// Holds a node's renewal until the next tick. It has no concurrency slot meanwhile.
    pub(super) async fn wait_for_heartbeat_batch(&self, info: &RequestInfo) {
        let count_leases = || self.cache.snapshot("leases").map_or(0, |(snapshot, _)| snapshot.items.len());
        if let Some(delay) = delay(info, count_leases, self.started.elapsed()) {
            tokio::time::sleep(delay).await;
        }
    }
}

fn delay(info: &RequestInfo, count_leases: impl FnOnce() -> usize, uptime: Duration) -> Option<Duration> {
    let is_renewal = info.namespace == "kube-node-lease"
        && info.resource == "leases"
        && matches!(info.verb.as_str(), "update" | "patch");
    (is_renewal && count_leases() >= MIN_LEASES)
        .then(|| TICK.saturating_sub(Duration::from_nanos((uptime.as_nanos() % TICK.as_nanos()) as u64)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delay_ms(method: &str, namespace: &str, leases: usize, uptime_ms: u64) -> Option<u128> {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/a");
        let info = RequestInfo::parse(method, &path, false, None);
        delay(&info, || leases, Duration::from_millis(uptime_ms)).map(|delay| delay.as_millis())
    }

    #[test]
    fn only_the_renewals_of_many_nodes_wait_for_the_tick() {
        assert_eq!(delay_ms("PUT", "kube-node-lease", 1000, 1010), Some(40));
        assert_eq!(delay_ms("PATCH", "kube-node-lease", 1000, 1049), Some(1));
        assert_eq!(delay_ms("PUT", "kube-node-lease", 999, 1010), None);
        assert_eq!(delay_ms("GET", "kube-node-lease", 1000, 1010), None);
        assert_eq!(delay_ms("PUT", "kube-system", 1000, 1010), None, "shard leases and leader elections");
    }
}
