//! The time from creating a Deployment until a watch has seen all its Pods Ready, compared with Kubernetes and with the
//! container runtime alone. Each measurement has a new cluster, in which one Pod has started before.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Context as _;
use futures::{TryStreamExt as _, pin_mut};
use k8s_openapi::api::{apps::v1::Deployment, core::v1::Pod};
use kube::{
    Api, Client,
    api::{PostParams, WatchEvent, WatchParams},
};
use serde_json::json;
use tokio::time::Instant;

use super::{
    Host,
    cri::Runtime,
    kubernetes::{Kubernetes, Upstream},
};
use crate::harness::table::median;

pub(super) const IMAGE: &str = "trireme.local/pause:1";
/// The timeout for all Pods to start.
const TIMEOUT: Duration = Duration::from_secs(300);
const REWATCH_DELAY: Duration = Duration::from_millis(50);

/// Options of the Pod startup benchmark.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Number of Pods.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u8).range(1..110))]
    pods: u8,
    /// Number of trials.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    trials: u8,
    #[command(flatten)]
    upstream: Upstream,
}

pub(crate) async fn measure(options: &Options) -> anyhow::Result<()> {
    let (pods, mut trials) = (usize::from(options.pods), Vec::new());
    for trial in 1..=options.trials {
        let report = |side: &'static str, result: anyhow::Result<Duration>| {
            let seconds = result.context(side)?.as_secs_f64();
            eprintln!("trial {trial}, {side}: {seconds:.1} s");
            anyhow::Ok(seconds)
        };
        trials.push([
            report("Trireme", with_trireme(pods).await)?,
            report("direct CRI calls", with_runtime(pods).await)?,
            report("Kubernetes", with_kubernetes(pods, &options.upstream).await)?,
        ]);
    }
    let seconds = |side: usize| median(&Vec::from_iter(trials.iter().map(|trial| trial[side])));
    println!("| {pods} Pods until Ready | Trireme | baseline | ratio | ratio range |\n|---|---|---|---|---|");
    for (side, name) in [(1, "the CRI calls made directly"), (2, "Kubernetes")] {
        let mut ratios = Vec::from_iter(trials.iter().map(|trial| trial[0] / trial[side]));
        ratios.sort_by(f64::total_cmp);
        let (ratio, lowest, highest) = (median(&ratios), ratios[0], ratios[ratios.len() - 1]);
        let (trireme, baseline) = (seconds(0), seconds(side));
        println!("| {name} | {trireme:.1} s | {baseline:.1} s | **{ratio:.2}** | {lowest:.2} to {highest:.2} |");
    }
    Ok(())
}

async fn with_trireme(pods: usize) -> anyhow::Result<Duration> {
    let host = Host::up()?;
    warm_up_and_deploy(&crate::client(&host.cluster).await?, pods).await
}

async fn with_runtime(pods: usize) -> anyhow::Result<Duration> {
    let host = Host::up()?;
    host.stop_services()?;
    let runtime = Runtime::connect(&host).await?;
    runtime.start_pods("warm-up", 1).await?;
    tokio::time::timeout(TIMEOUT, runtime.start_pods("measured", pods)).await.context("the Pods did not start")?
}

async fn with_kubernetes(pods: usize, upstream: &Upstream) -> anyhow::Result<Duration> {
    let kubernetes = Kubernetes::start(upstream).await?;
    warm_up_and_deploy(&kubernetes.client, pods).await
}

async fn warm_up_and_deploy(client: &Client, pods: usize) -> anyhow::Result<Duration> {
    let both = async {
        deploy(client, "warm-up", 1).await?;
        deploy(client, "measured", pods).await
    };
    tokio::time::timeout(TIMEOUT, both).await.context("the Pods did not become Ready")?
}

/// Creates a Deployment, and returns the time until its Pods are Ready.
async fn deploy(client: &Client, name: &str, replicas: usize) -> anyhow::Result<Duration> {
    let deployment: Deployment = serde_json::from_value(json!({
        "metadata": { "name": name },
        "spec": {
            "replicas": replicas,
            "selector": { "matchLabels": { "app": name } },
            "template": {
                "metadata": { "labels": { "app": name } },
                "spec": { "containers": [{ "name": "pause", "image": IMAGE }] },
            },
        },
    }))?;
    let (pods, selector) = (Api::<Pod>::default_namespaced(client.clone()), format!("app={name}"));
    let (mut ready, started) = (BTreeSet::new(), Instant::now());
    Api::default_namespaced(client.clone()).create(&PostParams::default(), &deployment).await?;
    // A busy server may end a watch. Each one begins with the current state.
    loop {
        let events = pods.watch(&WatchParams::default().labels(&selector), "0").await?;
        pin_mut!(events);
        while let Some(event) = events.try_next().await? {
            if let WatchEvent::Added(pod) | WatchEvent::Modified(pod) = event {
                let conditions = pod.status.and_then(|status| status.conditions).unwrap_or_default();
                if conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True") {
                    ready.insert(pod.metadata.name);
                }
            }
            if ready.len() == replicas {
                return Ok(started.elapsed());
            }
        }
        tokio::time::sleep(REWATCH_DELAY).await;
    }
}
