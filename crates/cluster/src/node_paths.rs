//! Where a node has the paths that DaemonSets expect.

use std::path::{Path, PathBuf};

use crate::{Machine, Node, Spec};

/// Where a runtime reads CNI configuration by default.
pub const CNI_CONFIGURATION: &str = "/etc/cni/net.d";
const CNI_PLUGINS: &str = "/opt/cni/bin";
const RUNTIME_SOCKET: &str = "/run/containerd/containerd.sock";

/// The directories in which a node's runtime finds its Pod network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CniDirectories {
    /// The configuration.
    pub configuration: PathBuf,
    /// The plugins.
    pub plugins: PathBuf,
    /// The host's plugins, which are added to them.
    pub installed: PathBuf,
    /// Whether a DaemonSet installs the network, and so may overwrite plugins.
    pub is_replaced: bool,
}

impl CniDirectories {
    pub(crate) fn of(spec: &Spec, machine: &Machine, node: &Node) -> Self {
        let is_replaced = spec.is_disabled("network");
        let shares_host = machine.control_plane().is_some_and(|host| host.has_bridge());
        // A plugin may open files at the standard paths, so a machine that is one node uses them.
        let (configuration, plugins) = match spec.is_disabled("containerd") || is_replaced && !shares_host {
            true => (CNI_CONFIGURATION.into(), CNI_PLUGINS.into()),
            // Neither network finds the other's configuration.
            false => (node.directory.join(if is_replaced { "net.d" } else { "cni" }), node.directory.join("cni-bin")),
        };
        Self { configuration, plugins, installed: machine.cni_plugins.clone(), is_replaced }
    }
}

/// The kubelet's directory of container logs.
pub(crate) fn pod_logs(node: &Node) -> PathBuf {
    node.directory.join("pod-logs")
}

/// The standard paths that a node has elsewhere, with their actual ones.
pub(crate) fn moved(spec: &Spec, machine: &Machine, node: &Node) -> Vec<(&'static str, PathBuf)> {
    let setting = |flag| spec.setting("kubelet", flag).map(PathBuf::from).filter(|path| path.is_absolute());
    let (cni, logs) =
        (CniDirectories::of(spec, machine, node), setting("pod-log-dir").unwrap_or_else(|| pod_logs(node)));
    let mut paths = vec![
        ("/var/lib/kubelet", setting("root-dir").unwrap_or_else(|| node.kubelet_dir.clone())),
        (CNI_CONFIGURATION, cni.configuration),
        (CNI_PLUGINS, cni.plugins),
    ];
    if logs != Path::new("/var/log/pods") {
        paths.extend([("/var/log/pods", logs), ("/var/log/containers", node.directory.join("container-logs"))]);
    }
    if !spec.is_disabled("containerd") && node.socket != Path::new(RUNTIME_SOCKET) {
        paths.extend([("/run/containerd", node.socket.with_extension("")), (RUNTIME_SOCKET, node.socket.clone())]);
    }
    paths.retain(|(standard, actual)| actual != Path::new(standard));
    paths
}
