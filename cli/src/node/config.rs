//! The command lines of a node's processes. Pure, except that containerd's configuration is written to a file.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use trireme_pki::Pair;

use super::{
    containerd::{self, Containerd},
    features,
};
use crate::{
    binaries,
    process::{Process, ReadinessCheck},
};

/// The Pod CIDR of the cluster.
const CLUSTER_CIDR_FLAG: &str = "--cluster-cidr=10.244.0.0/16";

/// The directory of the CNI plugins. Without them a node can still run host-network Pods; the network agent reports
/// what is missing.
fn cni_plugins() -> PathBuf {
    features::cni_directory().unwrap_or_else(|| features::CNI_DIRECTORIES[0].into())
}

/// The flags that identify what the network agent owns, on a node whose directories are below `directory`.
pub(crate) fn network_flags(directory: &Path, cluster_id: &str) -> Vec<String> {
    vec![
        format!("--cni-conf-dir={}", directory.join("cni").display()),
        format!("--cni-bin-dir={}", cni_plugins().display()),
        format!("--ipam-dir={}", directory.join("ipam").display()),
        format!("--instance={cluster_id}"),
        CLUSTER_CIDR_FLAG.to_owned(),
    ]
}

/// The flags that identify what the proxy owns.
pub(crate) fn proxy_flags(cluster_id: &str) -> Vec<String> {
    vec![CLUSTER_CIDR_FLAG.to_owned(), format!("--table-suffix={cluster_id}")]
}

/// The settings of a node's processes.
pub(crate) struct NodeConfig {
    pub(crate) name: String,
    pub(crate) address: Ipv4Addr,
    /// The parent of the node's directories.
    pub(crate) directory: PathBuf,
    /// Where the kubelet sees `directory/kubelet`.
    pub(crate) kubelet_dir: PathBuf,
    /// The CRI socket. containerd's state directory is next to it.
    pub(crate) socket: PathBuf,
    /// The directory of Trireme's binaries.
    pub(crate) binaries: PathBuf,
    /// The cluster's ID, in the names of shared kernel objects; empty for a node in its own container.
    pub(crate) cluster_id: String,
    /// The parent of the Pods' cgroups.
    pub(crate) cgroup: String,
    /// The address of the health and metrics endpoints.
    pub(crate) health_address: Ipv4Addr,
    pub(crate) ports: Ports,
    /// The command-line options of containerd.
    pub(crate) containerd: Containerd,
    /// Whether containerd uses AppArmor where the host has it. A node in a container must not load profiles.
    pub(crate) apparmor: bool,
    /// Flags of every service.
    pub(crate) common_flags: Vec<String>,
    /// The kubelet's API server connection flags.
    pub(crate) kubelet_client_flags: Vec<String>,
    /// The proxy's API server connection flags.
    pub(crate) proxy_client_flags: Vec<String>,
    /// The network agent's API server connection flags.
    pub(crate) network_client_flags: Vec<String>,
    /// The volume provisioner's API server connection flags.
    pub(crate) local_path_client_flags: Vec<String>,
    /// The kubelet's serving certificate. Without one, it requests and renews its certificates itself.
    pub(crate) serving_cert: Option<Pair>,
    /// The CA of the kubelet's clients.
    pub(crate) client_ca: PathBuf,
}

/// The ports of a node.
pub(crate) struct Ports {
    pub(crate) stream: u16,
    pub(crate) kubelet: u16,
    pub(crate) kubelet_health: u16,
    pub(crate) proxy: u16,
    pub(crate) network: u16,
    pub(crate) local_path: u16,
}

impl Ports {
    /// For a node that has a network namespace to itself.
    pub(crate) const DEFAULT: Self = Self {
        stream: 10_011,
        kubelet: 10_250,
        kubelet_health: 10_248,
        proxy: 10_256,
        network: 10_261,
        local_path: 10_262,
    };
}

impl NodeConfig {
    pub(crate) fn service(&self, name: &str, port: u16, arguments: Vec<String>) -> Process {
        Process {
            name: name.to_owned(),
            binary: self.binaries.join(format!("trireme-{name}")),
            arguments: [arguments, self.common_flags.clone()].concat(),
            environment: Vec::new(),
            namespace: None,
            niceness: 0,
            ready: ReadinessCheck::Http(self.health_address, port),
        }
    }

