//! What a worker has seen of the nodes itself. Pure: it is told what it looks at and when.
//!
//! It may be lost, and then every node has its grace anew. So it is after a time in which nobody could see the nodes live:
//! this worker did not lead, or the API server did not answer, and they could not tell it anything either.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use tokio::time::Instant;
use trireme_client::Object;

use super::health::{Health, Heartbeats};
use super::taints::{self, Eviction};
use super::zones::{self, Limits, Rates, Turn, Zones};

/// See the module.
pub(super) struct Seen {
    /// How often each node is looked at.
    period: Duration,
    rates: Rates,
    health: HashMap<String, (Health, Arc<Node>)>,
    /// When any node was looked at last.
    looked: Option<Instant>,
    /// The API server did not answer when it was asked last.
    cut_off: bool,
    /// As they were counted at a time.
    zones: Option<(Zones, Instant)>,
    limits: Limits,
    /// No node is ready; nothing before the first look.
    dark: Option<bool>,
}

impl Seen {
    pub(super) fn new(period: Duration, rates: Rates) -> Self {
        let (health, limits) = (HashMap::new(), Limits::default());
        Self { period, rates, health, looked: None, cut_off: false, zones: None, limits, dark: None }
    }

    /// Looks at a node: for how long it has been silent, `None` if it was not known.
    pub(super) fn look(&mut self, node: &Arc<Node>, signs: Heartbeats, now: Instant) -> Option<Duration> {
        let before = self.looked.replace(now);
        if before.is_some_and(|before| now.saturating_duration_since(before) > self.period * 2) {
            self.excuse(now);
        }
        match self.health.get_mut(&node.key().name).filter(|(health, _)| health.is_of(node.uid())) {
            Some((health, last)) => {
                *last = node.clone();
                Some(health.see(signs, now))
            }
            None => {
                self.health.insert(node.key().name, (Health::new(node.uid(), signs, now), node.clone()));
                None
            }
        }
    }

    /// The API server was asked about a silent node and did not answer.
    pub(super) fn unanswered(&mut self) {
        self.cut_off = true;
    }

    /// It answered, with these signs of the node. Whether that is to be taken for dead.
    pub(super) fn answered(&mut self, node: &Node, signs: Heartbeats, now: Instant) -> bool {
        if std::mem::take(&mut self.cut_off) {
            self.excuse(now);
        }
        self.health.get_mut(&node.key().name).is_some_and(|(health, _)| !health.see(signs, now).is_zero())
    }

    /// The node is gone; as it was last, if it was known.
    pub(super) fn forget(&mut self, name: &str) -> Option<Arc<Node>> {
        self.health.remove(name).map(|(_, node)| node)
    }

    /// Everyone gets their grace anew.
    fn excuse(&mut self, now: Instant) {
        self.health.values_mut().for_each(|(health, _)| health.excuse(now));
    }

    /// What may be done about the pods of a node, and when to ask again if it has to wait for its turn. All nodes are
    /// counted once a period, and this one as it is now.
    pub(super) fn eviction(
        &mut self,
        node: &Node,
        all: impl FnOnce() -> Vec<Arc<Node>>,
        now: Instant,
    ) -> (Eviction, Option<Duration>) {
        let counted = self.zones.take().filter(|(_, at)| now.saturating_duration_since(*at) < self.period);
        let (mut zones, at) = counted.unwrap_or_else(|| (Zones::new(&all(), self.rates), now));
        zones.see(node);
        let dark = zones.all_dark();
        match zones::turn(self.dark.replace(dark), dark) {
            Some(Turn::Dark) => tracing::warn!("no node is ready any more: nothing is evicted meanwhile"),
            Some(Turn::Light) => {
                tracing::info!("a node is ready again");
                // Nothing could be seen while all was dark.
                self.excuse(now);
            }
            None => {}
        }
        let allowed = if taints::evicting(node).is_none() || taints::evicts(node) {
            (if dark { Eviction::Suspended } else { Eviction::Held }, None)
        } else {
            self.limits.ask(&zones, &zones::of(node), now)
        };
        self.zones = Some((zones, at));
        allowed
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
        Heartbeats { heartbeat: None, renewed: Timestamp::from_second(second).ok() }
    }

    fn seen() -> Seen {
        Seen::new(PERIOD, Rates { normal: 0.1, secondary: 0.01, large: 50, threshold: 0.55 })
    }

    /// Looks every period from one second to another; whether the node was silent for longer than its grace.
    fn looks(seen: &mut Seen, start: Instant, seconds: std::ops::Range<u64>, signs: Heartbeats) -> bool {
        let node = node("n", "True");
        seconds.step_by(5).any(|at| seen.look(&node, signs, start + Duration::from_secs(at)).is_some_and(|s| s > GRACE))
    }

    #[test]
    fn a_node_that_is_silent_while_it_is_looked_at_is_dead() {
        let (mut seen, start) = (seen(), Instant::now());
        assert!(!looks(&mut seen, start, 0..41, renewed(1)));
        assert!(looks(&mut seen, start, 45..46, renewed(1)));
        assert!(seen.answered(&node("n", "True"), renewed(1), start + Duration::from_secs(45)));
        assert!(!seen.answered(&node("n", "True"), renewed(2), start + Duration::from_secs(46)), "it lives after all");
    }

    #[test]
    fn after_a_time_without_looks_everyone_has_their_grace_anew() {
        let (mut seen, start) = (seen(), Instant::now());
        assert!(!looks(&mut seen, start, 0..31, renewed(1)));
        // The claim was lost, or the API server was away, and the node has not renewed its Lease yet.
        assert!(!looks(&mut seen, start, 100..141, renewed(1)));
        assert!(looks(&mut seen, start, 145..146, renewed(1)));
    }

    #[test]
    fn who_could_not_ask_does_not_judge() {
        let (mut seen, start) = (seen(), Instant::now());
        assert!(looks(&mut seen, start, 0..46, renewed(1)));
        seen.unanswered();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(!seen.answered(&node("n", "True"), renewed(1), at(50)));
        assert!(!looks(&mut seen, start, 50..91, renewed(1)));
        assert!(looks(&mut seen, start, 95..96, renewed(1)) && seen.answered(&node("n", "True"), renewed(1), at(95)));
    }

    #[test]
    fn all_nodes_are_counted_once_a_period() {
        let (mut seen, start) = (seen(), Instant::now());
        let all = || vec![node("a", "True"), node("b", "True")];
        let none = || -> Vec<Arc<Node>> { panic!("they are counted again") };
        assert_eq!(seen.eviction(&node("a", "True"), all, start), (Eviction::Held, None));
        assert_eq!(seen.eviction(&node("a", "Unknown"), none, start), (Eviction::Allowed, None));
        // What this node became counts at once.
        assert_eq!(seen.eviction(&node("b", "Unknown"), none, start), (Eviction::Suspended, None));
        assert_eq!(seen.eviction(&node("b", "True"), all, start + PERIOD), (Eviction::Held, None));
    }
}
