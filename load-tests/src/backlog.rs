//! How much faster four controller workers drain the example's backlog than one, under Compose.
//!
//! The rates come from a watch of the Pods, and not from the example's own output. The same watch shows whether the loss
//! of a worker loses or repeats a Pod.

use std::{
    collections::BTreeSet,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::{coordination::v1::Lease, core::v1::Pod};
use kube::{
    Api, Client,
    api::{ListParams, WatchEvent, WatchParams},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use trireme_client::leases;
use trireme_testkit::kubectl;

const COMPOSE_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docker-compose.yml");
/// The example's default.
const PODS: usize = 750;
/// By then the example has created the whole backlog, which takes CPU time too.
const WARM_UP_PODS: usize = 70;
const WORKERS: usize = 4;
const MEASURED_TIME: Duration = Duration::from_secs(20);
const TIMEOUT: Duration = Duration::from_secs(900);

pub(crate) async fn measure() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let kubeconfig = directory.path().join("kubeconfig");
    compose("up --detach --wait --pull=never --no-build")?;
    compose(&format!("cp pki:/pki/admin.kubeconfig {}", kubeconfig.display()))?;

    timeout(TIMEOUT, drain(&kubeconfig)).await.context("the backlog was not drained in time")?
}

async fn drain(kubeconfig: &Path) -> anyhow::Result<()> {
    let client = crate::connect(kubeconfig).await?;
    let (sender, mut created) = watch::channel(0);
    let checker = tokio::spawn(count_pods(client.clone(), sender));
    let mut load = compose_command("run --rm -T cli sh examples/load.sh").stdin(Stdio::null()).spawn()?;

    // The checker ends only after the last Pod or at a fault, and its result says which.
    if created.wait_for(|count| *count >= WARM_UP_PODS).await.is_err() {
        return checker.await?;
    }
    let one = rate(&created).await?;

    let started = Instant::now();
    compose(&format!("up --detach --no-deps --pull=never --no-build --scale controllers={WORKERS} controllers"))?;
    wait_for_balance(&client).await?;
    let time_to_balance = started.elapsed();
    let four = rate(&created).await?;

    let workers = compose("ps --quiet controllers")?;
    let mut kill = docker();
    kill.args(["kill", workers.lines().next().context("no worker is running")?]);
    kubectl::run(kill, "")?.ok()?;
    let left_at_kill = PODS - *created.borrow();
    ensure!(left_at_kill > 0, "the backlog was drained before a worker was killed");

    checker.await??;
    ensure!(load.wait()?.success(), "the example has failed");

    println!("\n| Workers | Pods per second | Ratio |\n|---|---|---|");
    println!("| 1 | {one:.1} | |\n| {WORKERS} | {four:.1} | **{:.2}** |\n", four / one);
    println!("The added workers had their shares after {:.0} s.", time_to_balance.as_secs_f64());
    println!(
        "A worker was killed with {left_at_kill} Pods left, and each of the {PODS} ReplicaSets got exactly one Pod."
    );
    Ok(())
}

/// Publishes the number of Pods until each ReplicaSet has one and the example deletes them. Fails if one gets a second Pod.
async fn count_pods(client: Client, created: watch::Sender<usize>) -> anyhow::Result<()> {
    let pods = Api::<Pod>::all(client);
    let list = pods.list_metadata(&ListParams::default().limit(1)).await?;
    let mut version = list.metadata.resource_version.context("the list has no version")?;
    let mut owners = BTreeSet::new();

    loop {
        let mut events = pods.watch_metadata(&WatchParams::default().labels("example"), &version).await?.boxed();

        while let Some(event) = events.try_next().await? {
            match event {
                WatchEvent::Added(pod) => {
                    let owner = pod.metadata.owner_references.iter().flatten().next().context("a Pod has no owner")?;
                    ensure!(owners.insert(owner.uid.clone()), "the ReplicaSet {} got a second Pod", owner.name);
                    created.send_replace(owners.len());
                    version = pod.metadata.resource_version.context("a Pod has no version")?;
                }
                WatchEvent::Deleted(_) if owners.len() == PODS => return Ok(()),
                WatchEvent::Deleted(pod) => bail!("{:?} was deleted after {} Pods", pod.metadata.name, owners.len()),
                WatchEvent::Bookmark(bookmark) => version = bookmark.metadata.resource_version,
                WatchEvent::Modified(_) => {}
                WatchEvent::Error(error) => bail!("the watch has failed: {error:?}"),
            }
        }
    }
}

/// Pods per second.
async fn rate(created: &watch::Receiver<usize>) -> anyhow::Result<f64> {
    let before = *created.borrow();
    sleep(MEASURED_TIME).await;

    let pods = u32::try_from(*created.borrow() - before)?;
    Ok(f64::from(pods) / MEASURED_TIME.as_secs_f64())
}

/// Waits until each worker has at least half of an even share of the objects.
async fn wait_for_balance(client: &Client) -> anyhow::Result<()> {
    let api = Api::<Lease>::namespaced(client.clone(), "kube-system");

    loop {
        let workers = leases::worker_loads("trireme-controllers", &api.list(&ListParams::default()).await?.items);
        let total: u64 = workers.iter().map(|worker| worker.keys).sum();
        let half_share = total / u64::try_from(2 * WORKERS)?;
        if workers.len() == WORKERS && workers.iter().all(|worker| worker.keys > half_share) {
            return Ok(());
        }

        sleep(Duration::from_secs(2)).await;
    }
}

fn compose(arguments: &str) -> anyhow::Result<String> {
    kubectl::run(compose_command(arguments), "")?.ok()
}

fn compose_command(arguments: &str) -> Command {
    let mut command = docker();
    command.args(["compose", "--file", COMPOSE_FILE]).args(arguments.split(' '));
    command
}

fn docker() -> Command {
    Command::new(std::env::var_os("DOCKER").unwrap_or_else(|| "docker".into()))
}
