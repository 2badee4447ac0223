//! Flags: etcd's names and defaults.
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Parser};
use ring::digest;
use trireme_bus::BusArgs;
use trireme_service::{CommonArgs, args};
use url::Url;

use crate::error::{Error, Result};
use crate::raft::Member;

/// The cluster's key-value store, compatible with etcd's v3 API.
#[derive(Debug, Clone, Parser)]
#[command(name = "trireme-store", version)]
pub struct Config {
    /// Name of this member.
    #[arg(long, default_value = "default")]
    pub(crate) name: String,
    /// Data directory. Defaults to NAME.store.
    #[arg(long)]
    pub(crate) data_dir: Option<PathBuf>,
    /// URLs to listen on for clients.
    #[arg(long, value_delimiter = ',', default_value = "http://localhost:2379")]
    pub(crate) listen_client_urls: Vec<Url>,
    /// Client URLs to advertise. Defaults to --listen-client-urls.
    #[arg(long, value_delimiter = ',')]
    pub(crate) advertise_client_urls: Vec<Url>,
    /// URLs to listen on for other members.
    #[arg(long, value_delimiter = ',', default_value = "http://localhost:2380")]
    pub(crate) listen_peer_urls: Vec<Url>,
    /// URLs at which other members reach this one.
    #[arg(long, value_delimiter = ',', default_value = "http://localhost:2380")]
    pub(crate) initial_advertise_peer_urls: Vec<Url>,
    /// Members of the cluster to start or join, as comma-separated name=url pairs.
    #[arg(long)]
    pub(crate) initial_cluster: Option<String>,
    /// Token that distinguishes clusters that start with the same members.
    #[arg(long, default_value = "etcd-cluster")]
    pub(crate) initial_cluster_token: String,
    /// `new` bootstraps a cluster. `existing` joins a running one, after `etcdctl member add`.
    #[arg(long, default_value = "new", value_parser = ["new", "existing"])]
    pub(crate) initial_cluster_state: String,
    /// Serving certificate for clients.
    #[arg(long)]
    pub(crate) cert_file: Option<PathBuf>,
    /// Private key of --cert-file.
    #[arg(long)]
    pub(crate) key_file: Option<PathBuf>,
    /// Require a client certificate signed by --trusted-ca-file.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = false, action = ArgAction::Set)]
    pub(crate) client_cert_auth: bool,
    /// CA bundle for verifying clients.
    #[arg(long)]
    pub(crate) trusted_ca_file: Option<PathBuf>,
    /// Serving and client certificate for connections between members.
    #[arg(long)]
    pub(crate) peer_cert_file: Option<PathBuf>,
    /// Private key of --peer-cert-file.
    #[arg(long)]
    pub(crate) peer_key_file: Option<PathBuf>,
    /// Require a peer certificate signed by --peer-trusted-ca-file.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = false, action = ArgAction::Set)]
    pub(crate) peer_client_cert_auth: bool,
    /// CA bundle for verifying members.
    #[arg(long)]
    pub(crate) peer_trusted_ca_file: Option<PathBuf>,
    /// URLs for /metrics, /livez and /readyz. An https URL uses --cert-file and serves /metrics to clients with a
    /// certificate; an http URL serves it to this host only.
    #[arg(long, value_delimiter = ',')]
    pub(crate) listen_metrics_urls: Vec<Url>,
    /// CA bundle for verifying clients of an https metrics URL, so that they need no access to the data. Defaults to
    /// --trusted-ca-file.
    #[arg(long)]
    pub(crate) metrics_trusted_ca_file: Option<PathBuf>,
    /// Log entries (batches of writes) after which a snapshot is taken, once the log is half the size of the data.
    #[arg(long, default_value_t = DEFAULT_SNAPSHOT_COUNT)]
    pub(crate) snapshot_count: usize,
    /// etcd's feature gates, as Name=true. InitialCorruptCheck always runs. An unsupported value is rejected.
    #[arg(long, value_delimiter = ',', value_parser = parse_gate)]
    pub(crate) feature_gates: Vec<String>,
    /// Interval between the leader's heartbeats, in milliseconds.
    #[arg(long, default_value_t = 100)]
    pub(crate) heartbeat_interval: u64,
    /// Time without a heartbeat after which a new leader is elected, in milliseconds.
    #[arg(long, default_value_t = 1000)]
    pub(crate) election_timeout: u64,
    /// Data size in bytes at which writes are rejected; 0 means 2 GiB.
    #[arg(long, default_value_t = 0)]
    pub(crate) quota_backend_bytes: u64,
    /// Interval between progress notifications on idle watches that requested them.
    #[arg(long, default_value = "10m", value_parser = args::parse_duration)]
    pub(crate) watch_progress_notify_interval: Duration,
    /// Bus connection flags
    #[command(flatten)]
    pub(crate) bus: BusArgs,
    /// Common flags
    #[command(flatten)]
    pub(crate) common: CommonArgs,
    /// Write the data of a stopped member to this file as a snapshot, and exit. The data directory is not changed.
    #[arg(long, value_name = "FILE")]
    pub(crate) export_snapshot: Option<PathBuf>,
    /// A file apart from the data, which is created once the cluster has started, unless its filesystem is read-only. While
    /// it exists, a member without data waits for one that has some, and never starts an empty cluster.
    #[arg(long, value_name = "FILE")]
    pub(crate) started_marker: Option<PathBuf>,
    /// Serve /metrics on an http URL of --listen-metrics-urls to every client, as etcd does.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) public_metrics: bool,
}

