//! The state directory of a cluster: where its files are, and what its names and ports are.
//!
//! ```text
//! kubeconfig          the administrator's credentials
//! cluster.json        the specification
//! changes.json        the changes to the specification since the last `up`, and which of the cluster's it has
//! ports.json          port assignments
//! instance.json       id, network, nodes, and this machine's place in the control plane
//! servers.json        the control plane's machines, as the agent last saw them
//! generation.json     which history of the cluster's data this machine has
//! successor.json      a newer generation that it has met
//! store.json          the store's cluster token and peer URLs, and whether it has had data
//! join-address        where other machines reach this host
//! pki/                keys, certificates, kubeconfigs of components
//! data/<service>/     each service's data directory
//! instances/          the cloud-controller's inventory, one file per node
//! libexec/            links to the trireme binary, named after the services
//! loaded-images/      archives from `trireme image load`
//! logs/<process>.log
//! pids/               pid files, and the agent's plan, status and socket
//! nodes/<node>/       containerd, CNI configuration, kubelet of a node
//! rootless/           the pid file, the log and the sockets of the namespaces of a cluster without root
//! lock                held by `up` and `down` while they work
//! ```
//!
//! A new file also needs a rule in `removal/layout.rs`, or `trireme delete` keeps it.

pub mod ca_hash;
pub mod foreign;
pub mod generation;
pub(crate) mod gitignore;
pub mod joined;
pub mod keys;
pub mod lock;
pub(crate) mod supplied;

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write as _},
    net::{IpAddr, Ipv4Addr},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use trireme_cluster::{Member, Spec, spec::bridge_ipv6};

use crate::process::Processes;

/// The default state directory.
pub const STATE_DIR: &str = ".trireme";
/// Runtime files of all clusters on this host.
pub const RUN_DIR: &str = "/run/trireme";

/// The state directory.
#[derive(Debug, Clone)]
pub struct StateDir {
    root: PathBuf,
}

/// A cluster's persistent settings.
#[derive(Debug, Clone, Serialize, Deserialize, PartialEq, Eq)]
pub struct LocalCluster {
    /// The version of this file's format.
    pub version: u32,
    /// Six hexadecimal digits, included in every host-wide kernel name.
    pub id: String,
    /// The first three octets of the network that joins the nodes: `.1` is this machine, `.n+1` node n.
    pub network: [u8; 3],
    /// The number of store members, fixed by the first `up`.
    pub store_members: u8,
    /// The nodes by number, and whether each shares this machine's network.
    pub nodes: BTreeMap<u8, bool>,
    /// Whether a full `up` has ever succeeded; after that, the examples belong to the user. Files from earlier versions
    /// lack this field, and count as true.
    #[serde(default = "default_true")]
    pub was_up: bool,
    /// This machine's place in a control plane of several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<Member>,
    /// Those of the nodes that belong to a NodePool.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pooled: BTreeMap<u8, PooledNode>,
    /// The name of node 1, if it was restored with the volumes of a machine that had joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_node: Option<String>,
    /// Whether the specification is a backup's, so that there is no command line for `up` to repeat.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_restored_spec: bool,
}

/// A node of a NodePool, as the cloud-controller has requested it.
#[derive(Debug, Clone, Serialize, Deserialize, PartialEq, Eq)]
pub struct PooledNode {
    /// The Node's name.
    pub name: String,
    /// What it offers to Pods.
    pub resources: BTreeMap<String, String>,
    /// Whether the agent has its processes, and the node its images.
    #[serde(default)]
    pub is_started: bool,
}

impl PooledNode {
    /// A node that has not been started.
    pub fn new(name: String, resources: BTreeMap<String, String>) -> Self {
        Self { name, resources, is_started: false }
    }
}

impl Default for LocalCluster {
    fn default() -> Self {
        Self {
            version: 1,
            id: String::new(),
            network: [0; 3],
            store_members: 1,
            nodes: BTreeMap::new(),
            was_up: false,
            member: None,
            pooled: BTreeMap::new(),
            first_node: None,
            has_restored_spec: false,
        }
    }
}

fn default_true() -> bool {
    true
}

