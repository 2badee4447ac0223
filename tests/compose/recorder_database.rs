//! The recorder on PostgreSQL and on SQLite: outages under load lose and repeat nothing, and gaps are reported.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use trireme_testkit::{Cluster, Options, Output, kubectl, poll, ports, trireme_binary};

use crate::postgres::Postgres;

const TIMEOUT: Duration = Duration::from_secs(120);
const AUDIT_BATCH_AGE: Duration = Duration::from_secs(5);
const WRITERS: usize = 3;
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

#[test]
fn each_change_is_recorded_once_on_postgres() -> anyhow::Result<()> {
    let runtime = Runtime::new()?;
    let _context = runtime.enter();
    let postgres = runtime.block_on(Postgres::start())?;
    run_suite(&runtime, &postgres.url(), |load| {
        postgres.kill()?;
        load.wait_for_progress()?;
        runtime.block_on(postgres.restart())
    })
}

#[test]
fn each_change_is_recorded_once_on_sqlite() -> anyhow::Result<()> {
    // SQLite runs in the recorder, and is killed with it.
    run_suite(&Runtime::new()?, "sqlite", |_| Ok(()))
}

fn run_suite(
    runtime: &Runtime,
    url: &str,
    database_outage: impl Fn(&Load) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    // No trace is sampled: a change must get its user without one.
    let options = format!("--only store,apiserver,recorder --set apiserver.trace-sampling=0 --database-url {url}");
    // The default port is the shared stack's.
    let cluster = Cluster::up(Options::new(&format!("{options} --api-port {}", ports::reserve()?)))?;

    let load = runtime.block_on(Load::start(&cluster))?;
    load.wait_for_progress()?;
    database_outage(&load)?;
    load.wait_for_progress()?;
    cluster.kill("recorder")?;
    load.wait_for_progress()?;
    cluster.start()?;
    load.wait_for_progress()?;
    let acknowledged = runtime.block_on(load.stop())?;

    assert_changes_appear_once(&cluster, &acknowledged)?;
    assert_requests_appear_once(&cluster)?;
    assert_compaction_leaves_a_gap(&cluster, acknowledged[0].len())?;
    assert_retention_keeps_latest(&cluster)
}

fn assert_changes_appear_once(cluster: &Cluster, acknowledged: &[Vec<i64>]) -> anyhow::Result<()> {
    for (writer, revisions) in acknowledged.iter().enumerate() {
        let history = history(cluster, &format!("load-{writer}"))?;
        assert_eq!(&self::revisions(&history["changes"]), revisions);
        assert!(list(&history["changes"]).all(|change| change["user"] != ""), "{history}");
        assert_eq!(history["gaps"], json!([]));
    }
    Ok(())
}

/// API servers retry audit batches only for a while. On a slow machine an outage can last longer, so a request may be
/// missing if a reported gap covers it.
fn assert_requests_appear_once(cluster: &Cluster) -> anyhow::Result<()> {
    let time = |value: &Value| value.as_str().and_then(|text| text.parse::<Timestamp>().ok());
    let mut writes = BTreeMap::new();
    for writer in 0..WRITERS {
        for change in list(&history(cluster, &format!("load-{writer}"))?["changes"]) {
            writes.insert(change["revision"].as_i64().context("revision")?, time(&change["time"]).context("time")?);
        }
    }
    poll::until("every request outside a gap is in the audit log", TIMEOUT, || {
        let log =
            trireme(cluster, "audit --resource configmaps -n default --verb patch --limit 10000 -o json")?.json()?;
        let mut missing = writes.clone();
        for revision in revisions(&log["records"]) {
            assert!(missing.remove(&revision).is_some(), "revision {revision} is recorded twice, or was not written");
        }
        ensure!(missing.len() < writes.len(), "the audit log is empty");
        for gap in list(&log["gaps"]) {
            // A batch holds requests from before the outage began.
            let from = time(&gap["from"]).map_or(Timestamp::MIN, |from| from - AUDIT_BATCH_AGE);
            let to = time(&gap["to"]).context("a gap without an end")?;
            missing.retain(|_, at| !(from..=to).contains(at));
        }
        ensure!(missing.is_empty(), "missing: {missing:?}; gaps: {}", log["gaps"]);
        Ok(())
    })
}

fn assert_compaction_leaves_a_gap(cluster: &Cluster, earlier_changes: usize) -> anyhow::Result<()> {
    cluster.kill("recorder")?;
    for command in
        ["label configmap load-0 step=1", "label configmap load-0 step=2 --overwrite", "delete configmap load-1"]
    {
        cluster.kubectl(command)?.ok()?;
    }
    compact(cluster)?;
    cluster.start()?;

    let changed = history(cluster, "load-0")?;
    let later: Vec<&Value> = list(&changed["changes"]).skip(earlier_changes).collect();
    assert!(matches!(later[..], [change] if change["action"] == "Observed" && change["user"] == ""), "{later:?}");
    assert!(later[0]["diff"].as_str().is_some_and(|diff| diff.contains("step: \"2\"")), "{later:?}");
    let deleted = history(cluster, "load-1")?;
    assert_eq!(list(&deleted["changes"]).last().context("no changes")?["action"], "Deleted");
    let text = trireme(cluster, "history configmap/load-2")?.ok()?;
    assert!(text.contains("gap: records from") && text.contains("were compacted"), "{text}");
    Ok(())
}

