//! Classifies each zone by its share of unready nodes, which sets the eviction rate. No I/O.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use tokio::time::Instant;
use trireme_client::Object as _;

use super::taints::EvictionDecision;
use crate::common::conditions;

const EXCLUDE_DISRUPTION_LABEL: &str = "node.kubernetes.io/exclude-disruption";

/// The state of a zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// Few nodes are not ready.
    Normal,
    /// Many nodes are not ready.
    PartialDisruption,
    /// No node is ready.
    FullDisruption,
}

#[derive(Debug, Default, Clone, Copy)]
struct Count {
    ready: usize,
    not_ready: usize,
}

impl Count {
    fn counter_mut(&mut self, ready: bool) -> &mut usize {
        if ready { &mut self.ready } else { &mut self.not_ready }
    }
}

/// The eviction rates and thresholds from the flags.
#[derive(Debug, Clone, Copy)]
pub(super) struct EvictionRates {
    pub(super) normal: f64,
    pub(super) secondary: f64,
    pub(super) large_cluster_size: usize,
    pub(super) unhealthy_threshold: f64,
}

/// The zone of a node.
pub(super) fn zone_of(node: &Node) -> String {
    let label = |name: &str| node.metadata.labels.as_ref().and_then(|l| l.get(name)).cloned().unwrap_or_default();
    format!("{}:\0:{}", label("topology.kubernetes.io/region"), label("topology.kubernetes.io/zone"))
}

/// The zones of a cluster.
#[derive(Debug)]
pub(super) struct Zones {
    counts: HashMap<String, Count>,
    /// Each node's zone and readiness.
    nodes: HashMap<String, (String, bool)>,
    rates: EvictionRates,
}

impl Zones {
    pub(super) fn new(nodes: &[Arc<Node>], rates: EvictionRates) -> Self {
        let mut zones = Self { counts: HashMap::new(), nodes: HashMap::new(), rates };
        nodes.iter().for_each(|node| zones.observe(node));
        zones
    }

    /// Records a node's current state.
    pub(super) fn observe(&mut self, node: &Node) {
        let name = node.key().name;
        if let Some((zone, ready)) = self.nodes.remove(&name)
            && let Some(count) = self.counts.get_mut(&zone)
        {
            *count.counter_mut(ready) -= 1;
        }
        if node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(EXCLUDE_DISRUPTION_LABEL)) {
            return;
        }
        let (zone, ready) = (zone_of(node), conditions::of_node(node, "Ready").is_some_and(|c| c.status == "True"));
        *self.counts.entry(zone.clone()).or_default().counter_mut(ready) += 1;
        self.nodes.insert(name, (zone, ready));
    }

    fn state_of(&self, count: Count) -> State {
        let total = count.ready + count.not_ready;
        // Counts of nodes are far below 2^52.
        #[allow(clippy::cast_precision_loss, reason = "a count of nodes")]
        let not_ready_ratio = count.not_ready as f64 / total.max(1) as f64;
        match count {
            Count { ready: 0, not_ready: 1.. } => State::FullDisruption,
            Count { not_ready: 3.., .. } if not_ready_ratio >= self.rates.unhealthy_threshold => {
                State::PartialDisruption
            }
            _ => State::Normal,
        }
    }

    /// The state of a zone.
    pub(super) fn state(&self, zone: &str) -> State {
        self.counts.get(zone).map_or(State::Normal, |count| self.state_of(*count))
    }

    /// Whether no node in any zone is ready, which suggests a fault in the control plane.
    pub(super) fn is_full_disruption(&self) -> bool {
        !self.nodes.is_empty() && self.counts.values().all(|count| count.ready == 0)
    }

    /// The nodes per second that may be tainted in a zone.
    pub(super) fn rate(&self, zone: &str) -> f64 {
        let size = self.counts.get(zone).map_or(0, |c| c.ready + c.not_ready);
        match self.state(zone) {
            State::Normal | State::FullDisruption => self.rates.normal,
            State::PartialDisruption if size > self.rates.large_cluster_size => self.rates.secondary,
            State::PartialDisruption => 0.0,
        }
    }
}

/// A change in whether any node is ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transition {
    /// No node is ready any more.
    FullDisruption,
    /// A node is ready again.
    Recovered,
}

/// The change since the last check. Having no ready node at the first check is normal for a new cluster.
pub(super) fn transition(before: Option<bool>, disrupted: bool) -> Option<Transition> {
    match (before, disrupted) {
        (Some(false), true) => Some(Transition::FullDisruption),
        (Some(true), false) => Some(Transition::Recovered),
        _ => None,
    }
}