impl LocalCluster {
    /// A cluster that has never run, on one host.
    pub fn new(id: String, network: [u8; 3], store_members: u8, nodes: BTreeMap<u8, bool>) -> Self {
        Self { id, network, store_members, nodes, ..Self::default() }
    }

    /// The machine, if it has joined the control plane. It is then one node, and has no bridge.
    pub fn joined(&self) -> Option<&Member> {
        self.member.as_ref().filter(|member| member.has_joined)
    }

    /// The name of node `n`.
    pub fn node_name(&self, n: u8) -> String {
        let name = self.joined().map(|member| &member.name).or(self.pooled.get(&n).map(|node| &node.name));
        name.or(self.first_node.as_ref().filter(|_| n == 1)).cloned().unwrap_or_else(|| format!("node-{n}"))
    }

    /// Whether a node of this name runs on this machine.
    pub fn has_node(&self, name: &str) -> bool {
        self.nodes.keys().any(|n| self.node_name(*n) == name)
    }

    /// The number of a pool's node.
    pub fn pooled_number(&self, name: &str) -> Option<u8> {
        self.pooled.iter().find(|(_, node)| node.name == name).map(|(n, _)| *n)
    }

    /// Whether a Node is one of the first host's.
    pub fn is_on_bridge(&self, node: &serde_json::Value) -> bool {
        let addresses = node["status"]["addresses"].as_array().into_iter().flatten();
        let mut addresses = addresses.filter_map(|entry| entry["address"].as_str()?.parse::<IpAddr>().ok());
        addresses.any(|address| match address {
            IpAddr::V4(address) => address.octets().starts_with(&self.network),
            IpAddr::V6(address) => address == bridge_ipv6(self.address(address.octets()[15])),
        })
    }

    /// The bridge that joins the nodes.
    pub fn bridge(&self) -> String {
        format!("trb-{}", self.id)
    }

    /// The host's address on the bridge.
    pub fn host_address(&self) -> Ipv4Addr {
        self.address(1)
    }

    /// The address of node `n`; a node that shares this machine's network has this machine's.
    pub fn node_address(&self, n: u8) -> Ipv4Addr {
        match self.joined() {
            Some(member) => member.address,
            None if self.nodes.get(&n) == Some(&true) => self.host_address(),
            None => self.address(n + 1),
        }
    }

    fn address(&self, last_octet: u8) -> Ipv4Addr {
        let [a, b, c] = self.network;
        Ipv4Addr::new(a, b, c, last_octet)
    }

    /// The network namespace of node `n`.
    pub fn namespace(&self, n: u8) -> String {
        format!("trireme-{}-n{n}", self.id)
    }

    /// The node's cgroup, below every controller's root.
    pub fn cgroup(&self, n: u8) -> String {
        format!("/trireme-{}-n{n}", self.id)
    }
}

impl StateDir {
    /// Opens the state directory at `root`, creating it if needed, and makes it private unless it has other uses.
    ///
    /// # Errors
    /// It has files of another program that would be overwritten.
    pub fn open(root: &Path) -> anyhow::Result<Self> {
        let create_error = || format!("failed to create the state directory {}", root.display());
        fs::create_dir_all(root).with_context(create_error)?;
        if foreign::check_state_dir(root)? {
            fs::set_permissions(root, fs::Permissions::from_mode(0o700)).with_context(create_error)?;
        }
        if !foreign::is_state_dir(root) {
            supplied::record(&root.join("pki"))?;
        }
        Ok(Self { root: root.canonicalize().with_context(|| root.display().to_string())? })
    }

    /// Keeps other users from reading the data, volumes, logs and images in a directory that is not private itself,
    /// and Git from staging them.
    pub fn protect_contents(&self) -> anyhow::Result<()> {
        // A cluster must also start on a full disk.
        if let Err(error) = gitignore::update(&self.root) {
            crate::notices::warn(format_args!(
                "failed to update {}: {error}",
                self.root.join(gitignore::NAME).display()
            ));
        }
        let mode = fs::metadata(&self.root).with_context(|| self.root.display().to_string())?.permissions().mode();
        if mode & foreign::WORLD_WRITABLE != 0 {
            crate::notices::warn(format_args!(
                "other users can write to {}; restrict it with chmod 700",
                self.root.display()
            ));
        }
        for name in foreign::STATE_DIRECTORIES.into_iter().filter(|_| mode & 0o077 != 0) {
            let directory = self.root.join(name);
            let protect = || {
                fs::create_dir_all(&directory)?;
                fs::set_permissions(&directory, fs::Permissions::from_mode(0o700))
            };
            protect().with_context(|| directory.display().to_string())?;
        }
        Ok(())
    }

