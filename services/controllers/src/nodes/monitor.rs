//! The heartbeats that this worker has observed. No I/O.
//!
//! If this state is lost, every node's grace period restarts. The same applies after a period in which this worker was
//! not the leader or the API server was unavailable, since no heartbeat could be observed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use tokio::time::Instant;
use trireme_client::Object;

use super::health::{Health, Heartbeats};
use super::taints::{self, EvictionDecision};
use super::zones::{self, EvictionRates, RateLimiter, Transition, Zones};

/// The observed heartbeats and zone states.
pub(super) struct Monitor {
    /// How often each node is checked.
    period: Duration,
    rates: EvictionRates,
    health: HashMap<String, (Health, Arc<Node>)>,
    /// When any node was last checked.
    last_check: Option<Instant>,
    /// The last request to the API server failed.
    read_failed: bool,
    /// The zones, and when they were counted.
    zones: Option<(Zones, Instant)>,
    limiter: RateLimiter,
    /// Whether no node is ready; `None` before the first check.
    disrupted: Option<bool>,
    /// How far the clock was ahead at the last check.
    clock_offset: Duration,
}

impl Monitor {
    pub(super) fn new(period: Duration, rates: EvictionRates) -> Self {
        let (health, limiter) = (HashMap::new(), RateLimiter::default());
        Self {
            period,
            rates,
            health,
            last_check: None,
            read_failed: false,
            zones: None,
            limiter,
            disrupted: None,
            clock_offset: Duration::ZERO,
        }
    }

    /// Accounts for the time that a test has skipped. The nodes that are sending heartbeats would have sent more.
    pub(super) fn follow_clock(&mut self, offset: Duration, is_beating: impl Fn(&str) -> bool) {
        let Some(skipped) = offset.checked_sub(self.clock_offset).filter(|skipped| !skipped.is_zero()) else { return };
        self.clock_offset = offset;
        self.last_check = self.last_check.map(|at| at + skipped);
        self.health.iter_mut().filter(|(name, _)| is_beating(name)).for_each(|(_, (health, _))| health.skip(skipped));
    }

    /// The time as of the last [`Self::follow_clock`]. The clock itself may have been moved again since then.
    pub(super) fn now(&self) -> Instant {
        Instant::now() + self.clock_offset
    }

    /// Returns the time since the node's last heartbeat, or `None` for a new node.
    pub(super) fn observe(&mut self, node: &Arc<Node>, heartbeats: Heartbeats, now: Instant) -> Option<Duration> {
        let before = self.last_check.replace(now);
        if before.is_some_and(|before| now.saturating_duration_since(before) > self.period * 2) {
            self.restart_grace_period(now);
        }
        match self.health.get_mut(&node.key().name).filter(|(health, _)| health.has_uid(node.uid())) {
            Some((health, last)) => {
                *last = node.clone();
                Some(health.observe(heartbeats, now))
            }
            None => {
                self.health.insert(node.key().name, (Health::new(node.uid(), heartbeats, now), node.clone()));
                None
            }
        }
    }

    /// Records that reading an unresponsive node's Lease failed.
    pub(super) fn record_read_failure(&mut self) {
        self.read_failed = true;
    }

    /// Records the heartbeats read from the API server. Returns whether the node is unresponsive.
    pub(super) fn confirm_unresponsive(&mut self, node: &Node, heartbeats: Heartbeats, now: Instant) -> bool {
        if std::mem::take(&mut self.read_failed) {
            self.restart_grace_period(now);
        }
        self.health.get_mut(&node.key().name).is_some_and(|(health, _)| !health.observe(heartbeats, now).is_zero())
    }

    /// Removes a deleted node, and returns its last known state.
    pub(super) fn forget(&mut self, name: &str) -> Option<Arc<Node>> {
        self.health.remove(name).map(|(_, node)| node)
    }

    /// Restarts every node's grace period.
    fn restart_grace_period(&mut self, now: Instant) {
        self.health.values_mut().for_each(|(health, _)| health.restart_grace_period(now));
    }