/// When each zone's next node may be tainted.
#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    next: HashMap<String, Instant>,
}

impl RateLimiter {
    /// Takes the zone's next slot to taint a node, or returns when to retry.
    pub(super) fn try_acquire(
        &mut self,
        zones: &Zones,
        zone: &str,
        now: Instant,
    ) -> (EvictionDecision, Option<Duration>) {
        if zones.is_full_disruption() {
            return (EvictionDecision::Suspended, None);
        }
        let rate = zones.rate(zone);
        if rate <= 0.0 {
            return (EvictionDecision::Deferred, None);
        }
        match self.next.get(zone) {
            Some(at) if *at > now => (EvictionDecision::Deferred, Some(at.saturating_duration_since(now))),
            _ => {
                self.next.insert(zone.to_owned(), now + Duration::from_secs_f64(1.0 / rate));
                (EvictionDecision::Allowed, None)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const RATES: EvictionRates =
        EvictionRates { normal: 0.1, secondary: 0.01, large_cluster_size: 50, unhealthy_threshold: 0.55 };

    fn nodes(ready: usize, not_ready: usize) -> Vec<Arc<Node>> {
        (0..ready + not_ready).map(|n| node(n, if n < ready { "True" } else { "Unknown" })).collect()
    }

    fn node(number: usize, ready: &str) -> Arc<Node> {
        let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
        Arc::new(serde_json::from_value(json!({"metadata": {"name": format!("n{number}")}, "status": status})).unwrap())
    }

    fn state(ready: usize, not_ready: usize) -> State {
        Zones::new(&nodes(ready, not_ready), RATES).state(":\0:")
    }

    #[test]
    fn zone_state_depends_on_unready_nodes() {
        assert_eq!(state(1, 1), State::Normal);
        assert_eq!(state(1, 2), State::Normal);
        assert_eq!(state(2, 3), State::PartialDisruption);
        assert_eq!(state(3, 3), State::Normal);
        assert_eq!(state(0, 1), State::FullDisruption);
        assert!(Zones::new(&nodes(0, 2), RATES).is_full_disruption());
        assert!(!Zones::new(&[], RATES).is_full_disruption());
    }

    #[test]
    fn a_node_counts_with_its_latest_state() {
        let mut zones = Zones::new(&nodes(3, 0), RATES);
        for (number, state) in [(0, State::Normal), (1, State::Normal), (2, State::FullDisruption)] {
            zones.observe(&node(number, "False"));
            zones.observe(&node(number, "Unknown"));
            assert_eq!(zones.state(":\0:"), state, "{number}");
        }
        assert!(zones.is_full_disruption());
        let mut moved = (*node(0, "True")).clone();
        moved.metadata.labels = Some([("topology.kubernetes.io/zone".to_owned(), "b".to_owned())].into());
        zones.observe(&moved);
        assert_eq!(
            (zones.state(":\0:"), zones.state(":\0:b"), zones.is_full_disruption()),
            (State::FullDisruption, State::Normal, false)
        );
    }

    #[test]
    fn first_check_is_not_a_transition() {
        assert_eq!((transition(None, true), transition(None, false)), (None, None));
        assert_eq!((transition(Some(true), true), transition(Some(false), false)), (None, None));
        assert_eq!(
            (transition(Some(false), true), transition(Some(true), false)),
            (Some(Transition::FullDisruption), Some(Transition::Recovered))
        );
    }

    #[test]
    fn tainting_is_rate_limited() {
        let zones = Zones::new(&nodes(5, 2), RATES);
        let (mut limiter, now) = (RateLimiter::default(), Instant::now());
        assert_eq!(limiter.try_acquire(&zones, ":\0:", now), (EvictionDecision::Allowed, None));
        assert_eq!(
            limiter.try_acquire(&zones, ":\0:", now),
            (EvictionDecision::Deferred, Some(Duration::from_secs(10)))
        );
        assert_eq!(limiter.try_acquire(&zones, ":\0:", now + Duration::from_secs(10)).0, EvictionDecision::Allowed);
        let small = Zones::new(&nodes(2, 3), RATES);
        assert_eq!(limiter.try_acquire(&small, ":\0:", now), (EvictionDecision::Deferred, None));
        assert_eq!(limiter.try_acquire(&Zones::new(&nodes(0, 3), RATES), ":\0:", now).0, EvictionDecision::Suspended);
    }
}