    /// The state directory at `root`, or `None` if there is none.
    pub fn existing(root: &Path) -> Option<Self> {
        root.canonicalize().ok().filter(|r| r.is_dir()).map(|root| Self { root })
    }

    /// The deleted state directory at `root`, whose path still determines the cluster's ID.
    pub fn deleted(root: &Path) -> anyhow::Result<Self> {
        let root = std::path::absolute(root).with_context(|| root.display().to_string())?;
        // Canonicalize the closest ancestor that still exists.
        let existing =
            root.ancestors().skip(1).find_map(|a| Some((a.canonicalize().ok()?, root.strip_prefix(a).ok()?)));
        let root = existing.map(|(ancestor, relative)| ancestor.join(relative)).unwrap_or_else(|| root.clone());
        Ok(Self { root })
    }

    /// The directory's location before it was moved, exactly as it was recorded.
    pub(crate) fn moved_from(root: PathBuf) -> Self {
        Self { root }
    }

    /// The directory's canonical path.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.root.join("kubeconfig")
    }

    /// The file with the address at which other machines reach this host. It exists once a join token has been created.
    pub fn join_address_file(&self) -> PathBuf {
        self.root.join("join-address")
    }

    /// The directory of keys and certificates.
    pub fn pki_dir(&self) -> PathBuf {
        self.root.join("pki")
    }

    /// The data directory of a service.
    pub fn data_dir(&self, service: &str) -> PathBuf {
        self.root.join("data").join(service)
    }

    /// The cloud-controller's inventory of nodes.
    pub fn inventory_dir(&self) -> PathBuf {
        self.root.join("instances")
    }

    /// The processes that were started from this directory.
    pub fn processes(&self) -> Processes {
        Processes::new(&self.root)
    }

    /// The settings of a joined node.
    pub(crate) fn node_settings_file(&self) -> PathBuf {
        self.root.join("node.json")
    }

    /// Whether it belongs to a node that has joined a cluster, and runs no control plane.
    pub fn is_joined_node(&self) -> bool {
        self.node_settings_file().exists()
    }

    /// The processes that hold the namespaces of a cluster without root.
    pub fn rootless_processes(&self) -> Processes {
        Processes::new(&self.root.join("rootless"))
    }

    /// Whether the cluster runs without root. Its nodes' files then belong to the user's subordinate IDs, for good.
    pub fn is_rootless(&self) -> bool {
        self.rootless_processes().directory().is_dir()
    }

    /// The CRI socket of node `n`.
    pub fn socket(&self, n: u8) -> PathBuf {
        self.run_dir().join(format!("containerd-{n}.sock"))
    }

    /// The parent of the directories of node `n`.
    pub fn node_dir(&self, n: u8) -> PathBuf {
        self.root.join("nodes").join(n.to_string())
    }

    /// The directory for sockets and other files that do not survive a reboot. It is short, as socket paths must be.
    pub(crate) fn run_dir(&self) -> PathBuf {
        PathBuf::from(RUN_DIR).join(self.id())
    }

    /// The cluster's ID, derived from its path. It names host resources only; stored data must not depend on it.
    pub fn id(&self) -> String {
        let digest = Sha256::digest(self.root.as_os_str().as_encoded_bytes());
        digest.iter().take(3).map(|b| format!("{b:02x}")).collect()
    }

    /// The cluster's settings, if it was ever started.
    pub fn cluster(&self) -> anyhow::Result<Option<LocalCluster>> {
        read_json(&self.root.join("instance.json"))
    }

    /// Stores the cluster's settings.
    pub fn write_cluster(&self, cluster: &LocalCluster) -> anyhow::Result<()> {
        write_json(&self.root.join("instance.json"), cluster)
    }

    /// The file of the stored specification.
    pub fn spec_file(&self) -> PathBuf {
        self.root.join("cluster.json")
    }

    /// The specification of the last `up`. Earlier releases stored none.
    pub fn spec(&self) -> anyhow::Result<Option<Spec>> {
        let file = self.spec_file();
        let text = if_exists(&file, fs::read_to_string)?;
        text.map(|text| Spec::parse(&text)).transpose().with_context(|| file.display().to_string())
    }

    /// Stores the specification.
    pub fn write_spec(&self, spec: &Spec) -> anyhow::Result<()> {
        write_private(&self.spec_file(), (serde_json::to_string_pretty(spec)? + "\n").as_bytes())
    }

    /// The assigned ports by name.
    pub fn ports(&self) -> anyhow::Result<BTreeMap<String, u16>> {
        Ok(read_json(&self.root.join("ports.json"))?.unwrap_or_default())
    }

    /// One assigned port.
    pub fn port(&self, name: &str) -> anyhow::Result<u16> {
        self.ports()?.get(name).copied().with_context(|| format!("ports.json lacks {name}"))
    }

    /// Stores the assigned ports.
    pub fn write_ports(&self, ports: &BTreeMap<String, u16>) -> anyhow::Result<()> {
        write_json(&self.root.join("ports.json"), ports)
    }
}

