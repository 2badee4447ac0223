//! State directories that were moved or copied.

use std::fs;

use anyhow::ensure;
use trireme_testkit::{Cluster, Options, poll};

use crate::{
    host::{isolate, sh, status},
    support::{LONG_TIMEOUT, WEB, wait_for_ready_pods},
};

fn copy(from: &Cluster, to: &Cluster) -> anyhow::Result<()> {
    let (from, to) = (from.state(), to.state());
    // A running cluster may delete a temporary file in the middle of the copy.
    poll::until("the copy", LONG_TIMEOUT, || sh(&format!("rm -rf {1}; cp -a {0} {1}", from.display(), to.display())))
        .map(drop)
}

/// Pod status may be left over from before a restart, so this sends a request through DNS and the Service.
fn wait_until_serving(cluster: &Cluster) -> anyhow::Result<()> {
    poll::until("a response", LONG_TIMEOUT, || {
        let response = cluster.kubectl("exec deployment/web -- /echo get web/")?.ok()?;
        ensure!(response.contains("pod: web-"), "{response}");
        Ok(())
    })
}

/// `trireme status` without the workers' shares, whose object counts lag.
fn stable_status(cluster: &Cluster) -> anyhow::Result<(i32, serde_json::Value)> {
    let (code, mut report) = status(&cluster.state())?;
    report["workers"].take();
    Ok((code, report))
}

#[test]
fn a_running_cluster_can_be_copied_and_moved() -> anyhow::Result<()> {
    isolate()?;
    let [original, copied, moved] = [(); 3].map(|()| Cluster::new(Options::default()).unwrap());
    original.start()?;
    original.apply(WEB)?;
    let pods = wait_for_ready_pods(&original, "app=web", 2)?;
    let host_state = || sh("ip -br link | cut -d' ' -f1; ls /run/netns; nft list tables | grep -v ' nat$' || true");
    let before = (stable_status(&original)?, host_state()?);

    copy(&original, &copied)?;
    assert_eq!(status(&copied.state())?.1["status"], "Stopped");
    copied.start()?;
    wait_until_serving(&copied)?;
    copied.kubectl("create configmap only-in-the-copy")?.ok()?;
    assert!(!original.kubectl("get configmaps")?.ok()?.contains("only-in-the-copy"));
    copied.stop()?;
    wait_until_serving(&original)?;
    assert_eq!((stable_status(&original)?, host_state()?), before);
    assert_eq!(wait_for_ready_pods(&original, "app=web", 2)?, pods);

    fs::rename(original.state(), moved.state())?;
    assert_eq!(status(&moved.state())?.1["status"], "Degraded");
    moved.stop()?;
    // The kernel removes a deleted namespace's interfaces asynchronously.
    poll::until("the host is clean", LONG_TIMEOUT, || {
        let remaining = host_state()?;
        ensure!(remaining == "lo\n", "{remaining}");
        Ok(())
    })?;
    moved.start()?;
    wait_until_serving(&moved)
}

#[test]
fn a_lost_cluster_token_is_recovered_and_the_original_starts_after_its_copy() -> anyhow::Result<()> {
    isolate()?;
    let original =
        Cluster::up(Options::new("--only store,apiserver --set store.initial-cluster-token=trireme-000abc"))?;
    original.kubectl("create secret generic s --from-literal k=v")?.ok()?;
    original.stop()?;
    // Simulate a directory moved under an earlier version: no file has the token that the store's data depends on.
    fs::remove_file(original.state().join("store.json"))?;
    let copied = Cluster::new(Options::new("--only store,apiserver"))?;
    copy(&original, &copied)?;
    for cluster in [&copied, &original] {
        cluster.start()?;
        assert_eq!(cluster.kubectl("get secret s -o jsonpath={.data.k}")?.ok()?, "dg==");
        cluster.kubectl("delete secret s")?.ok()?;
    }
    Ok(())
}
