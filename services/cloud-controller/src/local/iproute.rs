//! Runs `ip`, from iproute2.

use std::net::Ipv4Addr;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use trireme_machinery::cidr::Cidr;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A route of the main table.
pub(super) struct KernelRoute {
    pub(super) destination: Cidr,
    /// `None` for a multipath route.
    pub(super) gateway: Option<Ipv4Addr>,
}

/// The routes within a range that have this protocol number, which identifies their creator.
pub(super) async fn routes(protocol: u8, within: Cidr) -> anyhow::Result<Vec<KernelRoute>> {
    #[derive(Deserialize)]
    struct RouteJson {
        dst: String,
        gateway: Option<Ipv4Addr>,
    }
    let output = run(&["-json"], &format!("route show proto {protocol} root {within}\n")).await?;
    if output.trim().is_empty() {
        return Ok(Vec::new());
    }
    let routes: Vec<RouteJson> = serde_json::from_str(&output).context("unexpected output of ip route show")?;
    let parse = |RouteJson { dst, gateway }| {
        let destination = if dst.contains('/') { dst } else { format!("{dst}/32") };
        Some(KernelRoute { destination: destination.parse().ok()?, gateway })
    };
    Ok(routes.into_iter().filter_map(parse).collect())
}

/// Runs the commands in order, and stops at the first that fails.
pub(super) async fn batch(commands: &[String]) -> anyhow::Result<()> {
    if !commands.is_empty() {
        run(&[], &(commands.join("\n") + "\n")).await?;
    }
    Ok(())
}

/// The output of one command.
pub(super) async fn show(command: &str) -> anyhow::Result<String> {
    run(&[], &format!("{command}\n")).await
}

async fn run(options: &[&str], script: &str) -> anyhow::Result<String> {
    let mut command = Command::new("ip");
    command.args(options).args(["-4", "-batch", "-"]).kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("failed to run ip; install iproute2")?;
    let stdin = child.stdin.take();
    let write = async move {
        if let Some(mut stdin) = stdin {
            // If ip exits early, its stderr has the reason.
            let _closed = stdin.write_all(script.as_bytes()).await;
        }
    };
    let result = tokio::time::timeout(TIMEOUT, async { tokio::join!(write, child.wait_with_output()).1 }).await;
    let output = result.context("ip timed out")?.context("failed to run ip")?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "ip failed: {}", message.lines().next().unwrap_or_default());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
