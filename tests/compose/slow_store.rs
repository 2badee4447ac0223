//! Four workers keep rolling out real Pods while the store responds late and the workers are frozen in turn.

use std::collections::{BTreeMap, HashMap};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, sleep_until};
use trireme_testkit::poll;

use crate::stack::{Container, Stack, docker};

const DELAY: Duration = Duration::from_millis(150);
const START_TIMEOUT: Duration = Duration::from_secs(300);
const DURATION: Duration = Duration::from_secs(600);
/// The lease duration, and 15 s more.
const MAX_WAIT: Duration = Duration::from_secs(15 + 15);
/// A rollout takes several changes, each of which may meet a frozen worker.
const MAX_ROLLOUT: Duration = Duration::from_secs(120);
/// Shorter than the renewal deadline, between that and the lease duration, and longer than both.
const FREEZE_SECONDS: [u64; 3] = [8, 14, 25];
const DEPLOYMENTS: usize = 12;

#[test]
fn rollouts_continue_with_a_slow_store_and_frozen_workers() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    let runtime = tokio::runtime::Runtime::new()?;
    for n in 1..=3 {
        let member = stack.containers(&[&format!("store-{n}")])?.remove(0);
        let format = "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        let store = format!("{}:2379", docker(&["inspect", format, &member.id])?.trim());
        let address = format!("10.87.254.{n}");
        ensure!(Command::new("ip").args(["address", "replace", &address, "dev", "lo"]).status()?.success());
        runtime.spawn(serve(runtime.block_on(TcpListener::bind((address, 2379)))?, store));
    }
    // Both API servers are replaced, so their clients can be unhealthy for a while, and `up` then fails at once.
    let slow_stack = poll::until("a healthy stack", START_TIMEOUT, || {
        let stack = Stack::up_with(Some("slow-store.yaml"))?;
        stack.scale_workers(4)?;
        Ok(stack)
    });
    let result = slow_stack.and_then(|stack| {
        for n in 0..DEPLOYMENTS {
            stack.kubectl(&format!("create namespace slow-{n}"))?.ok()?;
            stack.kubectl(&format!("create deployment slow -n slow-{n} --image trireme.local/echo:1"))?.ok()?;
        }
        let workers = stack.containers(&["controllers"])?;
        ensure!(workers.len() == 4, "{workers:?}");
        let freezing = runtime.spawn(freeze_in_turn(workers));
        let result = runtime.block_on(roll(&stack));
        ensure!(!freezing.is_finished(), "{:?}", runtime.block_on(freezing));
        freezing.abort();
        result.with_context(|| describe(&stack).unwrap_or_else(|error| format!("{error:#}")))
    });
    // The next test starts a stack without the proxies.
    stack.compose(&["down", "--volumes", "--timeout=0"])?;
    result
}

/// What a late rollout may be waiting for.
fn describe(stack: &Stack) -> anyhow::Result<String> {
    let objects = stack.kubectl("get nodes,pods --all-namespaces -o wide")?.ok()?;
    let warnings = stack.kubectl("get events --all-namespaces --field-selector type=Warning")?.ok()?;
    let logs = stack.compose(&["logs", "--since=60s", "controllers", "scheduler", "node"])?;
    Ok([logs, objects, warnings].join("\n"))
}

