use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};
use trireme_machinery::labels::Selector;
use trireme_node_pools::{NodePool, STARTING_LABEL};

use super::grow::{self, Outcome};
use super::shrink::{check_pods_can_move, is_idle};
use crate::cache::Cache;
use crate::model::PodInfo;
use crate::preemption::Budget;
use crate::testing::{PodBuilder, node, pod};

fn pool(name: &str, cpu: &str, change: impl FnOnce(&mut Value)) -> Arc<NodePool> {
    let template = json!({"resources": {"cpu": cpu, "memory": "4Gi"}});
    let mut pool = json!({"metadata": {"name": name, "uid": name}, "spec": {"maxSize": 3, "zones": ["a", "b"], "template": template}});
    change(&mut pool);
    Arc::new(serde_json::from_value(pool).unwrap())
}

fn running(pool: &NodePool, name: &str) -> Arc<Node> {
    let mut member = pool.new_node(name, "a");
    member.metadata.labels.as_mut().unwrap().remove(STARTING_LABEL);
    Arc::new(Node { status: node(name).allocatable("2", "4Gi").build().status.clone(), ..member })
}

fn cache(nodes: &[Arc<Node>], pods: &[Arc<PodInfo>]) -> Cache {
    let mut cache = Cache::default();
    nodes.iter().for_each(|node| cache.set_node(node.clone()));
    pods.iter().for_each(|pod| cache.set_pod(pod.clone()));
    cache
}

fn owned(name: &str, kind: &str) -> PodBuilder {
    let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": "o", "uid": "o", "controller": true});
    pod(name).set(&["metadata", "ownerReferences"], json!([owner]))
}

/// The zones of each pool that grew, and the outcomes.
fn grow(cache: Cache, pools: &[Arc<NodePool>], pods: &[Arc<PodInfo>]) -> (Vec<String>, Vec<Outcome>) {
    let (pools, outcomes) = grow::plan(cache, pools, pods);
    let grown = pools.iter().filter(|it| it.has_grown).map(|it| format!("{} {}", it.pool.name(), it.zones.join(",")));
    (grown.collect(), outcomes)
}

#[test]
fn pods_share_new_nodes_of_the_smallest_pool_that_fits() {
    let pools = [pool("large", "8", |_| {}), pool("small", "2", |_| {})];
    let pods =
        [("a", "1"), ("b", "1"), ("c", "1"), ("d", "4"), ("e", "9")].map(|(name, cpu)| pod(name).cpu(cpu).info());
    let (grown, outcomes) = grow(Cache::default(), &pools, &pods);
    assert_eq!(grown, ["small a,b", "large a"]);
    let reasons = "NodePool small: Insufficient cpu; NodePool large: Insufficient cpu";
    assert_eq!(outcomes[3..], [Outcome::Triggered("large".into()), Outcome::NotTriggered(reasons.into())]);
}

#[test]
fn taints_zones_and_the_maximum_are_respected() {
    let tainted =
        pool("a", "1", |it| it["spec"]["template"]["taints"] = json!([{"key": "gpu", "effect": "NoSchedule"}]));
    let pools = [tainted, pool("p", "2", |it| it["spec"]["maxSize"] = 2.into())];
    let in_b =
        |name| pod(name).cpu("1500m").set(&["spec", "nodeSelector"], json!({"topology.kubernetes.io/zone": "b"}));
    let (grown, outcomes) = grow(Cache::default(), &pools, &["x", "y", "z"].map(|name| in_b(name).info()));
    assert_eq!(grown, ["p b,b"]);
    assert!(matches!(&outcomes[2], Outcome::NotTriggered(text) if text.ends_with("NodePool p is at its maxSize of 2")));
}

#[test]
fn a_starting_node_takes_pods_unless_its_pool_fails() {
    let pods = [pod("x").cpu("1").info()];
    let condition = json!({"type": "Ready", "status": "False", "reason": "CreateFailed", "message": "no quota",
        "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let (healthy, failing) =
        (pool("p", "2", |_| {}), pool("p", "2", |it| it["status"] = json!({"conditions": [condition]})));
    let starting = || cache(&[Arc::new(healthy.new_node("p-1", "a"))], &[]);
    assert_eq!(grow(starting(), std::slice::from_ref(&healthy), &pods), (vec![], vec![Outcome::Triggered("p".into())]));
    let failed = Outcome::Failed("NodePool p fails to create a node: no quota".into());
    assert_eq!(grow(starting(), std::slice::from_ref(&failing), &pods), (vec![], vec![failed]));
    assert_eq!(grow(starting(), &[failing, pool("q", "4", |_| {})], &pods).0, ["q a"]);
}

#[test]
fn a_new_node_has_the_pools_daemon_sets() {
    let pools = [pool("p", "2", |_| {})];
    let cluster = cache(&[running(&pools[0], "p-1")], &[owned("d", "DaemonSet").cpu("1").on_node("p-1").info()]);
    assert!(is_idle(cluster.node("p-1").unwrap()));
    assert_eq!(grow(cluster, &pools, &[pod("x").cpu("1500m").info()]).0, [""; 0]);
}

#[test]
fn a_node_stays_unless_all_its_pods_can_move() {
    let pool = pool("p", "2", |_| {});
    let check = |pods: Vec<PodBuilder>, allowed: i64| {
        let pods = Vec::from_iter(pods.into_iter().map(|pod| pod.on_node("p-1").build()));
        let infos = Vec::from_iter(pods.iter().map(|pod| Arc::new(PodInfo::new(pod.clone()))));
        let cluster = cache(&[running(&pool, "p-1"), node("other").allocatable("1", "1Gi").build()], &infos);
        let budget = Budget { namespace: infos[0].namespace().into(), selector: Selector::everything(), allowed };
        let pods = pods.iter().map(|pod| Pod::clone(pod)).collect();
        check_pods_can_move(cluster, "p-1", pods, &mut [budget]).err().unwrap_or_default()
    };
    let replica = |name, cpu| owned(name, "ReplicaSet").cpu(cpu);
    assert_eq!(check(vec![replica("a", "500m"), replica("b", "500m"), owned("d", "DaemonSet").cpu("1")], 2), "");
    assert!(check(vec![replica("a", "600m"), replica("b", "600m")], 2).ends_with("no other node: Insufficient cpu"));
    assert!(check(vec![replica("a", "1m"), replica("b", "1m")], 1).ends_with("PodDisruptionBudget"));
    assert!(check(vec![pod("bare")], 1).contains("no controller"));
    let annotation = json!({"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"});
    assert!(check(vec![replica("a", "1m").set(&["metadata", "annotations"], annotation)], 1).contains("safe-to-evict"));
}
