//! In a split shard, a worker compresses the Pods of other workers' keys. Its controllers must still see them all.

use std::collections::BTreeSet;

use anyhow::ensure;
use k8s_openapi::api::{
    apps::v1::ReplicaSet,
    core::v1::{Endpoints, Pod, ResourceQuota, Service},
    policy::v1::PodDisruptionBudget,
};
use kube::{
    Api, Client, Resource, ResourceExt as _,
    api::{ListParams, Patch, PatchParams, PostParams},
    core::NamespaceResourceScope,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use trireme_testkit::{Cluster, Options, poll};

use super::{check_parts_assigned, workers::Workers};
use crate::support::{LONG_TIMEOUT, client, http_get};

/// The number of objects of each kind, so that every worker reconciles some.
const KEYS: usize = 8;
const REPLICAS: usize = 4;

#[test]
fn controllers_see_the_pods_of_other_workers() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new(
        "--only store,nats,apiserver,controllers --nodes 0 --set controllers.shard-split-threshold=20",
    ))?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let client = &runtime.block_on(client(&cluster))?;
    let mut workers = Workers::new(&cluster)?;
    workers.start()?;
    let compressed = |is_expected: fn(usize) -> bool| {
        poll::until("the first worker's number of compressed Pods", LONG_TIMEOUT, || {
            let metrics = http_get("127.0.0.1", cluster.port("controllers")?, "/metrics")?;
            let name = "trireme_informer_compressed_objects{resource=\"pods\"} ";
            let count = metrics.lines().find_map(|line| line.strip_prefix(name)?.parse().ok());
            ensure!(count.is_some_and(is_expected), "{count:?}");
            Ok(())
        })
    };

    // These belong to the parts of their own names until they are adopted.
    for n in 0..KEYS * REPLICAS {
        let mut pod = template(n % KEYS);
        pod["metadata"]["name"] = json!(format!("orphan-{n}"));
        poll::until("the default ServiceAccount exists", LONG_TIMEOUT, || {
            runtime.block_on(create::<Pod>(client, &pod))
        })?;
    }
    poll::until("the shard is split", LONG_TIMEOUT, || check_parts_assigned(&cluster))?;
    compressed(|count| 0 < count && count < KEYS * REPLICAS)?;
    let orphans = runtime.block_on(mark_ready(client))?;
    runtime.block_on(create_readers(client))?;
    poll::until("every controller counts all Pods", LONG_TIMEOUT, || runtime.block_on(check(client, REPLICAS)))?;
    ensure!(runtime.block_on(mark_ready(client))? == orphans, "the ReplicaSets did not adopt exactly the orphans");

    // Each set gets one more Pod while parts move to a third worker, and again while they move back.
    let mut known = orphans;
    for replicas in [REPLICAS + 1, REPLICAS + 2] {
        if replicas == REPLICAS + 1 {
            workers.start()?
        } else {
            workers.terminate()?
        }
        runtime.block_on(scale(client, replicas))?;
        let pods = poll::until("every controller counts the new Pods", LONG_TIMEOUT, || {
            let pods = runtime.block_on(mark_ready(client))?;
            runtime.block_on(check(client, replicas))?;
            check_parts_assigned(&cluster).map(|()| pods)
        })?;
        ensure!(pods.is_superset(&known) && pods.len() == KEYS * replicas, "{known:?} became {pods:?}");
        known = pods;
    }
    workers.terminate()?;
    compressed(|count| count == 0)?;
    runtime.block_on(check(client, REPLICAS + 2))
}

fn template(set: usize) -> Value {
    json!({
        "metadata": {"labels": {"set": set.to_string(), "tier": "web"}},
        "spec": {"automountServiceAccountToken": false, "containers": [{"name": "web", "image": "web"}]},
    })
}

fn api<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(client: &Client) -> Api<K> {
    Api::namespaced(client.clone(), "default")
}

async fn create<K>(client: &Client, object: &Value) -> anyhow::Result<()>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + Serialize
        + DeserializeOwned,
{
    api::<K>(client).create(&PostParams::default(), &serde_json::from_value(object.clone())?).await?;
    Ok(())
}

/// Creates ReplicaSets that divide the Pods, and Services, budgets and quotas that each cover all of them.
async fn create_readers(client: &Client) -> anyhow::Result<()> {
    for n in 0..KEYS {
        let object = |kind: &str, spec: Value| json!({"metadata": {"name": format!("{kind}-{n}")}, "spec": spec});
        let set =
            json!({"replicas": REPLICAS, "selector": {"matchLabels": {"set": n.to_string()}}, "template": template(n)});
        create::<ReplicaSet>(client, &object("set", set)).await?;
        let service = json!({"selector": {"tier": "web"}, "ports": [{"port": 80}]});
        create::<Service>(client, &object("service", service)).await?;
        // This selector cannot use the label index.
        let selector = json!({"matchExpressions": [{"key": "tier", "operator": "Exists"}]});
        create::<PodDisruptionBudget>(client, &object("budget", json!({"minAvailable": 1, "selector": selector})))
            .await?;
        create::<ResourceQuota>(client, &object("quota", json!({"hard": {"pods": "1000"}}))).await?;
    }
    Ok(())
}

async fn scale(client: &Client, replicas: usize) -> anyhow::Result<()> {
    let patch = Patch::Merge(json!({"spec": {"replicas": replicas}}));
    for n in 0..KEYS {
        api::<ReplicaSet>(client).patch(&format!("set-{n}"), &PatchParams::default(), &patch).await?;
    }
    Ok(())
}

/// Gives each new Pod an address and reports it as ready. Returns the names of all Pods.
async fn mark_ready(client: &Client) -> anyhow::Result<BTreeSet<String>> {
    let pods = api::<Pod>(client).list(&ListParams::default()).await?.items;
    let (ready, new): (Vec<&Pod>, Vec<&Pod>) =
        pods.iter().partition(|pod| pod.status.as_ref().is_some_and(|status| status.pod_ip.is_some()));
    for (n, pod) in (ready.len() + 1..).zip(new) {
        let (ip, conditions) = (format!("192.0.2.{n}"), json!([{"type": "Ready", "status": "True"}]));
        let status = json!({"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "conditions": conditions});
        let patch = Patch::Merge(json!({"status": status}));
        api::<Pod>(client).patch_status(&pod.name_any(), &PatchParams::default(), &patch).await?;
    }
    Ok(pods.iter().map(|pod| pod.name_any()).collect())
}

async fn check(client: &Client, replicas: usize) -> anyhow::Result<()> {
    let pods = KEYS * replicas;
    for n in 0..KEYS {
        let set = json!(api::<ReplicaSet>(client).get(&format!("set-{n}")).await?.status);
        ensure!(set["replicas"] == replicas && set["readyReplicas"] == replicas, "set-{n}: {set}");
        let endpoints = json!(api::<Endpoints>(client).get(&format!("service-{n}")).await?.subsets);
        ensure!(endpoints[0]["addresses"].as_array().map(Vec::len) == Some(pods), "service-{n}: {endpoints}");
        let budget = json!(api::<PodDisruptionBudget>(client).get(&format!("budget-{n}")).await?.status);
        ensure!(budget["currentHealthy"] == pods, "budget-{n}: {budget}");
        let quota = json!(api::<ResourceQuota>(client).get(&format!("quota-{n}")).await?.status);
        ensure!(quota["used"]["pods"] == json!(pods.to_string()), "quota-{n}: {quota}");
    }
    Ok(())
}
