//! The memory of one worker and of four, with all Pods in one namespace.
//!
//! Deployments create the Pods. There are no nodes, so a patch gives each the status that a kubelet reports for a running
//! Pod. Nothing is left out of the figures: one of the four is the leader, whose garbage collector caches every object.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::{
    api::{apps::v1::Deployment, core::v1::Pod},
    jiff::Timestamp,
};
use kube::{
    Api, Client, ResourceExt as _,
    api::{ApiResource, ListParams, Patch, PatchParams},
};
use serde_json::{Value, json};

use super::{CONCURRENCY, WorkerPool, create, deployment, idle_memory, namespace, start_cluster, wait_for_count};

const REPLICAS: usize = 50;

/// Prints each worker's memory, and how the largest of four compares with a single one.
pub(super) async fn measure(pods: usize) -> anyhow::Result<()> {
    let deployments = pods.div_ceil(REPLICAS);
    println!(
        "\n{} running Pods of {deployments} Deployments in one namespace. The leader is included, with its garbage \
         collector's graph.\n\n| workers | MiB per worker | MiB above idle | largest / one worker | the same, above idle |\n\
         |---|---|---|---|---|",
        deployments * REPLICAS
    );
    let mut single = None;
    for workers in [1, 4] {
        let (total, added) = memory(deployments, workers).await?;
        let (single_total, single_added) = *single.get_or_insert((total[0], added[0]));
        let cell = |values: &[f64]| Vec::from_iter(values.iter().map(|value| format!("{value:.1}"))).join(", ");
        let ratios = format!("{:.2} | {:.2}", total[0] / single_total, added[0] / single_added);
        println!("| {workers} | {} | {} | {ratios} |", cell(&total), cell(&added));
    }
    Ok(())
}

/// The MiB of each worker, and what the Pods have added to it, both largest first.
async fn memory(deployments: usize, workers: usize) -> anyhow::Result<(Vec<f64>, Vec<f64>)> {
    let (cluster, client, template) = start_cluster(1).await?;
    let pool = WorkerPool::start(&template, &client, cluster.port("resources")?, workers).await?;
    let before = idle_memory(&pool).await?;
    let kind = ApiResource::erase::<Deployment>(&());
    let sized = |n| {
        let mut deployment = deployment(n, &namespace(0), &kind);
        deployment.data["spec"]["replicas"] = json!(REPLICAS);
        deployment.data["spec"]["template"]["spec"]["containers"][0]["resources"] = resources();
        deployment
    };
    create(&client, &kind, (0..deployments).map(sized)).await?;
    wait_for_count::<Pod>(&client, deployments * REPLICAS).await?;
    pool.wait_for_split(&client).await?;
    mark_running(&client).await?;
    let mut total = idle_memory(&pool).await?;
    let mut added: Vec<f64> = before.iter().zip(&total).map(|(before, after)| after - before).collect();
    for values in [&mut total, &mut added] {
        values.sort_by(|a, b| b.total_cmp(a));
    }
    Ok((total, added))
}

async fn mark_running(client: &Client) -> anyhow::Result<()> {
    let api = &Api::<Pod>::namespaced(client.clone(), &namespace(0));
    let pods = api.list_metadata(&ListParams::default()).await?.items;
    let patch = |(number, name): (u32, String)| async move {
        let patch = Patch::Merge(json!({"status": running_status(number)}));
        api.patch_status(&name, &PatchParams::default(), &patch).await.map(drop)
    };
    let names = (0..).zip(pods.iter().map(|pod| pod.name_any()));
    Ok(stream::iter(names).map(patch).buffer_unordered(CONCURRENCY).try_collect::<()>().await?)
}

fn resources() -> Value {
    json!({"requests": {"cpu": "100m", "memory": "128Mi"}})
}

fn running_status(number: u32) -> Value {
    let now = format!("{:.0}", Timestamp::now());
    let conditions = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"]
        .map(|kind| json!({"type": kind, "status": "True", "lastTransitionTime": now, "observedGeneration": 1}));
    // Nothing connects to it.
    let address = std::net::Ipv4Addr::from_bits(0x0a80_0001 + number).to_string();
    json!({
        "phase": "Running",
        "startTime": now,
        "podIP": address,
        "podIPs": [{"ip": address}],
        "conditions": conditions,
        "containerStatuses": [{
            "name": "pause",
            "image": "trireme.local/pause:1",
            "imageID": format!("sha256:{:064x}", 1),
            "containerID": format!("containerd://{number:064x}"),
            "ready": true,
            "started": true,
            "restartCount": 0,
            "state": {"running": {"startedAt": now}},
            "resources": resources(),
            "allocatedResources": resources()["requests"],
        }],
    })
}
