//! The stages of a node's drain, and the Pods that each of them evicts.
//!
//! The first stage evicts the workloads, and the final one the DaemonSets' Pods, which the workloads may need until they
//! have stopped. A stage evicts only Pods that are older than itself, so it never chases a replacement.

use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::protection::{annotation, protection};
use crate::{DRAINING_TAINT, is_node_bound, taints};

/// How long a stage may take.
pub const DEADLINE: SignedDuration = SignedDuration::from_secs(120);
/// The value of the taint in the final stage.
const FINAL: &str = "final";
/// The cluster autoscaler's annotation with which a DaemonSet's Pod declines its eviction.
const ENABLE_DAEMON_EVICTION: &str = "cluster-autoscaler.kubernetes.io/enable-ds-eviction";

/// A stage of a drain. The node's taint stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Drain {
    /// Whether the workloads have left.
    pub is_final: bool,
    /// Release 0.1.2 did not record the time.
    since: Option<Timestamp>,
}

/// What a drain does next.
#[derive(Debug, PartialEq)]
pub enum Next<'a> {
    /// Evicts these Pods. There are none while it waits for Pods to stop.
    Evict(Vec<&'a Pod>),
    /// Reports that this Pod should have stopped by now.
    Stuck(&'a Pod),
    /// Begins this stage.
    Begin(Drain),
    /// Removes the node.
    Remove,
}

impl Drain {
    /// The first stage.
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self { is_final: false, since: Some(now) }
    }

    /// The stage that the Node is in.
    #[must_use]
    pub fn of(node: &Node) -> Option<Self> {
        let taint = taints(node).iter().find(|taint| taint.key == DRAINING_TAINT)?;
        Some(Self { is_final: taint.value.as_deref() == Some(FINAL), since: taint.time_added.as_ref().map(|it| it.0) })
    }

    pub(crate) fn since(self) -> Option<Timestamp> {
        self.since
    }

    /// Whether the stage has missed its deadline.
    #[must_use]
    pub fn is_overdue(self, now: Timestamp) -> bool {
        self.since.is_none_or(|since| now.duration_since(since) > DEADLINE)
    }

    /// Whether the Pod was created during this stage. Its node is then not our scheduler's choice.
    #[must_use]
    pub fn precedes(self, pod: &Pod) -> bool {
        self.since.zip(pod.metadata.creation_timestamp.as_ref()).is_some_and(|(since, created)| created.0 > since)
    }

    /// The next step, given the node's unfinished Pods. If the node is removed only because it `is_idle`, a Pod that must
    /// stay or has come back holds up the drain, until the scheduler cancels it.
    #[must_use]
    pub fn next(self, pods: &[Pod], is_idle: bool, now: Timestamp) -> Next<'_> {
        let is_daemon = |pod: &Pod| is_node_bound(&pod.metadata);
        let is_due = |pod: &&Pod| match is_daemon(pod) {
            true => self.is_final && is_evictable(pod) && !self.precedes(pod) && !self.is_overdue(now),
            false => !self.precedes(pod) || is_idle && !self.is_final,
        };
        let due = Vec::from_iter(pods.iter().filter(is_due));
        if due.is_empty() {
            let is_done = self.is_final || !pods.iter().any(is_evictable);
            return if is_done { Next::Remove } else { Next::Begin(Self { is_final: true, since: Some(now) }) };
        }
        let may_evict = |pod: &&Pod| {
            pod.metadata.deletion_timestamp.is_none()
                && !self.precedes(pod)
                && (!is_idle || self.is_final || protection(pod, now).is_none())
        };
        let evicted = Vec::from_iter(due.iter().copied().filter(may_evict));
        let is_late =
            |pod: &&Pod| pod.metadata.deletion_timestamp.as_ref().is_some_and(|at| now.duration_since(at.0) > DEADLINE);
        match due.into_iter().find(is_late) {
            Some(pod) if evicted.is_empty() => Next::Stuck(pod),
            _ => Next::Evict(evicted),
        }
    }
}