    /// Whether a node's Pods may be evicted, and a retry delay if that is rate-limited. All nodes are counted once per
    /// period, and this one now.
    pub(super) fn decide_eviction(
        &mut self,
        node: &Node,
        list_nodes: impl FnOnce() -> Vec<Arc<Node>>,
        now: Instant,
    ) -> (EvictionDecision, Option<Duration>) {
        let cached = self.zones.take().filter(|(_, at)| now.saturating_duration_since(*at) < self.period);
        let (mut zones, at) = cached.unwrap_or_else(|| (Zones::new(&list_nodes(), self.rates), now));
        zones.observe(node);
        let disrupted = zones.is_full_disruption();
        match zones::transition(self.disrupted.replace(disrupted), disrupted) {
            Some(Transition::FullDisruption) => tracing::warn!("all nodes are not ready; suspending evictions"),
            Some(Transition::Recovered) => {
                tracing::info!("a node is ready again");
                // No heartbeat could be observed during the outage.
                self.restart_grace_period(now);
            }
            None => {}
        }
        let decision = if taints::eviction_taint(node).is_none() || taints::has_eviction_taint(node) {
            (if disrupted { EvictionDecision::Suspended } else { EvictionDecision::Deferred }, None)
        } else {
            self.limiter.try_acquire(&zones, &zones::zone_of(node), now)
        };
        self.zones = Some((zones, at));
        decision
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::json;

    use super::*;

    const GRACE: Duration = Duration::from_secs(40);
    const PERIOD: Duration = Duration::from_secs(5);

    fn node(name: &str, ready: &str) -> Arc<Node> {
        let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
        Arc::new(serde_json::from_value(json!({"metadata": {"name": name, "uid": name}, "status": status})).unwrap())
    }

    fn renewed(second: i64) -> Heartbeats {
        Heartbeats { status_heartbeat: None, lease_renew_time: Timestamp::from_second(second).ok() }
    }

    fn monitor() -> Monitor {
        Monitor::new(
            PERIOD,
            EvictionRates { normal: 0.1, secondary: 0.01, large_cluster_size: 50, unhealthy_threshold: 0.55 },
        )
    }

    /// Checks once per period over a range of seconds. Returns whether the node exceeded its grace period.
    fn exceeds_grace(
        monitor: &mut Monitor,
        start: Instant,
        seconds: std::ops::Range<u64>,
        heartbeats: Heartbeats,
    ) -> bool {
        let node = node("n", "True");
        seconds
            .step_by(5)
            .any(|at| monitor.observe(&node, heartbeats, start + Duration::from_secs(at)).is_some_and(|s| s > GRACE))
    }

    #[test]
    fn a_node_without_heartbeats_exceeds_its_grace_period() {
        let (mut monitor, start) = (monitor(), Instant::now());
        assert!(!exceeds_grace(&mut monitor, start, 0..41, renewed(1)));
        assert!(exceeds_grace(&mut monitor, start, 45..46, renewed(1)));
        assert!(monitor.confirm_unresponsive(&node("n", "True"), renewed(1), start + Duration::from_secs(45)));
        assert!(
            !monitor.confirm_unresponsive(&node("n", "True"), renewed(2), start + Duration::from_secs(46)),
            "the Lease was renewed"
        );
    }

    #[test]
    fn a_gap_in_monitoring_restarts_the_grace_period() {
        let (mut monitor, start) = (monitor(), Instant::now());
        assert!(!exceeds_grace(&mut monitor, start, 0..31, renewed(1)));
        // The lease was lost or the API server was unavailable, and the node has not renewed yet.
        assert!(!exceeds_grace(&mut monitor, start, 100..141, renewed(1)));
        assert!(exceeds_grace(&mut monitor, start, 145..146, renewed(1)));
    }

    #[test]
    fn a_failed_lease_read_restarts_the_grace_period() {
        let (mut monitor, start) = (monitor(), Instant::now());
        assert!(exceeds_grace(&mut monitor, start, 0..46, renewed(1)));
        monitor.record_read_failure();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(!monitor.confirm_unresponsive(&node("n", "True"), renewed(1), at(50)));
        assert!(!exceeds_grace(&mut monitor, start, 50..91, renewed(1)));
        assert!(
            exceeds_grace(&mut monitor, start, 95..96, renewed(1))
                && monitor.confirm_unresponsive(&node("n", "True"), renewed(1), at(95))
        );
    }

    #[test]
    fn all_nodes_are_counted_once_a_period() {
        let (mut monitor, start) = (monitor(), Instant::now());
        let list_nodes = || vec![node("a", "True"), node("b", "True")];
        let no_listing = || -> Vec<Arc<Node>> { panic!("the nodes must not be listed again") };
        assert_eq!(monitor.decide_eviction(&node("a", "True"), list_nodes, start), (EvictionDecision::Deferred, None));
        assert_eq!(
            monitor.decide_eviction(&node("a", "Unknown"), no_listing, start),
            (EvictionDecision::Allowed, None)
        );
        // This node's new state counts immediately.
        assert_eq!(
            monitor.decide_eviction(&node("b", "Unknown"), no_listing, start),
            (EvictionDecision::Suspended, None)
        );
        assert_eq!(
            monitor.decide_eviction(&node("b", "True"), list_nodes, start + PERIOD),
            (EvictionDecision::Deferred, None)
        );
    }
}