/// The cluster as configured by the flags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cluster {
    /// The cluster ID.
    pub(crate) id: u64,
    /// This member's ID.
    pub(crate) local_id: u64,
    /// All members.
    pub(crate) members: BTreeMap<u64, Member>,
}

/// The default of `--snapshot-count`.
const DEFAULT_SNAPSHOT_COUNT: usize = 50_000;

/// The feature gates that only tune etcd's performance.
const TUNING_GATES: [&str; 2] = ["StopGRPCServiceOnDefrag", "TxnModeWriteWithSharedBuffer"];

/// Parses a feature gate. InitialCorruptCheck is accepted, since the data is always checked when it is loaded.
/// A gate that would change behavior is rejected, because the operator would rely on it.
fn parse_gate(text: &str) -> std::result::Result<String, String> {
    match text.split_once('=') {
        Some(("InitialCorruptCheck", "true" | "false")) => Ok(text.to_owned()),
        Some((name, "true" | "false")) if TUNING_GATES.contains(&name) => Ok(text.to_owned()),
        Some(("CompactHashCheck" | "SetMemberLocalAddr", "false")) => Ok(text.to_owned()),
        Some((name, _)) => Err(format!("unsupported feature gate {name:?}")),
        None => Err("missing bool value: Name=true or Name=false".to_owned()),
    }
}

fn hash_id(parts: &[&str]) -> u64 {
    let mut hash = digest::Context::new(&digest::SHA256);
    for part in parts {
        hash.update(part.as_bytes());
        hash.update(&[0]);
    }
    let mut id = [0; 8];
    id.copy_from_slice(&hash.finish().as_ref()[..8]);
    // 0 means "none" in etcd's API.
    u64::from_be_bytes(id).max(1)
}

/// Formats a URL for IDs and records, without the trailing slash that parsing adds.
pub(crate) fn format_url(url: &Url) -> String {
    url.as_str().trim_end_matches('/').to_owned()
}

impl Config {
    /// The configured gates that have no effect.
    pub(crate) fn tuning_gates(&self) -> impl Iterator<Item = &str> {
        TUNING_GATES.into_iter().filter(|name| self.feature_gates.iter().any(|gate| gate.starts_with(name)))
    }

    /// The number of entries between snapshots. Zero means the default, as in etcd.
    pub(crate) fn snapshot_entries(&self) -> usize {
        if self.snapshot_count == 0 { DEFAULT_SNAPSHOT_COUNT } else { self.snapshot_count }
    }

    /// Whether this member joins an existing cluster instead of bootstrapping one.
    pub(crate) fn joins_existing(&self) -> bool {
        self.initial_cluster_state == "existing"
    }

    /// The data directory.
    pub(crate) fn data_dir(&self) -> PathBuf {
        self.data_dir.clone().unwrap_or_else(|| PathBuf::from(format!("{}.store", self.name)))
    }

    /// The advertised client URLs.
    pub(crate) fn client_urls(&self) -> Vec<String> {
        let urls =
            if self.advertise_client_urls.is_empty() { &self.listen_client_urls } else { &self.advertise_client_urls };
        urls.iter().map(format_url).collect()
    }