/// The value in a file, or `None` if there is no such file.
pub fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> anyhow::Result<Option<T>> {
    let bytes = if_exists(path, fs::read)?;
    bytes.map(|bytes| serde_json::from_slice(&bytes)).transpose().with_context(|| path.display().to_string())
}

/// The result of an operation on a path, or `None` if there is no such path. An error names the path.
pub fn if_exists<'a, T>(
    path: &'a Path,
    operation: impl FnOnce(&'a Path) -> io::Result<T>,
) -> anyhow::Result<Option<T>> {
    match operation(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).with_context(|| path.display().to_string()),
    }
}

/// Removes a file, if it exists.
pub(crate) fn remove_file(path: &Path) -> anyhow::Result<()> {
    if_exists(path, fs::remove_file).map(drop)
}

/// Writes a value atomically and durably.
pub fn write_json<T: Serialize>(path: &Path, value: &T) -> anyhow::Result<()> {
    let mut bytes = serde_json::to_vec_pretty(value)?;
    bytes.push(b'\n');
    write_atomically(path, &bytes)
}

/// Replaces a file atomically and durably.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    write_with_mode(path, bytes, 0o666)
}

/// Like [`write_atomically`], for a file that only its owner may read.
pub fn write_private(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    write_with_mode(path, bytes, 0o600)
}

fn write_with_mode(path: &Path, bytes: &[u8], mode: u32) -> anyhow::Result<()> {
    let temporary = path.with_extension("new");
    let write = || -> io::Result<()> {
        let mut file = fs::File::options().write(true).create(true).truncate(true).mode(mode).open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        path.parent().map_or(Ok(()), |directory| fs::File::open(directory)?.sync_all())
    };
    write().with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_state_format_is_read() {
        let text = r#"{"version":1,"id":"0a1b2c","network":[10,200,7],"store_members":1,"nodes":{"1":true}}"#;
        let cluster: LocalCluster = serde_json::from_str(text).unwrap();
        assert!(cluster.was_up);
        assert_eq!(cluster.nodes, [(1, true)].into());
    }

    #[test]
    fn the_state_directory_is_private() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("state");
        fs::create_dir(&root).unwrap();
        StateDir::open(&root).unwrap();
        assert_eq!(fs::metadata(&root).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn id_survives_deletion_of_the_state_directory() {
        let directory = tempfile::tempdir().unwrap();
        let link = directory.path().join("link");
        fs::create_dir(directory.path().join("real")).unwrap();
        std::os::unix::fs::symlink("real", &link).unwrap();
        let id = StateDir::open(&link.join("a/state")).unwrap().id();
        fs::remove_dir_all(directory.path().join("real/a")).unwrap();
        assert!(StateDir::existing(&link.join("a/state")).is_none());
        assert_eq!(StateDir::deleted(&link.join("a/state")).unwrap().id(), id);
    }
}
