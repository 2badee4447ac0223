//! Faults that leave every process running and ready, which `trireme status` must still report.

use anyhow::ensure;
use nix::sys::signal::Signal;
use serde_json::json;
use trireme_testkit::{Cluster, Options, poll};

use crate::{host::status, support::LONG_TIMEOUT};

const CONTROL_PLANE: &str = "--nodes 0 --only store,apiserver,controllers";

#[test]
fn a_full_store_accepts_deletions_and_then_recovers() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new(&format!(
        "{CONTROL_PLANE} --set store.quota-backend-bytes=6000000 --set apiserver.etcd-compaction-interval=1s \
         --set apiserver.enable-change-feed=true"
    )))?;
    cluster.kubectl("create namespace full")?.ok()?;
    let create = |name: &str| {
        let metadata = json!({"name": name, "namespace": "full"});
        let object =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"a": "a".repeat(900_000)}});
        cluster.kubectl_with(&["create", "-f", "-"], &object.to_string())
    };
    // Seven exceed the quota by themselves, whatever compaction frees.
    for n in 0..7 {
        poll::until("there is space", LONG_TIMEOUT, || create(&format!("large-{n}"))?.ok())?;
    }
    assert!(create("rejected")?.stderr.contains("database space exceeded"));
    wait_for_problem(&cluster, "store-1: the data exceeds the quota")?;

    // The control plane can restart, and runs a deletion that takes a finalizer and a controller.
    cluster.stop()?;
    cluster.start()?;
    assert!(create("rejected")?.stderr.contains("database space exceeded"));
    cluster.kubectl("delete namespace full --timeout=120s")?.ok()?;
    poll::until("writes resume", LONG_TIMEOUT, || cluster.kubectl("create configmap small")?.ok())?;
    poll::until("the cluster is healthy", LONG_TIMEOUT, || {
        let (code, report) = status(&cluster.state())?;
        ensure!(code == 0, "{}", report["problems"]);
        Ok(())
    })
}

#[test]
fn history_that_fills_the_store_is_compacted_before_the_interval_ends() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new(
        "--nodes 0 --only store,apiserver --set store.quota-backend-bytes=6000000 \
         --set apiserver.etcd-compaction-interval=1h",
    ))?;
    let write = |version: usize| {
        let data = json!({"a": version.to_string().repeat(900_000)});
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"}, "data": data});
        cluster.kubectl_with(&["apply", "--server-side", "-f", "-"], &object.to_string())?.ok()
    };
    // Seven versions exceed the quota.
    for version in 0..9 {
        poll::until("there is space", LONG_TIMEOUT, || write(version))?;
    }
    Ok(())
}

#[test]
fn a_stalled_cache_queue_or_lease_is_reported() -> anyhow::Result<()> {
    let options = Options::new(&format!("{CONTROL_PLANE} --set apiserver.runtime-config=policy/v1=false"));
    let cluster = Cluster::up(options.env("TRIREME_STALL_TIMEOUT", "5s"))?;
    wait_for_problem(&cluster, "controllers: stalled cache: poddisruptionbudgets.policy\"")?;
    wait_for_problem(&cluster, "controllers: stalled queue: disruption\"")?;
    cluster.signal("store-1", Signal::SIGSTOP)?;
    let reported = wait_for_problem(&cluster, "controllers: stalled lease: ");
    cluster.signal("store-1", Signal::SIGCONT)?;
    reported?;
    poll::until("the leases are renewed", LONG_TIMEOUT, || {
        let problems = status(&cluster.state())?.1["problems"].to_string();
        ensure!(!problems.contains("stalled lease"), "{problems}");
        Ok(())
    })
}

fn wait_for_problem(cluster: &Cluster, text: &str) -> anyhow::Result<()> {
    poll::until(&format!("`trireme status` reports {text}"), LONG_TIMEOUT, || {
        let (code, report) = status(&cluster.state())?;
        ensure!(code == 1 && report["problems"].to_string().contains(text), "{}", report["problems"]);
        Ok(())
    })
}
