//! A running proxy: Trireme's or kube-proxy. Both are started with the same flags.

use std::{fs, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, ensure};
use trireme_testkit::ports;

use super::node;
use crate::harness::server::Process;

/// A proxy is idle once it uses no CPU time for this long.
const IDLE_PERIOD: Duration = Duration::from_millis(500);
/// The flags that keep kube-proxy from changing the host's settings, and lift its rate limit.
pub(super) const KUBE_PROXY_FLAGS: &[&str] = &[
    "--conntrack-max-per-core=0",
    "--conntrack-tcp-timeout-established=0",
    "--conntrack-tcp-timeout-close-wait=0",
    "--oom-score-adj=0",
    "--kube-api-qps=100000",
    "--kube-api-burst=100000",
];

pub(super) struct Proxy(pub(super) Process);

impl Proxy {
    /// Flushes the rules of the current network namespace and starts the proxy.
    pub(super) fn start(binary: &Path, extra_flags: &[&str], kubeconfig: &Path) -> anyhow::Result<Self> {
        ensure!(Command::new("nft").args(["flush", "ruleset"]).status()?.success(), "nft flush ruleset failed");
        let mut flags = vec![
            format!("--kubeconfig={}", kubeconfig.display()),
            format!("--hostname-override={}", node::NAME),
            format!("--cluster-cidr={}", node::POD_CIDR),
            format!("--healthz-bind-address=127.0.0.1:{}", ports::reserve()?),
            "--proxy-mode=nftables".to_owned(),
            // These apply to both modes. Only the work that a change causes is measured, and nothing delays it.
            "--iptables-min-sync-period=1ms".to_owned(),
            "--iptables-sync-period=1h".to_owned(),
        ];
        flags.extend(extra_flags.iter().map(|flag| (*flag).to_owned()));
        Process::start(binary, &flags, kubeconfig.with_file_name("proxy.log")).map(Self)
    }

    /// The CPU seconds of the proxy and of its running and exited children.
    pub(super) fn cpu_seconds(&self) -> anyhow::Result<f64> {
        let mut ticks = 0.0;
        for process in fs::read_dir("/proc")? {
            // Not every entry is a process, and a process may have exited.
            if let Ok(stat) = fs::read_to_string(process?.path().join("stat")) {
                ticks += ticks_with_children(&stat, self.0.pid()).unwrap_or_default();
            }
        }
        Ok(ticks / nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK)?.context("CLK_TCK")? as f64)
    }

    /// Waits until the proxy is idle, and returns its CPU seconds.
    pub(super) async fn settled_cpu_seconds(&self) -> anyhow::Result<f64> {
        loop {
            let before = self.cpu_seconds()?;
            tokio::time::sleep(IDLE_PERIOD).await;
            if self.cpu_seconds()? == before {
                return Ok(before);
            }
        }
    }
}

/// The ticks of a process and its exited children, if it is `pid` or a child of it (proc(5): fields 1, 4 and 14 to 17).
fn ticks_with_children(stat: &str, pid: i32) -> Option<f64> {
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    [stat.split(' ').next()?, *fields.get(1)?].into_iter().find(|id| id.parse() == Ok(pid))?;
    fields.get(11..15)?.iter().map(|field| field.parse::<f64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_ticks_of_process_and_children() {
        let stat = "20 (nft) S 10 1 1 0 -1 0 0 0 0 0 1 2 4 8 20 0";
        assert_eq!([10, 20, 1].map(|pid| ticks_with_children(stat, pid)), [Some(15.0), Some(15.0), None]);
    }
}
