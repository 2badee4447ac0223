//! How throughput and memory scale with the number of controller workers.
//!
//! The limit is latency rather than CPU: there are no nodes and no scheduler, `--delay` is added to every API call, and
//! each controller of a worker syncs one key at a time. The measured time runs from when the workers receive the
//! Deployments until the last of their Pods exists.

mod delay;
mod handover;
mod pool;
mod split_memory;

use std::{
    fmt::Debug,
    time::{Duration, Instant},
};

use anyhow::ensure;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{Namespace, Pod, ServiceAccount},
};
use kube::{
    Api, Client, Resource,
    api::{ApiResource, DynamicObject, ListParams, PostParams},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use trireme_testkit::{Cluster, poll};

use crate::memory::Memory;
use delay::DelayRelay;
use pool::{WorkerPool, WorkerTemplate};

/// Few traces are sampled, as in a busy cluster. `cargo xtask bench tracing` measures the overhead of tracing.
const SAMPLING_FLAGS: &str = "--set apiserver.trace-sampling=0.01 --set controllers.trace-sampling=0.01";
/// The load generator's number of concurrent requests.
const CONCURRENCY: usize = 32;
/// The timeout of one step.
const TIMEOUT: Duration = Duration::from_secs(900);
/// A worker closes a connection that is silent for longer than this.
const MAX_HOLD: Duration = Duration::from_secs(5);
/// The interval at which progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The idle time before memory is measured.
const IDLE_TIME: Duration = Duration::from_secs(15);

/// Options of the worker benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Worker counts to measure.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 2, 4, 8])]
    workers: Vec<usize>,
    /// Number of single-replica Deployments.
    #[arg(long, default_value_t = 2000)]
    deployments: usize,
    /// Measurements to take.
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "namespaces,one-namespace,handover,memory,split-memory"
    )]
    only: Vec<Measurement>,
    /// Latency in milliseconds added to each API server request.
    #[arg(long, default_value_t = 25)]
    delay: u64,
    /// Number of Pods for the memory measurements; 0 skips them.
    #[arg(long, default_value_t = 50_000)]
    pods: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Measurement {
    /// Throughput with each Deployment in its own namespace.
    Namespaces,
    /// Throughput with all Deployments in one namespace, including the time to split its shard.
    OneNamespace,
    /// The time until a busy worker starts reconciling the shards of a worker that has shut down.
    Handover,
    /// The memory of one worker, and of four, with the Pods spread over the namespaces.
    Memory,
    /// The same with all Pods in one namespace, whose shard is split.
    SplitMemory,
}

/// Prints a table for each measurement.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<()> {
    for (measurement, namespaces) in [(Measurement::Namespaces, options.deployments), (Measurement::OneNamespace, 1)] {
        if !options.only.contains(&measurement) {
            continue;
        }
        println!("\n| workers, {namespaces} namespaces | Deployments/s | speedup |\n|---|---|---|");
        let mut first = None;
        for &workers in &options.workers {
            let rate = throughput(options, workers, namespaces).await?;
            println!("| {workers} | {rate:.1} | {:.2} |", rate / *first.get_or_insert(rate));
        }
    }
    if options.only.contains(&Measurement::Handover) {
        println!("\nA handover to a busy worker takes {:.1} s.", handover::measure(options).await?.as_secs_f64());
    }
    if options.only.contains(&Measurement::Memory) && options.pods > 0 {
        println!("\n| workers | MiB per worker above idle, with {} Pods |\n|---|---|", options.pods);
        for workers in [1, 4] {
            let usage = memory(options, workers).await?;
            let usage: Vec<_> = usage.into_iter().map(|mebibytes| format!("{mebibytes:.1}")).collect();
            println!("| {workers} | {} |", usage.join(", "));
        }
    }
    if options.only.contains(&Measurement::SplitMemory) && options.pods > 0 {
        split_memory::measure(options.pods).await?;
    }
    Ok(())
}

/// Starts an instance without nodes and with this many namespaces, and stops its default worker.
async fn start_cluster(namespaces: usize) -> anyhow::Result<(Cluster, Client, WorkerTemplate)> {
    let options = format!("--nodes 0 --only store,nats,apiserver,controllers {SAMPLING_FLAGS}");
    let cluster = Cluster::up(trireme_testkit::Options::new(&options))?;
    let client = crate::client(&cluster).await?;
    let kind = ApiResource::erase::<Namespace>(&());
    create(&client, &kind, (0..namespaces).map(|n| DynamicObject::new(&namespace(n), &kind))).await?;
    // Pods are rejected until their namespace has its default ServiceAccount.
    poll::until_some("a ServiceAccount in every namespace", TIMEOUT, || async {
        tokio::time::sleep(POLL_INTERVAL).await;
        let accounts = Api::<ServiceAccount>::all(client.clone()).list_metadata(&ListParams::default()).await.ok()?;
        let created =
            accounts.items.iter().filter(|account| account.metadata.name.as_deref() == Some("default")).count();
        (created >= count::<Namespace>(&client).await.ok()?).then_some(())
    })
    .await?;
    let template = WorkerTemplate::stop_default_worker(&cluster)?;
    Ok((cluster, client, template))
}