/// Starts a rollout every five seconds, and times every change of a Deployment or ReplicaSet until it is observed.
async fn roll(stack: &Stack) -> anyhow::Result<()> {
    let _already_installed = trireme_service::tls::ring_provider().install_default();
    let kubeconfig = Kubeconfig::read_from(stack.kubeconfig())?;
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    let client = kube::Client::try_from(config)?;
    let (all_deployments, all_sets) = (Api::<Deployment>::all(client.clone()), Api::<ReplicaSet>::all(client.clone()));
    let selector = ListParams::default().labels("app=slow");
    let started = Instant::now();
    let (mut rollout_started, mut unobserved) = (BTreeMap::new(), HashMap::new());
    let (mut rollouts, mut longest_wait, mut longest_rollout) = (0, Duration::ZERO, Duration::ZERO);
    let mut ticks = tokio::time::interval(Duration::from_millis(500));
    while started.elapsed() < DURATION {
        let now = ticks.tick().await;
        let (deployments, sets) = tokio::try_join!(all_deployments.list(&selector), all_sets.list(&selector))?;
        let observed = deployments.iter().map(|d| (&d.metadata, d.status.as_ref().and_then(|s| s.observed_generation)));
        let observed =
            observed.chain(sets.iter().map(|s| (&s.metadata, s.status.as_ref().and_then(|s| s.observed_generation))));
        let behind = observed.filter(|(metadata, observed)| metadata.generation != *observed);
        let changes = behind.map(|(meta, observed)| (meta.namespace.clone(), meta.name.clone(), observed));
        unobserved = changes.map(|change| (change.clone(), *unobserved.get(&change).unwrap_or(&now))).collect();
        for (change, since) in &unobserved {
            longest_wait = longest_wait.max(since.elapsed());
            ensure!(longest_wait <= MAX_WAIT, "{change:?} has waited for {longest_wait:?}");
        }
        let mut idle = Vec::new();
        for deployment in &deployments {
            let namespace = deployment.metadata.namespace.clone().context("no namespace")?;
            let since: Instant = *rollout_started.entry(namespace.clone()).or_insert(now);
            if is_rolled_out(deployment) {
                idle.push((since, namespace));
            } else {
                longest_rollout = longest_rollout.max(since.elapsed());
                ensure!(longest_rollout <= MAX_ROLLOUT, "the rollout in {namespace} has taken {longest_rollout:?}");
            }
        }
        let is_due = started.elapsed() > Duration::from_secs(5) * rollouts;
        if let Some((_, namespace)) = idle.into_iter().min().filter(|_| is_due) {
            rollouts += 1;
            let template = json!({"metadata": {"annotations": {"rollout": rollouts.to_string()}}});
            let patch = Patch::Merge(json!({"spec": {"revisionHistoryLimit": 1, "template": template}}));
            rollout_started.insert(namespace.clone(), Instant::now());
            let deployments = Api::<Deployment>::namespaced(client.clone(), &namespace);
            deployments.patch("slow", &PatchParams::default(), &patch).await?;
        }
    }
    let summary =
        format!("{rollouts} rollouts; longest wait {longest_wait:.1?}, longest rollout {longest_rollout:.1?}\n");
    tokio::io::stdout().write_all(summary.as_bytes()).await?;
    ensure!(rollouts >= 80, "only {rollouts} rollouts");
    Ok(())
}

fn is_rolled_out(deployment: &Deployment) -> bool {
    deployment.status.as_ref().is_some_and(|status| {
        status.observed_generation == deployment.metadata.generation
            && [status.replicas, status.updated_replicas, status.available_replicas] == [Some(1); 3]
    })
}

async fn freeze_in_turn(workers: Vec<Container>) -> anyhow::Result<()> {
    for (worker, seconds) in workers.iter().cycle().zip(FREEZE_SECONDS.into_iter().cycle()) {
        sleep(Duration::from_secs(15)).await;
        tokio::task::block_in_place(|| docker(&["kill", "--signal=STOP", &worker.id]))?;
        sleep(Duration::from_secs(seconds)).await;
        tokio::task::block_in_place(|| docker(&["kill", "--signal=CONT", &worker.id]))?;
    }
    Ok(())
}

async fn serve(listener: TcpListener, store: String) {
    while let Ok((client, _)) = listener.accept().await {
        tokio::spawn(proxy(client, store.clone()));
    }
}

/// Forwards a connection, and each of the store's responses after [`DELAY`].
async fn proxy(mut client: TcpStream, store: String) -> std::io::Result<()> {
    let mut store = TcpStream::connect(store).await?;
    client.set_nodelay(true)?;
    store.set_nodelay(true)?;
    let ((mut requests, mut to_client), (mut responses, mut to_store)) = (client.split(), store.split());
    let (delay, mut delayed) = tokio::sync::mpsc::unbounded_channel();
    let receive = async move {
        let mut chunk = vec![0; 64 << 10];
        while let Ok(length @ 1..) = responses.read(&mut chunk).await {
            let _ = delay.send((Instant::now() + DELAY, chunk[..length].to_vec()));
        }
    };
    let send = async {
        while let Some((due, chunk)) = delayed.recv().await {
            sleep_until(due).await;
            to_client.write_all(&chunk).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = tokio::io::copy(&mut requests, &mut to_store) => result.map(drop),
        result = async { tokio::join!(receive, send).1 } => result,
    }
}
