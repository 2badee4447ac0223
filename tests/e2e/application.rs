//! The example chart, installed by Helm: PostgreSQL on a claim, a migration hook, a CronJob and an autoscaled nginx.

use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use trireme_testkit::{Cluster, Options, installed, kubectl, poll, trireme_binary};
use trireme_tests::api::Api;

use crate::support::{self, LONG_TIMEOUT};

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/logbook");
/// Built by `application/build-image.sh`.
const IMAGE: &str = "trireme.test/debian-apps:1";
const FAST_AUTOSCALING: &str =
    "--set metrics-server.metric-resolution=10s --set controllers.horizontal-pod-autoscaler-sync-period=2s";
/// Longer than the minute that may pass before the CronJob is due.
const CRON_JOB_TIMEOUT: Duration = Duration::from_secs(180);

#[test]
fn the_example_chart_runs_scales_and_keeps_its_rows() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new(&format!("--no-recorder {FAST_AUTOSCALING}")))?;
    let kubectl = |args: &str| cluster.kubectl(args)?.ok();
    install(&cluster)?;
    let address = kubectl("get service logbook-web --output jsonpath={.spec.clusterIP}")?;
    let wait_for_entry = |entry: &str| {
        poll::until(entry, CRON_JOB_TIMEOUT, || {
            let page = support::http_get(&address, 80, "/")?;
            ensure!(page.contains(entry), "the page is {page:?}");
            Ok(())
        })
    };
    wait_for_entry("migrated to revision 1")?;
    // The autoscaler has no metrics at first.
    poll::until("a scan without findings", CRON_JOB_TIMEOUT, || {
        let mut why = Command::new(trireme_binary()?);
        why.args(["why", "--all-namespaces", "--exit-code"]).env("KUBECONFIG", cluster.kubeconfig());
        let output = kubectl::run(why, "")?;
        ensure!(output.code == 0 && output.stdout.contains("no fault was found"), "{output:?}");
        Ok(())
    })?;

    let api = Api::new(&cluster.kubeconfig())?;
    under_load(&address, || {
        poll::until("the autoscaler to add Pods", CRON_JOB_TIMEOUT, || {
            let status = api.get("/apis/apps/v1/namespaces/default/deployments/logbook-web")?["status"].take();
            ensure!(status["readyReplicas"] == 3, "{status}");
            Ok(())
        })
        .with_context(|| kubectl("describe hpa logbook-web").unwrap_or_default())
    })?;
    wait_for_entry("all is well")?;

    // The page can show a new entry only if the database is up, and the earlier ones only if it still has its data.
    kubectl("delete pod logbook-db-0")?;
    add_entry(&cluster, "after the deletion")?;
    wait_for_entry("after the deletion")?;
    cluster.stop()?;
    cluster.start()?;
    let entries = add_entry(&cluster, "after the restart")?;
    for entry in ["migrated to revision 1", "all is well", "after the deletion"] {
        ensure!(entries.contains(entry), "{entry:?} is not among {entries:?}");
    }
    wait_for_entry("after the restart")
}

/// Installs the chart where Pods must meet the strictest Pod Security Standard.
fn install(cluster: &Cluster) -> anyhow::Result<()> {
    let mut load = Command::new(trireme_binary()?);
    load.args(["image", "load", "--state-dir"]).arg(cluster.state()).arg(installed("images/debian-apps-1.tar"));
    kubectl::run(load, "")?.ok()?;
    cluster.kubectl("label namespace default pod-security.kubernetes.io/enforce=restricted")?.ok()?;

    let mut helm = Command::new(installed("bin/helm"));
    helm.args(["install", "logbook", CHART, "--wait", "--timeout=240s"]);
    helm.arg(format!("--set=database.image={IMAGE},web.image={IMAGE}"));
    helm.env("KUBECONFIG", cluster.kubeconfig()).env("HOME", cluster.state());
    let output = kubectl::run(helm, "")?;
    ensure!(output.code == 0, "{output:?}\n{}", cluster.kubectl("describe pods,pvc")?.stdout);
    Ok(())
}

/// Runs `work` while a client requests the page in a loop.
fn under_load(address: &str, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                let _ignored = support::http_get(address, 80, "/");
                // Bounds the connections that conntrack has to remember.
                thread::sleep(Duration::from_millis(1));
            }
        });
        let result = work();
        done.store(true, Ordering::Relaxed);
        result
    })
}

/// Adds an entry as soon as the database accepts it, and returns all entries.
fn add_entry(cluster: &Cluster, text: &str) -> anyhow::Result<String> {
    let sql = format!("INSERT INTO entries (text) VALUES ('{text}'); SELECT text FROM entries");
    let psql = ["exec", "deployment/logbook-web", "--container=render", "--", "psql", "--command", &sql];
    poll::until(text, LONG_TIMEOUT, || cluster.kubectl_with(&psql, "")?.ok())
}
