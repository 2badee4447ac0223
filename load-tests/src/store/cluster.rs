//! A cluster of Trireme's store or of etcd. Both are started with the same flags and keys.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Context as _;
use tempfile::TempDir;
use trireme_pki::{CaName, Identity, Pair, Pki};
use trireme_testkit::ports;

use crate::{
    harness::server::{Process, check_health},
    memory::Memory,
};

/// Large enough for every load.
const QUOTA_BYTES: u64 = 8 << 30;

pub(super) struct Cluster {
    binary: PathBuf,
    members: Vec<Member>,
    processes: Vec<Process>,
    /// Dropped last.
    dir: TempDir,
}

struct Member {
    name: String,
    flags: Vec<String>,
    client_url: String,
    health_port: u16,
}

impl Cluster {
    pub(super) async fn start(binary: &Path, size: usize, pki: &Pki) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir()?;
        let url = || anyhow::Ok(format!("https://127.0.0.1:{}", ports::reserve()?));
        let peers = (0..size).map(|number| Ok((format!("store-{number}"), url()?)));
        let peers = peers.collect::<anyhow::Result<Vec<_>>>()?;
        let initial_cluster: Vec<_> = peers.iter().map(|(name, url)| format!("{name}={url}")).collect();
        let mut members = Vec::new();
        for (name, peer_url) in peers {
            let (client_url, health_port) = (url()?, ports::reserve()?);
            let mut flags = vec![
                format!("--name={name}"),
                format!("--data-dir={}", dir.path().join(&name).display()),
                format!("--listen-client-urls={client_url}"),
                format!("--advertise-client-urls={client_url}"),
                format!("--listen-peer-urls={peer_url}"),
                format!("--initial-advertise-peer-urls={peer_url}"),
                format!("--initial-cluster={}", initial_cluster.join(",")),
                format!("--listen-metrics-urls=http://127.0.0.1:{health_port}"),
                format!("--quota-backend-bytes={QUOTA_BYTES}"),
            ];
            flags.extend(tls_flags(pki, &name)?);
            members.push(Member { name, flags, client_url, health_port });
        }
        let mut cluster = Self { binary: binary.to_owned(), members, processes: Vec::new(), dir };
        cluster.restart().await?;
        Ok(cluster)
    }

    /// Kills all members and starts them again. Returns the time until each has served a linearizable read.
    pub(super) async fn restart(&mut self) -> anyhow::Result<Duration> {
        self.processes.clear();
        let started = Instant::now();
        for Member { name, flags, .. } in &self.members {
            self.processes.push(Process::start(&self.binary, flags, self.dir.path().join(format!("{name}.log")))?);
        }
        for (member, process) in self.members.iter().zip(&self.processes) {
            let is_ready = || async { check_health(member.health_port, "/readyz").await.ok() };
            process.wait_until("the member is ready", is_ready).await?;
        }
        Ok(started.elapsed())
    }

    /// The client URLs of all members, separated by commas.
    pub(super) fn endpoints(&self) -> String {
        self.members.iter().map(|member| member.client_url.as_str()).collect::<Vec<_>>().join(",")
    }

    pub(super) fn pids(&self) -> Vec<i32> {
        self.processes.iter().map(Process::pid).collect()
    }

    /// The resident memory of the largest member, in MiB.
    pub(super) fn max_resident_mib(&self) -> anyhow::Result<f64> {
        self.pids().into_iter().try_fold(0.0, |max, pid| Ok(Memory::of(pid)?.resident.max(max)))
    }

    /// The bytes that all members have written to disk (proc(5): `write_bytes` of `io`).
    pub(super) fn written_bytes(&self) -> anyhow::Result<f64> {
        let written = |pid| {
            let io = fs::read_to_string(format!("/proc/{pid}/io"))?;
            let bytes = io.lines().find_map(|line| line.strip_prefix("write_bytes: ")).context("write_bytes")?;
            anyhow::Ok(bytes.parse::<f64>()?)
        };
        self.pids().into_iter().map(written).sum()
    }
}

fn tls_flags(pki: &Pki, member: &str) -> anyhow::Result<Vec<String>> {
    let Pair { cert, key } = pki.issue(&Identity::store_member(member, &[]))?;
    let files = [("cert-file", cert), ("key-file", key), ("trusted-ca-file", pki.ca_file(CaName::Store))];
    let mut flags = Vec::new();
    for prefix in ["", "peer-"] {
        flags.extend(files.iter().map(|(flag, path)| format!("--{prefix}{flag}={}", path.display())));
        flags.push(format!("--{prefix}client-cert-auth=true"));
    }
    Ok(flags)
}