/// The Node's taints in that stage, or without a drain.
#[must_use]
pub fn taints_for(node: &Node, drain: Option<Drain>) -> Vec<Taint> {
    let own = drain.map(|drain| Taint {
        key: DRAINING_TAINT.to_owned(),
        value: drain.is_final.then(|| FINAL.to_owned()),
        effect: "NoSchedule".to_owned(),
        time_added: drain.since.map(Time),
    });
    taints(node).iter().filter(|taint| taint.key != DRAINING_TAINT).cloned().chain(own).collect()
}

/// A static Pod cannot be evicted.
fn is_evictable(pod: &Pod) -> bool {
    let is_static = pod.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "Node");
    let declines = is_node_bound(&pod.metadata) && annotation(&pod.metadata, ENABLE_DAEMON_EVICTION) == Some("false");
    !is_static && !declines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// A Pod is the kind of its owner, and any of `new`, `protected`, `declines` and `terminating`.
    fn pod(text: &&str) -> Pod {
        let kind = text.split(' ').next().unwrap();
        let annotations = json!({"karpenter.sh/do-not-disrupt": text.contains("protected").to_string(),
            ENABLE_DAEMON_EVICTION: (!text.contains("declines")).to_string()});
        let metadata = json!({"name": text, "annotations": annotations,
            "creationTimestamp": Time(at(if text.contains("new") { 101 } else { 100 })),
            "deletionTimestamp": text.contains("terminating").then(|| Time(at(130))),
            "ownerReferences": [{"apiVersion": "v1", "kind": kind, "name": "o", "uid": "o", "controller": true}]});
        serde_json::from_value(json!({"metadata": metadata})).unwrap()
    }

    /// The next step of a stage that began in second 100.
    fn next(is_final: bool, is_idle: bool, now: i64, pods: &[&str]) -> String {
        let pods = Vec::from_iter(pods.iter().map(pod));
        let name = |pod: &Pod| pod.metadata.name.clone().unwrap();
        match (Drain { is_final, since: Some(at(100)) }).next(&pods, is_idle, at(now)) {
            Next::Evict(pods) => format!("evict {:?}", Vec::from_iter(pods.into_iter().map(name))),
            Next::Stuck(pod) => format!("stuck {}", name(pod)),
            Next::Begin(_) => "begin".to_owned(),
            Next::Remove => "remove".to_owned(),
        }
    }

    #[test]
    fn daemons_stop_after_the_workloads() {
        assert_eq!(next(false, false, 101, &["Job", "DaemonSet"]), r#"evict ["Job"]"#);
        assert_eq!(next(false, false, 101, &["Job terminating", "DaemonSet"]), "evict []");
        assert_eq!(next(false, false, 101, &["DaemonSet"]), "begin");
        assert_eq!(next(true, false, 101, &["DaemonSet", "Node"]), r#"evict ["DaemonSet"]"#);
        assert_eq!(next(false, false, 101, &["DaemonSet declines", "Node"]), "remove");
    }

    #[test]
    fn a_stage_does_not_evict_replacements() {
        assert_eq!(next(false, true, 101, &["Job new", "Job protected"]), "evict []");
        assert_eq!(next(false, false, 101, &["Job new", "Job protected"]), r#"evict ["Job protected"]"#);
        assert_eq!(next(false, false, 101, &["Job new"]), "begin");
        assert_eq!(next(true, false, 101, &["Job new", "DaemonSet new"]), "remove");
    }

    #[test]
    fn only_workloads_hold_a_node_beyond_the_deadline() {
        assert_eq!(next(true, false, 221, &["DaemonSet"]), "remove");
        assert_eq!(next(true, false, 221, &["Job"]), r#"evict ["Job"]"#);
        assert_eq!(next(false, false, 221, &["Job terminating"]), "evict []");
        assert_eq!(next(false, false, 251, &["Job terminating"]), "stuck Job terminating");
    }

    #[test]
    fn a_drain_of_an_earlier_release_goes_on() {
        let node = json!({"spec": {"taints": [{"key": DRAINING_TAINT, "effect": "NoSchedule"}]}});
        let drain = Drain::of(&serde_json::from_value(node).unwrap()).unwrap();
        let pods = [pod(&"Job new")];
        assert_eq!(drain.next(&pods, false, at(101)), Next::Evict(vec![&pods[0]]));
    }
}
