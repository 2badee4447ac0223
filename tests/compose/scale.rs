//! Scales the workers and nodes up and down again.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, bail};
use serde_json::Value;
use trireme_testkit::poll;

use crate::stack::{NODES, Stack, docker};

const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn workers_and_nodes_scale() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    stack.scale_workers(4)?;
    wait_for_balance(&stack, 4)?;
    stack.kubectl("wait --for=condition=Ready node --all --timeout=120s")?.ok()?;
    assert_eq!(stack.items("nodes")?.len(), NODES);
    stack.apply_web("scaled")?;
    stack.kubectl("scale deployment/web --namespace scaled --replicas=6")?.ok()?;
    stack.wait_for_rollout("scaled")?;
    let pods = stack.items("pods --namespace scaled")?;
    let nodes: BTreeSet<&str> = pods.iter().filter_map(|pod| pod["spec"]["nodeName"].as_str()).collect();
    assert_eq!(nodes.len(), NODES, "{nodes:?}");
    check_runtimes_agree(&stack)?;
    // The API servers can reach Pods on every node, which webhooks require.
    for pod in &pods {
        let name = text(&pod["metadata"]["name"]);
        let output = stack.kubectl(&format!("get --raw /api/v1/namespaces/scaled/pods/{name}/proxy/who"))?.ok()?;
        assert!(output.contains(&format!("pod: {name}\n")), "{output}");
    }

    stack.scale_workers(1)?;
    wait_for_balance(&stack, 1)?;
    stack.kubectl("scale deployment/web --namespace scaled --replicas=1")?.ok()?;
    stack.wait_for_rollout("scaled")?;
    stack.kubectl("delete namespace scaled --wait=false")?.ok().map(drop)
}

/// Waits until `count` workers hold all shards between them, each at least half of an even share.
pub(crate) fn wait_for_balance(stack: &Stack, count: usize) -> anyhow::Result<()> {
    let containers = stack.containers(&["controllers"])?;
    let worker = containers.first().context("no worker")?;
    poll::until(&format!("{count} workers share the shards"), TIMEOUT, || {
        let body = docker(&["exec", &worker.id, "wget", "-qO-", "http://127.0.0.1:10257/debug/shards"])?;
        let groups: Value = serde_json::from_str(&body)?;
        let total = groups[0]["shards"].as_array().context("shards")?.len();
        let workers = groups[0]["workers"].as_array().context("workers")?;
        let shard_counts: Vec<usize> =
            workers.iter().filter_map(|w| usize::try_from(w["shards"].as_u64()?).ok()).collect();
        let is_balanced = shard_counts.iter().all(|shards| shards * count * 2 >= total);
        if shard_counts.len() == count && shard_counts.iter().sum::<usize>() == total && is_balanced {
            Ok(())
        } else {
            bail!("{shard_counts:?} of {total}")
        }
    })
}

/// `crictl ps` in the node containers shows what kubectl shows.
fn check_runtimes_agree(stack: &Stack) -> anyhow::Result<()> {
    let nodes = stack.containers(&["node"])?;
    poll::until("crictl and kubectl agree", TIMEOUT, || {
        let mut running = BTreeSet::new();
        for node in &nodes {
            let listed: Value = serde_json::from_str(&docker(&["exec", &node.id, "crictl", "ps", "-o", "json"])?)?;
            let ids = listed["containers"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|c| format!("containerd://{}", text(&c["id"])));
            running.extend(ids);
        }
        let pods = stack.items("pods --all-namespaces")?;
        let statuses = pods.iter().flat_map(|pod| pod["status"]["containerStatuses"].as_array().into_iter().flatten());
        let reported: BTreeSet<String> = statuses
            .filter(|status| status["state"]["running"].is_object())
            .map(|status| text(&status["containerID"]))
            .collect();
        if reported.is_empty() || reported != running {
            bail!("kubectl: {reported:?}, crictl: {running:?}");
        }
        Ok(())
    })
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
