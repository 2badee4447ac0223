//! A joined node's settings: the cluster-wide ones, published in a ConfigMap, and the node's own, stored on disk.

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use trireme_certificates::Certificate;
use trireme_pki::Identity;

use super::ca_hash::ClusterCa;
use crate::state::{self, StateDir};

/// The ConfigMap in `kube-system` with the [`ClusterSettings`], and their key.
pub(super) const CONFIG_MAP: &str = "trireme-nodes";
pub(super) const CONFIG_KEY: &str = "settings.json";
/// The default state directory of a joined node.
pub(super) const STATE_DIR: &str = "/var/lib/trireme-node";
/// The name that nodes verify. Every API server's certificate has it, at whichever address the server is reached.
pub(super) const SERVER_NAME: &str = "kubernetes.default.svc";
pub(super) const VERSION: u32 = 1;

/// The settings that all joined nodes share.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ClusterSettings {
    pub(super) pod_cidr: String,
    pub(super) cluster_dns: Ipv4Addr,
    /// Whether each node runs a DNS server, because the control plane has none.
    pub(super) node_dns: bool,
    /// The API server's gRPC endpoint. Without it nodes use REST, whose watch events carry no trace context.
    pub(super) resources_endpoint: Option<String>,
}

/// The contents of `node.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NodeSettings {
    pub(super) version: u32,
    pub(super) name: String,
    pub(super) address: Ipv4Addr,
    /// Whether `--node-ip` chose the address. Otherwise the agent detects it at each start.
    pub(super) address_is_fixed: bool,
    pub(super) server: String,
    /// The cluster's CA, as PEM.
    #[serde(rename = "authority")]
    pub(super) ca: String,
    pub(super) cluster: ClusterSettings,
    pub(super) kubelet_dir: PathBuf,
    /// The [`super::agent::Flags`] that `join` was given.
    pub(super) flags: Vec<String>,
}

impl NodeSettings {
    pub(super) fn read(state: &StateDir) -> anyhow::Result<Option<Self>> {
        let settings: Option<Self> = state::read_json(&settings_file(state))?;
        let is_newer = settings.as_ref().is_some_and(|settings| settings.version > VERSION);
        anyhow::ensure!(!is_newer, "{} was written by a newer version of Trireme", settings_file(state).display());
        // Earlier versions stored the text that the server sent, with anything that it held besides the pinned CA.
        Ok(settings.map(|settings| match ClusterCa::parse(&settings.ca) {
            Ok(ca) => Self { ca: ca.pem, ..settings },
            Err(_) => settings,
        }))
    }

    pub(super) fn write(&self, state: &StateDir) -> anyhow::Result<()> {
        state::write_json(&settings_file(state), self)
    }

    /// The node's client certificate, in the file that its kubelet renews.
    pub(super) fn node_certificate(&self) -> Certificate {
        let file = self.kubelet_dir.join("pki/kubelet-client-current.pem");
        Certificate { identity: Identity::kubelet(&self.name), file }
    }

    /// Deletes a serving certificate that an earlier join left, perhaps one of another cluster.
    pub(super) fn discard_serving_certificate(&self) {
        let _absent = std::fs::remove_file(self.kubelet_dir.join("pki/kubelet-server-current.pem"));
    }

    /// Writes a kubeconfig that refers to the certificate's file, and returns its path.
    pub(super) fn write_kubeconfig(&self, state: &StateDir, certificate: &Certificate) -> anyhow::Result<PathBuf> {
        let user = serde_json::json!({"client-certificate": certificate.file, "client-key": certificate.file});
        let cluster = serde_json::json!({
            "server": self.server,
            "tls-server-name": SERVER_NAME,
            "certificate-authority": self.write_ca(state)?,
        });
        let kubeconfig = serde_json::json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "trireme",
            "clusters": [{"name": "trireme", "cluster": cluster}],
            "users": [{"name": "trireme", "user": user}],
            "contexts": [{"name": "trireme", "context": {"cluster": "trireme", "user": "trireme"}}],
        });
        let path = state.pki_dir().join(format!("{}.kubeconfig", certificate.identity.file));
        state::write_json(&path, &kubeconfig).map(|()| path)
    }

    pub(super) fn write_ca(&self, state: &StateDir) -> anyhow::Result<PathBuf> {
        let path = state.pki_dir().join("ca.crt");
        std::fs::create_dir_all(state.pki_dir()).with_context(|| state.pki_dir().display().to_string())?;
        state::write_atomically(&path, self.ca.as_bytes()).map(|()| path)
    }
}

fn settings_file(state: &StateDir) -> PathBuf {
    state.root().join("node.json")
}

/// The kubelet's root directory, which may be outside the state directory.
pub(crate) fn kubelet_dir(state: &StateDir) -> anyhow::Result<Option<PathBuf>> {
    Ok(NodeSettings::read(state)?.map(|settings| settings.kubelet_dir))
}

/// Whether the directory has a `node.json` that `join` wrote.
pub(crate) fn has_node_settings(directory: &Path) -> bool {
    StateDir::existing(directory).is_some_and(|state| matches!(NodeSettings::read(&state), Ok(Some(_))))
}

/// Whether the directory belongs to a joined node.
pub(crate) fn is_joined_node(directory: &Path) -> bool {
    StateDir::existing(directory).is_some_and(|state| settings_file(&state).exists())
}
