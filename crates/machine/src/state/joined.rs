//! A joined node's settings: the cluster-wide ones, published in a ConfigMap, and the node's own, stored on disk.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use trireme_certificates::Certificate;
use trireme_cluster::{Replacements, spec::Ranges};
use trireme_pki::Identity;

use super::ca_hash::ClusterCa;
use crate::{
    host,
    state::{self, StateDir},
};

/// The ConfigMap in `kube-system` with the [`ClusterSettings`].
pub const CONFIG_MAP: &str = "trireme-nodes";
/// The key of the settings in the [`CONFIG_MAP`].
pub const CONFIG_KEY: &str = "settings.json";
/// The default state directory of a joined node.
pub const STATE_DIR: &str = "/var/lib/trireme-node";
/// The name that nodes verify. Every API server's certificate has it, at whichever address the server is reached.
pub const SERVER_NAME: &str = "kubernetes.default.svc";
const VERSION: u32 = 1;

/// The settings that all joined nodes share.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterSettings {
    /// The cluster's ranges of Pod addresses.
    pub pod_cidr: String,
    /// The cluster IP of DNS.
    pub cluster_dns: IpAddr,
    /// Whether each node runs a DNS server, because the control plane has none.
    pub node_dns: bool,
    /// The API server's gRPC endpoint. Without it nodes use REST, whose watch events carry no trace context.
    pub resources_endpoint: Option<String>,
    /// The components that no node runs.
    #[serde(default)]
    pub components: Replacements,
}

/// The contents of `node.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeSettings {
    version: u32,
    /// The Node's name.
    pub name: String,
    /// The Node's address.
    pub address: Ipv4Addr,
    /// Whether `--node-ip` chose the address. Otherwise the agent detects it at each start.
    pub address_is_fixed: bool,
    /// The URL of the API server that the node joined through.
    pub server: String,
    /// The cluster's CA, as PEM. There are two during a rotation.
    #[serde(rename = "authority")]
    pub ca: String,
    /// The cluster's settings when the node joined.
    pub cluster: ClusterSettings,
    /// The kubelet's root directory.
    pub kubelet_dir: PathBuf,
    /// The options for the node's processes that `join` was given.
    pub flags: Vec<String>,
    /// Whether a full disk evicts Pods and removes images by default. Under 1e9fc20 it did not, and an upgrade must not
    /// evict anything.
    #[serde(default)]
    pub manages_disk: bool,
}

impl ClusterSettings {
    /// The settings of nodes that run every built-in component but DNS, and use REST.
    pub fn new(pod_cidr: String, cluster_dns: IpAddr) -> Self {
        Self { pod_cidr, cluster_dns, node_dns: false, resources_endpoint: None, components: Replacements::default() }
    }
}

impl NodeSettings {
    /// The settings of a node that joins now, without options.
    pub fn new(
        name: String,
        address: Ipv4Addr,
        server: String,
        ca: String,
        cluster: ClusterSettings,
        kubelet_dir: PathBuf,
    ) -> Self {
        Self {
            version: VERSION,
            name,
            address,
            address_is_fixed: false,
            server,
            ca,
            cluster,
            kubelet_dir,
            flags: Vec::new(),
            manages_disk: true,
        }
    }

    /// The settings, if the directory holds a joined node.
    pub fn read(state: &StateDir) -> anyhow::Result<Option<Self>> {
        let settings: Option<Self> = state::read_json(&state.node_settings_file())?;
        let is_newer = settings.as_ref().is_some_and(|settings| settings.version > VERSION);
        anyhow::ensure!(
            !is_newer,
            "{} was written by a newer version of Trireme",
            state.node_settings_file().display()
        );
        // Earlier versions stored the text that the server sent, with anything that it held besides the pinned CA.
        Ok(settings.map(|settings| match ClusterCa::parse(&settings.ca) {
            Ok(ca) => Self { ca: ca.pem, ..settings },
            Err(_) => settings,
        }))
    }

    /// Stores the settings durably.
    pub fn write(&self, state: &StateDir) -> anyhow::Result<()> {
        state::write_json(&state.node_settings_file(), self)
    }

    /// The node's client certificate, in the file that its kubelet renews.
    pub fn node_certificate(&self) -> Certificate {
        let file = self.kubelet_dir.join("pki/kubelet-client-current.pem");
        Certificate { identity: Identity::kubelet(&self.name), file }
    }

    /// The kubelet's serving certificate.
    pub fn serving_certificate(&self) -> Certificate {
        let file = self.kubelet_dir.join("pki/kubelet-server-current.pem");
        let mut addresses = Vec::new();
        for range in self.cluster.pod_cidr.parse().into_iter().flat_map(Ranges::iter) {
            addresses.extend(match range.addr() {
                IpAddr::V4(_) => Some(self.address.to_string()),
                IpAddr::V6(_) => host::ipv6_beside(self.address).map(|address| address.to_string()),
            });
        }
        Certificate { identity: Identity::kubelet_server(&self.name, &addresses), file }
    }

    /// Deletes the certificates that the node obtains with its own. They may be revoked, or of another cluster.
    pub fn discard_derived_certificates(&self, state: &StateDir) {
        let services = Identity::node_agents().map(|identity| state.pki_dir().join(format!("{}.pem", identity.file)));
        for file in services.into_iter().chain([self.serving_certificate().file]) {
            let _absent = std::fs::remove_file(file);
        }
    }
}

/// The kubelet's root directory, which may be outside the state directory.
pub fn kubelet_dir(state: &StateDir) -> anyhow::Result<Option<PathBuf>> {
    Ok(NodeSettings::read(state)?.map(|settings| settings.kubelet_dir))
}

/// Whether the directory has a `node.json` that `join` wrote.
pub(crate) fn has_node_settings(directory: &Path) -> bool {
    StateDir::existing(directory).is_some_and(|state| matches!(NodeSettings::read(&state), Ok(Some(_))))
}
