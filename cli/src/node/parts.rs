//! The processes of a node: what each is started with. Pure, but for containerd's configuration, which is a file.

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
    process::{Process, Ready},
    program,
};

/// The range of all Pods.
const PODS: &str = "--cluster-cidr=10.244.0.0/16";

/// Without plugins a node can still run host-network Pods; the network agent reports what is missing.
fn cni_plugins() -> PathBuf {
    features::cni_directory().unwrap_or_else(|| features::CNI_DIRECTORIES[0].into())
}

/// What says which things on the node are the network agent's: for one whose folders are below `folder`.
pub(crate) fn network_flags(folder: &Path, instance: &str) -> Vec<String> {
    vec![
        format!("--cni-conf-dir={}", folder.join("cni").display()),
        format!("--cni-bin-dir={}", cni_plugins().display()),
        format!("--ipam-dir={}", folder.join("ipam").display()),
        format!("--instance={instance}"),
        PODS.to_owned(),
    ]
}

/// The same of the proxy.
pub(crate) fn proxy_flags(instance: &str) -> Vec<String> {
    vec![PODS.to_owned(), format!("--table-suffix={instance}")]
}

/// A node, as its processes are told of it.
pub(crate) struct Parts {
    pub(crate) name: String,
    pub(crate) address: Ipv4Addr,
    /// Its folders lie below this one.
    pub(crate) folder: PathBuf,
    /// Where containerd serves CRI; what it keeps until the next boot lies beside it.
    pub(crate) socket: PathBuf,
    /// The folder of our programs.
    pub(crate) programs: PathBuf,
    /// In the names of what the kernel keeps for all who share it; empty for a node on its own.
    pub(crate) instance: String,
    /// The cgroup that those of Pods are made below.
    pub(crate) cgroup: String,
    /// The address of the pages with health and metrics.
    pub(crate) pages: Ipv4Addr,
    pub(crate) ports: Ports,
    /// What the user says of containerd.
    pub(crate) containerd: Containerd,
    /// Whether containerd uses AppArmor where the host has it. A node in a container must not load profiles.
    pub(crate) apparmor: bool,
    /// Flags of every service.
    pub(crate) common: Vec<String>,
    /// How the kubelet reaches the API server.
    pub(crate) kubelet_client: Vec<String>,
    /// How proxy and network agent do: they read all Nodes, a kubelet its own only.
    pub(crate) proxy_client: Vec<String>,
    /// How the volume provisioner reaches the API server.
    pub(crate) local_path_client: Vec<String>,
    /// The certificate that the kubelet serves with.
    pub(crate) serving: Pair,
    /// Who signs those that may ask it.
    pub(crate) authority: PathBuf,
}

/// The ports of a node.
pub(crate) struct Ports {
    pub(crate) stream: u16,
    pub(crate) kubelet: u16,
    pub(crate) kubelet_pages: u16,
    pub(crate) proxy: u16,
    pub(crate) network: u16,
    pub(crate) local_path: u16,
}

impl Parts {
    fn service(&self, name: &str, port: u16, arguments: Vec<String>) -> Process {
        Process {
            name: name.to_owned(),
            program: self.programs.join(format!("trireme-{name}")),
            arguments: [arguments, self.common.clone()].concat(),
            environment: Vec::new(),
            namespace: None,
            ready: Ready::Http(self.pages, port),
        }
    }

