//! Decides which of a pool's nodes are created, drained and removed.

use std::collections::HashSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, NodeCondition};
use k8s_openapi::jiff::Timestamp;

use crate::drain::Drain;
use crate::protection::node_protection;
use crate::{IDLE_ANNOTATION, NodePool, STARTING_LABEL, ZONE_LABEL, is_draining, label, taints};

/// How long a new node may take to become Ready before it counts as unhealthy.
const STARTUP_SECS: i64 = 300;
/// The taints with which a Ready node does not take Pods yet.
const STARTUP_TAINTS: [&str; 3] = [
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
    "node.cloudprovider.kubernetes.io/uninitialized",
];

/// The state of the whole cluster.
pub struct Facts<'a> {
    pools: &'a [Arc<NodePool>],
    nodes: &'a [Arc<Node>],
    pinned: &'a HashSet<String>,
    now: Timestamp,
}

/// A change to a pool's nodes.
#[derive(Debug, PartialEq)]
pub enum Step<'a> {
    /// Creates a Node in this zone.
    Create(&'a str),
    /// Removes the label of a starting node.
    FinishStartup(&'a Node),
    /// Taints the node, for this reason.
    StartDrain(&'a Node, &'static str),
    /// Removes that taint.
    CancelDrain(&'a Node),
    /// Takes the [next step](Drain::next) of the node's drain.
    Drain(&'a Node, Drain),
    /// Removes a node whose Pods cannot confirm that they have stopped.
    Remove(&'a Node),
}

/// The reason and the message of a pool that is not Ready.
pub type Problem = (&'static str, String);

fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

fn is_starting(node: &Node) -> bool {
    !label(node, STARTING_LABEL).is_empty()
}

fn ready_condition(node: &Node) -> Option<&NodeCondition> {
    node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == "Ready")
}

fn is_ready(node: &Node) -> bool {
    ready_condition(node).is_some_and(|condition| condition.status == "True")
}

impl<'a> Facts<'a> {
    /// `pinned` names the nodes that hold a local volume.
    #[must_use]
    pub fn new(
        pools: &'a [Arc<NodePool>],
        nodes: &'a [Arc<Node>],
        pinned: &'a HashSet<String>,
        now: Timestamp,
    ) -> Self {
        Self { pools, nodes, pinned, now }
    }

    /// The fault may then be the control plane's or the network's.
    fn are_most_unreachable(&self) -> bool {
        let is_unknown = |node: &&Arc<Node>| ready_condition(node).is_some_and(|ready| ready.status == "Unknown");
        self.nodes.iter().filter(is_unknown).filter(|node| !is_starting(node)).count() * 2 > self.nodes.len()
    }

    /// How long the node has not been Ready, beyond its time to start.
    fn unhealthy_secs(&self, node: &Node) -> Option<i64> {
        let (since, allowance) = match is_starting(node) {
            true => (node.metadata.creation_timestamp.as_ref()?, STARTUP_SECS),
            false => (ready_condition(node)?.last_transition_time.as_ref()?, 0),
        };
        Some(self.now.duration_since(since.0).as_secs() - allowance).filter(|seconds| *seconds >= 0 && !is_ready(node))
    }

    /// Whether a node is being removed, or its replacement is starting.
    fn is_replacing(&self) -> bool {
        let has_failed = |node: &Node| self.pools.iter().any(|pool| pool.owns(node) && pool.failure().is_some());
        let is_on_time = |node: &Node| is_starting(node) && self.unhealthy_secs(node).is_none() && !has_failed(node);
        self.nodes.iter().any(|node| is_draining(node) && !is_ready(node) || is_on_time(node))
    }
}

/// The next steps for one pool, and what is wrong with it. Only one pool in each round `may_replace` a node.
#[must_use]
pub fn plan<'a>(pool: &'a NodePool, facts: &Facts<'a>, may_replace: bool) -> (Vec<Step<'a>>, Option<Problem>) {
    let members = facts.nodes.iter().map(AsRef::as_ref).filter(|node| pool.owns(node));
    let mut active = Vec::from_iter(members.clone().filter(|node| !is_draining(node)));
    let mut draining = Vec::from_iter(members.filter_map(|node| Some((node, Drain::of(node)?))));
    // The latest drain is cancelled first.
    draining.sort_by_key(|(_, drain)| std::cmp::Reverse(drain.since()));
    let (size, is_pinned) = (pool.size(), |node: &Node| facts.pinned.contains(name(node)));
    let (mut steps, mut problems) = (Vec::new(), Vec::<Problem>::new());
    for node in active.iter().filter(|node| is_starting(node)) {
        match is_ready(node) && !taints(node).iter().any(|taint| STARTUP_TAINTS.contains(&taint.key.as_str())) {
            true => steps.push(Step::FinishStartup(node)),
            false => problems.push(("Starting", format!("node {} is starting", name(node)))),
        }
    }
    let mut leaving = 0;
    for (node, drain) in draining {
        if is_pinned(node) || is_ready(node) && active.len() < size {
            steps.push(Step::CancelDrain(node));
            active.push(node);
            continue;
        }
        leaving += 1;
        problems.push(("Draining", format!("node {} is being removed", name(node))));
        match is_ready(node) {
            true => steps.push(Step::Drain(node, drain)),
            false if !facts.are_most_unreachable() => steps.push(Step::Remove(node)),
            false => {}
        }
    }

    let mut zones = Vec::from_iter(active.iter().map(|node| label(node, ZONE_LABEL)));
    for _ in active.len()..size.min(pool.spec.max_size.saturating_sub(leaving)) {
        let Some(zone) = pool.next_zone(&zones) else { break };
        zones.push(zone);
        steps.push(Step::Create(zone));
        problems.push(("Starting", "a node is starting".to_owned()));
    }
    // The node that the scheduler chose goes first, then those that do not work, then the newest unprotected ones.
    let mut removable = Vec::from_iter(active.iter().copied().filter(|node| !is_pinned(node)));
    removable.sort_by_key(|node| {
        let created = node.metadata.creation_timestamp.as_ref().map(|time| time.0);
        let is_chosen = name(node) == pool.annotation(IDLE_ANNOTATION);
        (!is_chosen, is_ready(node), node_protection(node).is_some(), std::cmp::Reverse(created), name(node))
    });
    let surplus = active.len().saturating_sub(size);
    let reason = |node: &Node| {
        if name(node) == pool.annotation(IDLE_ANNOTATION) { "it is idle" } else { "the pool is shrinking" }
    };
    steps.extend(removable.iter().take(surplus).map(|node| Step::StartDrain(node, reason(node))));
    if let Some(node) = active.iter().find(|node| is_pinned(node)).filter(|_| surplus > removable.len()) {
        problems.insert(0, ("LocalVolume", format!("node {} holds a local volume, so it is not removed", name(node))));
    }

    let mut may_replace = may_replace && active.len() == size && !facts.is_replacing();
    for (node, seconds) in active.iter().filter_map(|node| Some((node, facts.unhealthy_secs(node)?))) {
        let (reason, consequence) = if is_pinned(node) {
            ("LocalVolume", "it holds a local volume, so it is not replaced".to_owned())
        } else if facts.are_most_unreachable() {
            ("MostNodesUnreachable", "no node is replaced while most are unreachable".to_owned())
        } else {
            if seconds >= pool.spec.unhealthy_seconds && std::mem::take(&mut may_replace) {
                steps.push(Step::StartDrain(node, "it is unhealthy"));
            }
            ("NodeUnhealthy", format!("it is replaced after {} s", pool.spec.unhealthy_seconds))
        };
        problems.insert(0, (reason, format!("node {} is not Ready; {consequence}", name(node))));
    }
    (steps, problems.into_iter().next())
}

/// The next step for a Node that has an instance but has lost its pool.
#[must_use]
pub fn plan_orphan(node: &Node) -> Step<'_> {
    match Drain::of(node) {
        None => Step::StartDrain(node, "it has no pool"),
        Some(drain) if is_ready(node) => Step::Drain(node, drain),
        Some(_) => Step::Remove(node),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::{DRAINING_TAINT, ZONES_ANNOTATION};

    /// Plans a pool of this size. A node is its name, its Ready status and any of `draining`, `starting`, `pinned`,
    /// `protected` and `foreign`. Each has been in that state for a minute, and is in the zone `a`.
    fn run(replicas: usize, annotations: serde_json::Value, nodes: &[&str]) -> (String, &'static str) {
        let spec = json!({"replicas": replicas, "maxSize": 3, "zones": ["a", "b"], "unhealthySeconds": 30});
        let pool: NodePool =
            from_value(json!({"metadata": {"name": "p", "uid": "p", "annotations": annotations}, "spec": spec}))
                .unwrap();
        let node = |text: &&str| {
            let (words, since) = (Vec::from_iter(text.split(' ')), "2026-01-01T00:00:00Z");
            let mut node = json!(pool.new_node(words[0], "a"));
            node["metadata"]["creationTimestamp"] = since.into();
            node["status"] =
                json!({"conditions": [{"type": "Ready", "status": words[1], "lastTransitionTime": since}]});
            node["metadata"]["labels"][STARTING_LABEL] = if words.contains(&"starting") { "true" } else { "" }.into();
            if words.contains(&"draining") {
                node["spec"]["taints"] = json!([{"key": DRAINING_TAINT, "effect": "NoSchedule"}]);
            }
            if words.contains(&"protected") {
                node["metadata"]["annotations"] = json!({"karpenter.sh/do-not-disrupt": "true"});
            }
            if words.contains(&"foreign") {
                node["metadata"]["ownerReferences"] = json!([]);
            }
            Arc::new(from_value::<Node>(node).unwrap())
        };
        let pinned = nodes.iter().filter(|text| text.contains("pinned")).map(|text| text[..1].to_owned()).collect();
        let (nodes, now) = (Vec::from_iter(nodes.iter().map(node)), "2026-01-01T00:01:00Z".parse().unwrap());
        let (steps, problem) = plan(&pool, &Facts { pools: &[], nodes: &nodes, pinned: &pinned, now }, true);
        let steps = steps.iter().map(|step| match step {
            Step::Create(zone) => format!("create {zone}"),
            Step::FinishStartup(node) => format!("started {}", name(node)),
            Step::StartDrain(node, _) => format!("taint {}", name(node)),
            Step::CancelDrain(node) => format!("untaint {}", name(node)),
            Step::Drain(node, _) => format!("drain {}", name(node)),
            Step::Remove(node) => format!("remove {}", name(node)),
        });
        (Vec::from_iter(steps).join(", "), problem.map_or("", |(reason, _)| reason))
    }

    #[test]
    fn a_pool_reaches_its_size_without_losing_a_volume() {
        for (replicas, nodes, steps, reason) in [
            (9, &["x True"][..], "create b, create a", "Starting"),
            (1, &["x True starting"], "started x", ""),
            (1, &["x True", "y False"], "taint y", "NodeUnhealthy"),
            (0, &["x True pinned", "y True"], "taint y", "LocalVolume"),
            (1, &["x True protected", "y True"], "taint y", ""),
            (0, &["x True draining"], "drain x", "Draining"),
            (1, &["x True draining"], "untaint x", ""),
            (0, &["x True draining pinned"], "untaint x", "LocalVolume"),
        ] {
            assert_eq!(run(replicas, json!({}), nodes), (steps.to_owned(), reason), "{nodes:?}");
        }
        assert_eq!(run(3, json!({ZONES_ANNOTATION: "a,a"}), &["x True"]).0, "create a, create b");
        assert_eq!(run(1, json!({IDLE_ANNOTATION: "y"}), &["x True", "y True"]).0, "taint y");
    }

    #[test]
    fn one_unhealthy_node_is_replaced_at_a_time() {
        let healthy = ["m True foreign", "n True foreign"];
        for (nodes, others, steps, reason) in [
            (["x Unknown", "y Unknown"], &healthy[..], "taint x", "NodeUnhealthy"),
            (["x Unknown draining", "y Unknown"], &healthy, "remove x, create b", "NodeUnhealthy"),
            (["x False starting", "y Unknown"], &healthy, "", "NodeUnhealthy"),
            (["x Unknown pinned", "y True"], &healthy, "", "LocalVolume"),
            (["x Unknown", "y Unknown"], &healthy[..1], "", "MostNodesUnreachable"),
        ] {
            assert_eq!(run(2, json!({}), &[&nodes[..], others].concat()), (steps.to_owned(), reason), "{nodes:?}");
        }
    }
}