    /// The quota in bytes.
    pub(crate) fn quota(&self) -> usize {
        usize::try_from(self.quota_backend_bytes).ok().filter(|q| *q > 0).unwrap_or(2 << 30)
    }

    /// The minimum lease TTL: 1.5 election timeouts, so that no lease expires during a leader change.
    pub(crate) fn min_ttl(&self) -> i64 {
        (self.election_timeout * 3 / 2).div_ceil(1000) as i64
    }

    /// Computes the members and their IDs.
    pub(crate) fn cluster(&self) -> Result<Cluster> {
        let mut urls_by_name: BTreeMap<String, Vec<String>> = BTreeMap::new();
        match &self.initial_cluster {
            None => {
                urls_by_name
                    .insert(self.name.clone(), self.initial_advertise_peer_urls.iter().map(format_url).collect());
            }
            Some(list) => {
                for part in list.split(',').filter(|p| !p.is_empty()) {
                    let (name, url) = part
                        .split_once('=')
                        .ok_or_else(|| Error::Config(format!("--initial-cluster: {part}: expected name=url")))?;
                    let url = Url::parse(url).map_err(|e| Error::Config(format!("--initial-cluster: {url}: {e}")))?;
                    urls_by_name.entry(name.to_owned()).or_default().push(format_url(&url));
                }
            }
        }
        let token = self.initial_cluster_token.as_str();
        let mut members = BTreeMap::new();
        let mut local_id = None;
        for (name, mut peer_urls) in urls_by_name {
            peer_urls.sort();
            let mut parts: Vec<&str> = peer_urls.iter().map(String::as_str).collect();
            parts.push(token);
            let id = hash_id(&parts);
            if name == self.name {
                local_id = Some(id);
            }
            let member = Member { name: name.clone(), peer_urls, ..Member::default() };
            if members.insert(id, member).is_some() {
                return Err(Error::Config(format!("--initial-cluster: {name} has another member's URL")));
            }
        }
        let local_id = local_id
            .ok_or_else(|| Error::Config(format!("--initial-cluster has no entry for --name {}", self.name)))?;
        let ids: Vec<String> = members.keys().map(|id| format!("{id:x}")).collect();
        let mut parts: Vec<&str> = ids.iter().map(String::as_str).collect();
        parts.push(token);
        Ok(Cluster { id: hash_id(&parts), local_id, members })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The flags that kubeadm 1.37's `getEtcdCommand` generates for the first member.
    const KUBEADM: [&str; 19] = [
        "--advertise-client-urls=https://10.0.0.1:2379",
        "--cert-file=/etc/kubernetes/pki/etcd/server.crt",
        "--client-cert-auth=true",
        "--data-dir=/var/lib/etcd",
        "--feature-gates=InitialCorruptCheck=true",
        "--initial-advertise-peer-urls=https://10.0.0.1:2380",
        "--initial-cluster=node1=https://10.0.0.1:2380",
        "--key-file=/etc/kubernetes/pki/etcd/server.key",
        "--listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379",
        "--listen-metrics-urls=http://127.0.0.1:2381",
        "--listen-peer-urls=https://10.0.0.1:2380",
        "--name=node1",
        "--peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt",
        "--peer-client-cert-auth=true",
        "--peer-key-file=/etc/kubernetes/pki/etcd/peer.key",
        "--peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt",
        "--snapshot-count=10000",
        "--trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt",
        "--watch-progress-notify-interval=5s",
    ];

    #[test]
    fn kubeadm_flags_are_accepted() {
        let config = Config::parse_from(["etcd"].iter().chain(&KUBEADM));
        assert_eq!((config.snapshot_count, config.listen_client_urls.len()), (10_000, 2));
        assert_eq!(Config { snapshot_count: 0, ..config.clone() }.snapshot_entries(), 50_000);
        assert!(config.client_cert_auth && config.peer_client_cert_auth);
        assert_eq!(config.watch_progress_notify_interval, Duration::from_secs(5));
        assert_eq!(config.cluster().unwrap().members.len(), 1);
    }

    #[test]
    fn an_unimplemented_feature_gate_is_rejected() {
        for gates in ["CompactHashCheck=true", "InitialCorruptCheck", "InitialCorruptCheck=maybe"] {
            assert!(Config::try_parse_from(["etcd", &format!("--feature-gates={gates}")]).is_err(), "{gates}");
        }
    }
}
