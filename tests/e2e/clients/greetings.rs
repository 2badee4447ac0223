//! Checks the behavior of these tests' controllers through kubectl.
//!
//! A Greeting has a text. Its controller maintains a ConfigMap with the same name and text, which the Greeting owns. It
//! also writes the text to the ConfigMap `board`, which all Greetings share and none owns, and reports the observed
//! generation in the status. Nothing else would clean up the board, so a finalizer holds a Greeting until its
//! controller has done so.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use trireme_testkit::{Cluster, poll};

use crate::support::LONG;

/// The CRD, for controllers that do not install it.
pub(super) const DEFINITION: &str = include_str!("../../clients/chart/crds/greetings.yaml");

/// Creates, updates and deletes a Greeting. `start` runs the controller until its return value is dropped.
pub(super) fn are_served<Controller>(
    cluster: &Cluster,
    start: impl Fn() -> anyhow::Result<Controller>,
) -> anyhow::Result<()> {
    let controller = start()?;
    apply(cluster, "good morning")?;
    wait_reconciled(cluster, "good morning")?;
    apply(cluster, "good evening")?;
    let card = wait_reconciled(cluster, "good evening")?;

    cluster.kubectl("delete configmap hello")?.ok()?;
    let again = wait_reconciled(cluster, "good evening")?;
    ensure!(card["metadata"]["uid"] != again["metadata"]["uid"], "the card was not deleted");

    drop(controller);
    cluster.kubectl("delete greeting hello --wait=false")?.ok()?;
    let held = cluster.kubectl("get greeting hello -o json")?.json()?;
    ensure!(held["metadata"]["deletionTimestamp"].is_string(), "{held}");
    ensure!(on_board(cluster)? == "good evening", "nobody was there to wipe the board");

    let _controller = start()?;
    cluster.kubectl("wait --for=delete greeting/hello --timeout=60s")?.ok()?;
    ensure!(on_board(cluster)?.is_null(), "it went before the board was wiped");
    cluster.kubectl("wait --for=delete configmap/hello --timeout=60s")?.ok().context("what it owned").map(drop)
}

fn apply(cluster: &Cluster, text: &str) -> anyhow::Result<()> {
    let greeting = format!(
        "{{apiVersion: clients.trireme.test/v1, kind: Greeting, metadata: {{name: hello}}, spec: {{text: {text}}}}}"
    );
    cluster.apply(&greeting).map(drop)
}

/// Waits until the controller has fully reconciled this text. Returns the Greeting's ConfigMap.
fn wait_reconciled(cluster: &Cluster, text: &str) -> anyhow::Result<Value> {
    poll::until(text, LONG, || {
        let card = cluster.kubectl("get configmap hello -o json")?.json()?;
        ensure!(card["data"]["text"] == text, "the card is {card}");
        let board = on_board(cluster)?;
        ensure!(board == text, "the board says {board}");
        let greeting = cluster.kubectl("get greeting hello -o json")?.json()?;
        let seen = &greeting["status"]["observedGeneration"];
        ensure!(seen.is_u64() && *seen == greeting["metadata"]["generation"], "{greeting}");
        Ok(card)
    })
}

/// The Greeting's entry on the board, or null.
fn on_board(cluster: &Cluster) -> anyhow::Result<Value> {
    let board = cluster.kubectl("get configmap board -o json")?.json()?;
    Ok(board["data"]["hello"].clone())
}