/// Deployments per second, from when the workers receive them until the last Pod exists.
async fn throughput(options: &Options, workers: usize, namespaces: usize) -> anyhow::Result<f64> {
    let (cluster, client, template) = start_cluster(namespaces).await?;
    let delay = DelayRelay::start(cluster.port("resources")?, Duration::from_millis(options.delay))?;
    let pool = WorkerPool::start(&template, &client, delay.port, workers).await?;
    create_while_paused(&client, &delay, options.deployments, namespaces).await?;
    let before = pool::shard_holders(&client).await?;
    let started = Instant::now();
    delay.resume();
    wait_for_count::<Pod>(&client, options.deployments).await?;
    let rate = options.deployments as f64 / started.elapsed().as_secs_f64();
    let moved = pool::shard_holders(&client)
        .await?
        .iter()
        .filter(|(shard, holder)| before.get(*shard) != Some(*holder))
        .count();
    if moved > 0 {
        eprintln!("{workers} workers: {moved} of {} shards moved during the measurement", before.len());
    }
    drop(pool);
    Ok(rate)
}

/// Creates Deployments while the workers' traffic is held, so that they receive all at once when it is released.
async fn create_while_paused(
    client: &Client,
    delay: &DelayRelay,
    deployments: usize,
    namespaces: usize,
) -> anyhow::Result<()> {
    let kind = ApiResource::erase::<Deployment>(&());
    delay.pause();
    let held_since = Instant::now();
    create(client, &kind, (0..deployments).map(|n| deployment(n, &namespace(n % namespaces), &kind))).await?;
    ensure!(
        held_since.elapsed() < MAX_HOLD,
        "creating the Deployments took {:?}: the workers have lost their connections",
        held_since.elapsed()
    );
    Ok(())
}

/// The MiB that each worker uses beyond its usage without Pods, largest first.
async fn memory(options: &Options, workers: usize) -> anyhow::Result<Vec<f64>> {
    let (cluster, client, template) = start_cluster(options.deployments).await?;
    let pool = WorkerPool::start(&template, &client, cluster.port("resources")?, workers).await?;
    let before = idle_memory(&pool).await?;
    let kind = ApiResource::erase::<Pod>(&());
    let pods = (0..options.pods).map(|n| pod(n, &namespace(n % options.deployments), &kind));
    create(&client, &kind, pods).await?;
    let after = idle_memory(&pool).await?;
    let mut usage: Vec<f64> = before.iter().zip(&after).map(|(before, after)| after - before).collect();
    usage.sort_by(|a, b| b.total_cmp(a));
    Ok(usage)
}

async fn idle_memory(pool: &WorkerPool) -> anyhow::Result<Vec<f64>> {
    tokio::time::sleep(IDLE_TIME).await;
    pool.pids()?.into_iter().map(|pid| Ok(Memory::of(pid)?.resident)).collect()
}

fn namespace(n: usize) -> String {
    format!("load-{n}")
}

fn deployment(n: usize, namespace: &str, kind: &ApiResource) -> DynamicObject {
    let labels = json!({"app": format!("load-{n}")});
    let spec = json!({
        "replicas": 1,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod_spec()},
    });
    DynamicObject::new(&format!("load-{n}"), kind).within(namespace).data(json!({"spec": spec}))
}

fn pod(n: usize, namespace: &str, kind: &ApiResource) -> DynamicObject {
    DynamicObject::new(&format!("load-{n}"), kind).within(namespace).data(json!({"spec": pod_spec()}))
}

fn pod_spec() -> Value {
    json!({"containers": [{"name": "pause", "image": "trireme.local/pause:1"}]})
}

/// Creates objects with bounded concurrency.
async fn create(
    client: &Client,
    kind: &ApiResource,
    objects: impl Iterator<Item = DynamicObject>,
) -> anyhow::Result<()> {
    let parameters = PostParams::default();
    stream::iter(objects.map(|object| {
        let api: Api<DynamicObject> = match &object.metadata.namespace {
            Some(namespace) => Api::namespaced_with(client.clone(), namespace, kind),
            None => Api::all_with(client.clone(), kind),
        };
        let parameters = &parameters;
        async move { api.create(parameters, &object).await.map(drop) }
    }))
    .buffer_unordered(CONCURRENCY)
    .try_collect::<()>()
    .await?;
    Ok(())
}

/// Waits until this many objects of a kind exist.
async fn wait_for_count<K>(client: &Client, expected: usize) -> anyhow::Result<()>
where
    K: Resource<DynamicType = ()> + DeserializeOwned + Clone + Debug,
{
    let check = || async {
        // Polling must not dominate the CPU usage.
        tokio::time::sleep(POLL_INTERVAL).await;
        (count::<K>(client).await.ok()? >= expected).then_some(())
    };
    poll::until_some(&format!("{expected} {}", K::plural(&())), TIMEOUT, check).await
}

/// How many objects of a kind there are in all namespaces.
async fn count<K>(client: &Client) -> anyhow::Result<usize>
where
    K: Resource<DynamicType = ()> + DeserializeOwned + Clone + Debug,
{
    let page = Api::<K>::all(client.clone()).list_metadata(&ListParams::default().limit(1)).await?;
    let remaining = page.metadata.remaining_item_count.map_or(Ok(0), usize::try_from)?;
    Ok(page.items.len() + remaining)
}
