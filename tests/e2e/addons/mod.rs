//! The add-ons of `trireme up`.

mod ingress;
mod manifests;
mod registry;
mod stand_in;
mod tilt;

use std::process::Command;

use anyhow::{Context as _, ensure};
use trireme_testkit::{Cluster, kubectl, trireme_binary};

/// Runs a command that must succeed, and returns its standard output.
fn run(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// The body of a successful response.
fn curl(arguments: &[&str]) -> anyhow::Result<String> {
    run(Command::new("curl").args(["-fsS", "--noproxy", "*", "--max-time", "5"]).args(arguments))
}

/// Runs `trireme up` with other arguments than the cluster's own.
fn up(cluster: &Cluster, arguments: &str) -> anyhow::Result<kubectl::Output> {
    let mut up = Command::new(trireme_binary()?);
    up.args(["up", "--no-examples", "--state-dir"]).arg(cluster.state());
    up.args(crate::support::without_add_ons(arguments).arguments);
    kubectl::run(up, "")
}