    /// Writes containerd's configuration; returns its process.
    pub(crate) fn containerd(&self) -> anyhow::Result<Process> {
        let directory = self.directory.join("containerd");
        let cni = self.directory.join("cni");
        for directory in [Some(directory.as_path()), Some(cni.as_path()), self.socket.parent()].into_iter().flatten() {
            fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
        }
        let overlay = features::supports_overlay(&directory).context("failed to probe for overlayfs")?;
        if !overlay {
            eprintln!(
                "warning: overlayfs is unavailable in {}; using the slower native snapshotter",
                directory.display()
            );
        }
        let node = containerd::Node {
            root: &directory.join("root"),
            socket: &self.socket,
            cni: &cni,
            cni_plugins: &cni_plugins(),
            stream_port: self.ports.stream,
            apparmor: self.apparmor,
            overlay,
            can_lower_oom_score: features::can_lower_oom_score(),
        };
        let (name, text) = self.containerd.configuration(&node)?;
        let config = directory.join(name);
        fs::write(&config, text).with_context(|| config.display().to_string())?;
        Ok(Process {
            name: "containerd".to_owned(),
            binary: binaries::find("containerd").unwrap_or_else(|| "containerd".into()),
            arguments: vec![format!("--config={}", config.display()), "--log-level=warn".to_owned()],
            environment: Vec::new(),
            namespace: None,
            niceness: 0,
            ready: ReadinessCheck::Socket(self.socket.clone()),
        })
    }

    pub(crate) fn network(&self) -> Process {
        let port = self.ports.network;
        let mut arguments = self.network_client_flags.clone();
        arguments.extend([
            format!("--hostname-override={}", self.name),
            format!("--health-bind-address={}:{port}", self.health_address),
        ]);
        arguments.extend(network_flags(&self.directory, &self.cluster_id));
        self.service("network", port, arguments)
    }

    /// With a cloud-controller, a new Node stays tainted until the cloud-controller has initialized it.
    pub(crate) fn kubelet(&self, has_cloud_controller: bool) -> Process {
        let port = self.ports.kubelet_health;
        let mut arguments = self.kubelet_client_flags.clone();
        arguments.extend([
            format!("--hostname-override={}", self.name),
            format!("--node-ip={}", self.address),
            format!("--root-dir={}", self.kubelet_dir.display()),
            self.local_path_dir_flag(),
            format!("--pod-log-dir={}", self.directory.join("pod-logs").display()),
            format!("--pod-manifest-path={}", self.directory.join("manifests").display()),
            format!("--container-runtime-endpoint=unix://{}", self.socket.display()),
            format!("--cgroup-root={}", self.cgroup),
            format!("--cgroup-driver={}", self.containerd.cgroup_driver.name()),
            // A developer's disk is often nearly full of other things, and loaded images cannot be pulled again.
            "--shared-disk=true".to_owned(),
            format!("--port={}", self.ports.kubelet),
            // Nodes may share a machine; their health is checked at --health-bind-address.
            "--healthz-port=0".to_owned(),
            format!("--client-ca-file={}", self.client_ca.display()),
            "--cluster-dns=10.96.0.10".to_owned(),
            "--cluster-domain=cluster.local".to_owned(),
            format!("--health-bind-address={}:{port}", self.health_address),
        ]);
        arguments.extend(match &self.serving_cert {
            Some(Pair { cert, key }) => {
                [format!("--tls-cert-file={}", cert.display()), format!("--tls-private-key-file={}", key.display())]
            }
            None => ["--rotate-certificates=true", "--rotate-server-certificates=true"].map(str::to_owned),
        });
        arguments.extend(has_cloud_controller.then(|| "--cloud-provider=external".to_owned()));
        self.service("kubelet", port, arguments)
    }

    pub(crate) fn local_path(&self) -> Process {
        let port = self.ports.local_path;
        let mut arguments = self.local_path_client_flags.clone();
        arguments.extend([
            format!("--hostname-override={}", self.name),
            self.local_path_dir_flag(),
            format!("--health-bind-address={}:{port}", self.health_address),
        ]);
        self.service("local-path", port, arguments)
    }

    /// The provisioner creates volumes in this directory, and the kubelet mounts them from it.
    fn local_path_dir_flag(&self) -> String {
        format!("--local-path-dir={}", self.directory.join("local-path").display())
    }

    pub(crate) fn proxy(&self) -> Process {
        let port = self.ports.proxy;
        let mut arguments = self.proxy_client_flags.clone();
        arguments.extend([
            format!("--hostname-override={}", self.name),
            format!("--health-bind-address={}:{port}", self.health_address),
        ]);
        arguments.extend(proxy_flags(&self.cluster_id));
        self.service("proxy", port, arguments)
    }
}
