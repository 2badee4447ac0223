//! Runs etcd's benchmark tool.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use tokio::process::Command;
use trireme_pki::{CaName, Identity, Pair, Pki};

use super::cluster::Cluster;

/// The maximum number of connections that clients share. Each is balanced over all members, like an API server's.
const MAX_CONNECTIONS: usize = 10;
const KEY_SPACE: usize = 1 << 30;
/// How much of its log is reported if the tool fails.
const LOG_TAIL_BYTES: usize = 1000;

/// The tool, with a client certificate.
pub(super) struct BenchmarkTool {
    binary: PathBuf,
    tls_flags: [String; 3],
}

#[derive(Clone, Copy)]
pub(super) struct Load {
    pub(super) request: Request,
    pub(super) clients: usize,
    pub(super) total: usize,
}

#[derive(Clone, Copy)]
pub(super) enum Request {
    /// A put of a random key, which is nearly always new.
    Put { value_bytes: usize },
    /// A put of each key in turn, the same keys in every run, while old versions are compacted.
    PutSequential { value_bytes: usize },
    /// A linearizable read of one key.
    Read,
}

impl BenchmarkTool {
    pub(super) fn new(binary: &Path, pki: &Pki) -> anyhow::Result<Self> {
        let Pair { cert, key } = pki.issue(&Identity::apiserver_store_client())?;
        let files = [("cert", cert), ("key", key), ("cacert", pki.ca_file(CaName::Store))];
        Ok(Self {
            binary: binary.to_owned(),
            tls_flags: files.map(|(flag, path)| format!("--{flag}={}", path.display())),
        })
    }

    /// Runs a load, and returns the requests per second.
    pub(super) async fn run(&self, cluster: &Cluster, Load { request, clients, total }: Load) -> anyhow::Result<f64> {
        let mut command = Command::new(&self.binary);
        match request {
            Request::Put { value_bytes } => command.args(put_args(value_bytes)),
            Request::PutSequential { value_bytes } => {
                command.args(put_args(value_bytes)).args(["--sequential-keys", "--compact-interval=500ms"])
            }
            Request::Read => command.args(["range", "key", "--consistency=l"]),
        };
        command.args(&self.tls_flags).args([
            format!("--endpoints={}", cluster.endpoints()),
            format!("--conns={}", clients.min(MAX_CONNECTIONS)),
            format!("--clients={clients}"),
            format!("--total={total}"),
        ]);
        let output = command.kill_on_drop(true).output().await.context("etcd's benchmark tool")?;
        let log_tail = &output.stderr[output.stderr.len().saturating_sub(LOG_TAIL_BYTES)..];
        ensure!(output.status.success(), "etcd's benchmark tool: {}", String::from_utf8_lossy(log_tail));
        parse_rate(&String::from_utf8_lossy(&output.stdout))
    }
}

fn put_args(value_bytes: usize) -> [String; 3] {
    ["put".to_owned(), format!("--key-space-size={KEY_SPACE}"), format!("--val-size={value_bytes}")]
}

/// The requests per second in the tool's report, unless a request failed.
fn parse_rate(report: &str) -> anyhow::Result<f64> {
    ensure!(!report.contains("Error distribution"), "requests failed: {report}");
    let value = report.lines().find_map(|line| line.trim().strip_prefix("Requests/sec:"));
    Ok(value.with_context(|| format!("no rate in the report: {report}"))?.trim().parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_report_with_errors() {
        let report = "Summary:\n  Total:\t2.0 secs.\n  Requests/sec:\t1250.5000\n";
        assert_eq!(parse_rate(report).ok(), Some(1250.5));
        assert!(parse_rate(&format!("{report}\nError distribution:\n  [3]\tetcdserver: too many requests\n")).is_err());
    }
}
