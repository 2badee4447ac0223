//! Checks the behavior of these tests' controllers through kubectl.
//!
//! A Greeting has a text. Its controller maintains a ConfigMap with the same name and text, which the Greeting owns. It
//! also writes the text to the ConfigMap `board`, which all Greetings share and none owns, and reports the observed
//! generation in the status. Nothing else would clean up the board, so a finalizer holds a Greeting until its
//! controller has done so.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use trireme_testkit::Cluster;

use crate::support::{DEFAULT, wait_for};

/// The CRD, for controllers that do not install it.
pub(super) const CRD: &str = include_str!("../../clients/chart/crds/greetings.yaml");

/// Creates, updates and deletes a Greeting. `start` runs the controller until its return value is dropped.
pub(super) fn check_controller<Controller>(
    cluster: &Cluster,
    start: impl Fn() -> anyhow::Result<Controller>,
) -> anyhow::Result<()> {
    let controller = start()?;
    apply(cluster, "good morning")?;
    wait_reconciled(cluster, "good morning")?;
    apply(cluster, "good evening")?;
    let config_map = wait_reconciled(cluster, "good evening")?;

    cluster.kubectl("delete configmap hello")?.ok()?;
    let recreated = wait_reconciled(cluster, "good evening")?;
    ensure!(config_map["metadata"]["uid"] != recreated["metadata"]["uid"], "the ConfigMap was not recreated");

    drop(controller);
    cluster.kubectl("delete greeting hello --wait=false")?.ok()?;
    let terminating = cluster.kubectl("get greeting hello -o json")?.json()?;
    ensure!(terminating["metadata"]["deletionTimestamp"].is_string(), "{terminating}");
    ensure!(board_entry(cluster)? == "good evening", "the board entry was removed while no controller was running");

    let _controller = start()?;
    cluster.kubectl("wait --for=delete greeting/hello --timeout=120s")?.ok()?;
    ensure!(board_entry(cluster)?.is_null(), "the Greeting was deleted before its board entry");
    cluster
        .kubectl("wait --for=delete configmap/hello --timeout=120s")?
        .ok()
        .context("the owned ConfigMap was not deleted")
        .map(drop)
}

fn apply(cluster: &Cluster, text: &str) -> anyhow::Result<()> {
    let greeting = format!(
        "{{apiVersion: clients.trireme.test/v1, kind: Greeting, metadata: {{name: hello}}, spec: {{text: {text}}}}}"
    );
    cluster.apply(&greeting).map(drop)
}

/// Waits until the controller has fully reconciled this text. Returns the Greeting's ConfigMap.
fn wait_reconciled(cluster: &Cluster, text: &str) -> anyhow::Result<Value> {
    wait_for(cluster, text, |api| {
        let config_map = api.get(&format!("{DEFAULT}/configmaps/hello"))?;
        ensure!(config_map["data"]["text"] == text, "the ConfigMap is {config_map}");
        let board = api.get(&format!("{DEFAULT}/configmaps/board"))?["data"]["hello"].take();
        ensure!(board == text, "the board entry is {board}");
        let greeting = api.get("/apis/clients.trireme.test/v1/namespaces/default/greetings/hello")?;
        let observed = &greeting["status"]["observedGeneration"];
        ensure!(observed.is_u64() && *observed == greeting["metadata"]["generation"], "{greeting}");
        Ok(config_map)
    })
}

/// The Greeting's entry on the board, or null.
fn board_entry(cluster: &Cluster) -> anyhow::Result<Value> {
    let board = cluster.kubectl("get configmap board -o json")?.json()?;
    Ok(board["data"]["hello"].clone())
}