    /// Writes containerd's configuration; gives back its process.
    pub(crate) fn containerd(&self) -> anyhow::Result<Process> {
        let folder = self.folder.join("containerd");
        let cni = self.folder.join("cni");
        for folder in [Some(folder.as_path()), Some(cni.as_path()), self.socket.parent()].into_iter().flatten() {
            fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
        }
        let overlay = features::supports_overlay(&folder).context("failed to probe for overlayfs")?;
        if !overlay {
            eprintln!("warning: overlayfs is unavailable in {}; using the slower native snapshotter", folder.display());
        }
        let node = containerd::Node {
            root: &folder.join("root"),
            socket: &self.socket,
            cni: &cni,
            cni_plugins: &cni_plugins(),
            stream: self.ports.stream,
            apparmor: self.apparmor,
            overlay,
            lower_oom_score: features::can_lower_oom_score(),
        };
        let (name, text) = self.containerd.configuration(&node)?;
        let config = folder.join(name);
        fs::write(&config, text).with_context(|| config.display().to_string())?;
        Ok(Process {
            name: "containerd".to_owned(),
            program: program::find("containerd").unwrap_or_else(|| "containerd".into()),
            arguments: vec![format!("--config={}", config.display()), "--log-level=warn".to_owned()],
            environment: Vec::new(),
            namespace: None,
            ready: Ready::Socket(self.socket.clone()),
        })
    }

    pub(crate) fn network(&self) -> Process {
        let port = self.ports.network;
        let mut arguments = self.proxy_client.clone();
        arguments.extend([
            format!("--hostname-override={}", self.name),
            format!("--health-bind-address={}:{port}", self.pages),
        ]);
        arguments.extend(network_flags(&self.folder, &self.instance));
        self.service("network", port, arguments)
    }

    /// With a cloud-controller, a new Node stays tainted until that has initialized it.
    pub(crate) fn kubelet(&self, has_cloud_controller: bool) -> Process {
        let port = self.ports.kubelet_pages;
        let mut arguments = self.kubelet_client.clone();
        arguments.extend([
            format!("--hostname-override={}", self.name),
            format!("--node-ip={}", self.address),
            format!("--root-dir={}", self.folder.join("kubelet").display()),
            self.local_path_dir_flag(),
            format!("--pod-log-dir={}", self.folder.join("pod-logs").display()),
            format!("--pod-manifest-path={}", self.folder.join("manifests").display()),
            format!("--container-runtime-endpoint=unix://{}", self.socket.display()),
            format!("--cgroup-root={}", self.cgroup),
            "--cgroup-driver=cgroupfs".to_owned(),
            // A developer's disk is often nearly full, and no image garbage collection helps here: as kind has it.
            "--eviction-hard=memory.available<100Mi,nodefs.available<0%,nodefs.inodesFree<0%".to_owned(),
            format!("--port={}", self.ports.kubelet),
            // Nodes may share a machine; they are asked at --health-bind-address.
            "--healthz-port=0".to_owned(),
            format!("--tls-cert-file={}", self.serving.cert.display()),
            format!("--tls-private-key-file={}", self.serving.key.display()),
            format!("--client-ca-file={}", self.authority.display()),
            "--cluster-dns=10.96.0.10".to_owned(),
            "--cluster-domain=cluster.local".to_owned(),
            format!("--health-bind-address={}:{port}", self.pages),
        ]);
        arguments.extend(has_cloud_controller.then(|| "--cloud-provider=external".to_owned()));
        self.service("kubelet", port, arguments)
    }

    pub(crate) fn local_path(&self) -> Process {
        let port = self.ports.local_path;
        let mut arguments = self.local_path_client.clone();
        arguments.extend([
            format!("--hostname-override={}", self.name),
            self.local_path_dir_flag(),
            format!("--health-bind-address={}:{port}", self.pages),
        ]);
        self.service("local-path", port, arguments)
    }

    /// The provisioner creates volumes in this directory, and the kubelet mounts them from it.
    fn local_path_dir_flag(&self) -> String {
        format!("--local-path-dir={}", self.folder.join("local-path").display())
    }

    pub(crate) fn proxy(&self) -> Process {
        let port = self.ports.proxy;
        let mut arguments = self.proxy_client.clone();
        arguments.extend([
            format!("--hostname-override={}", self.name),
            "--proxy-mode=nftables".to_owned(),
            format!("--health-bind-address={}:{port}", self.pages),
        ]);
        arguments.extend(proxy_flags(&self.instance));
        self.service("proxy", port, arguments)
    }
}