/// Compacts the store past all earlier writes, with an API server that runs only for that.
fn compact(cluster: &Cluster) -> anyhow::Result<()> {
    let marker = cluster.kubectl("create configmap marker -o json")?.json()?;
    let revision = marker["metadata"]["resourceVersion"].as_str().context("no resourceVersion")?;
    cluster.kill("apiserver")?;
    let mut up = Command::new(trireme_binary()?);
    up.args(["up", "--no-examples", "--only=store,apiserver", "--set=apiserver.etcd-compaction-interval=500ms"]);
    up.arg("--set=apiserver.enable-change-feed=true").arg("--state-dir").arg(cluster.state());
    kubectl::run(up, "")?.ok()?;
    poll::until("the store is compacted", TIMEOUT, || {
        let feed = cluster.kubectl(&format!("get --raw /apis/feed.trireme.dev/v1/changes?after={revision}"))?;
        ensure!(feed.stderr.contains("Expired"), "{feed:?}");
        Ok(())
    })?;
    cluster.kill("apiserver")
}

/// Restarts the recorder with a retention size below the size of the history.
fn assert_retention_keeps_latest(cluster: &Cluster) -> anyhow::Result<()> {
    for fill in ["a", "b", "c"] {
        let patch = json!({"data": {"large": fill.repeat(400_000)}}).to_string();
        cluster.kubectl_with(&["patch", "configmap", "marker", "--patch-file=/dev/stdin"], &patch)?.ok()?;
    }
    let latest = *revisions(&history(cluster, "marker")?["changes"]).last().context("no changes")?;
    cluster.kill("recorder")?;
    let mut up = Command::new(trireme_binary()?);
    up.args(["up", "--no-examples", "--only=recorder", "--set=recorder.retention-size=1Mi", "--state-dir"]);
    up.arg(cluster.state());
    kubectl::run(up, "")?.ok()?;
    poll::until("old versions are deleted", TIMEOUT, || {
        ensure!(revisions(&history(cluster, "marker")?["changes"]) == [latest]);
        ensure!(revisions(&history(cluster, "load-2")?["changes"]).len() == 1);
        ensure!(trireme(cluster, "history configmap/load-1")?.stderr.contains("retention has deleted"));
        Ok(())
    })
}

/// Writers that each apply a ConfigMap in a loop.
struct Load {
    writers: Vec<JoinHandle<anyhow::Result<Vec<i64>>>>,
    writes: Arc<AtomicUsize>,
    stopped: Arc<AtomicBool>,
}

impl Load {
    async fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let _already_installed = trireme_service::tls::ring_provider().install_default();
        let kubeconfig = Kubeconfig::read_from(cluster.kubeconfig())?;
        let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
        let api = Api::namespaced(config.try_into()?, "default");
        let (writes, stopped) = (Arc::<AtomicUsize>::default(), Arc::<AtomicBool>::default());
        let spawn =
            |writer| tokio::spawn(write(api.clone(), format!("load-{writer}"), writes.clone(), stopped.clone()));
        Ok(Self { writers: (0..WRITERS).map(spawn).collect(), writes, stopped })
    }

    /// Waits for more writes than fit between two of the recorder's polls.
    fn wait_for_progress(&self) -> anyhow::Result<()> {
        let target = self.writes.load(Ordering::Relaxed) + 15 * WRITERS;
        poll::until("writes are acknowledged", TIMEOUT, || {
            // `stop` reports why a writer failed.
            ensure!(self.writes.load(Ordering::Relaxed) >= target || self.writers.iter().any(JoinHandle::is_finished));
            Ok(())
        })
    }

    /// The acknowledged revisions of each writer.
    async fn stop(self) -> anyhow::Result<Vec<Vec<i64>>> {
        self.stopped.store(true, Ordering::Relaxed);
        futures::future::try_join_all(self.writers).await?.into_iter().collect()
    }
}

async fn write(
    api: Api<ConfigMap>,
    name: String,
    writes: Arc<AtomicUsize>,
    stopped: Arc<AtomicBool>,
) -> anyhow::Result<Vec<i64>> {
    let mut revisions = Vec::new();
    while !stopped.load(Ordering::Relaxed) {
        let data = json!({"count": revisions.len().to_string(), "awkward": "\0'\\$1?"});
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data});
        let written = api.patch(&name, &PatchParams::apply("load"), &Patch::Apply(object)).await?;
        revisions.push(written.metadata.resource_version.context("no resourceVersion")?.parse()?);
        writes.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
    Ok(revisions)
}

/// A ConfigMap's whole history, once the recorder has caught up.
fn history(cluster: &Cluster, name: &str) -> anyhow::Result<Value> {
    poll::until("the recorder has caught up", TIMEOUT, || {
        let history = trireme(cluster, &format!("history configmap/{name} --limit 0 -o json"))?.json()?;
        ensure!(history["recordedUntil"].is_null(), "{}", cluster.log("recorder"));
        Ok(history)
    })
}

fn trireme(cluster: &Cluster, args: &str) -> anyhow::Result<Output> {
    let mut command = Command::new(trireme_binary()?);
    command.args(args.split_whitespace()).env("KUBECONFIG", cluster.kubeconfig());
    kubectl::run(command, "")
}

fn revisions(records: &Value) -> Vec<i64> {
    list(records).filter_map(|record| record["revision"].as_i64()).collect()
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
