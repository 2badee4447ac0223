//! A local cluster's nodes: their directories, ports and network.

use std::{net::Ipv4Addr, path::PathBuf};

use trireme_cloud_controller::inventory;
use trireme_pki::{CaName, Identity};
use trireme_proxy::Mode as ProxyMode;

use super::services::Plan;
use crate::{
    node::{NodeConfig, Ports, network_flags, proxy_flags},
    process::{HIGH_PRIORITY, Process},
    state::StateDir,
};

/// The commands that remove the network and the rules of node 1's network agent and proxy.
pub(crate) fn cleanup_commands(state: &StateDir, id: &str) -> [(&'static str, Vec<String>); 2] {
    let cleanup = |arguments: Vec<String>| arguments.into_iter().chain(["--cleanup".to_owned()]).collect();
    [("trireme-network", cleanup(network_flags(&state.node_dir(1), id))), ("trireme-proxy", cleanup(proxy_flags(id)))]
}

/// A node of a cluster.
pub(crate) struct Node<'a> {
    plan: &'a Plan<'a>,
    n: u8,
}

impl<'a> Node<'a> {
    pub(crate) fn new(plan: &'a Plan<'a>, n: u8) -> Self {
        Self { plan, n }
    }

    /// The node's name.
    pub(crate) fn name(&self) -> String {
        format!("node-{}", self.n)
    }

    fn address(&self) -> Ipv4Addr {
        self.plan.cluster.node_address(self.n)
    }

    /// The socket that containerd serves CRI on.
    pub(crate) fn socket(&self) -> PathBuf {
        self.plan.state.run_dir().join(format!("containerd-{}.sock", self.n))
    }

    /// Names a process after the node, and runs it in the node's network namespace.
    fn on_node(&self, mut process: Process) -> Process {
        let host_network = self.plan.cluster.nodes.get(&self.n).copied().unwrap_or_default();
        process.namespace = (!host_network).then(|| self.plan.cluster.namespace(self.n));
        process.name = format!("{}-{}", process.name, self.n);
        process
    }

    fn port(&self, name: &str) -> anyhow::Result<u16> {
        self.plan.ports.get(&format!("{name}-{}", self.n))
    }

    fn config(&self) -> anyhow::Result<NodeConfig> {
        let Plan { state, cluster, pki, .. } = self.plan;
        let (name, address, host) = (self.name(), self.address(), cluster.host_address());
        Ok(NodeConfig {
            directory: state.node_dir(self.n),
            kubelet_dir: state.node_dir(self.n).join("kubelet"),
            socket: self.socket(),
            binaries: self.plan.binaries.clone(),
            cluster_id: cluster.id.clone(),
            cgroup: cluster.cgroup(self.n),
            health_address: address,
            ports: Ports {
                stream: self.port("containerd-stream")?,
                kubelet: self.port("kubelet")?,
                kubelet_health: self.port("kubelet-health")?,
                proxy: self.port("proxy")?,
                network: self.port("network")?,
                local_path: self.port("local-path")?,
            },
            containerd: self.plan.containerd.clone(),
            apparmor: true,
            common_flags: self.plan.common_flags(),
            kubelet_client_flags: self.plan.client_flags(&Identity::kubelet(&name), host)?,
            proxy_client_flags: self.plan.client_flags(&Identity::proxy(), host)?,
            network_client_flags: self.plan.client_flags(&Identity::network(), host)?,
            local_path_client_flags: self.plan.client_flags(&Identity::local_path(), host)?,
            serving_cert: Some(pki.issue(&Identity::kubelet_server(&name, &[address.to_string()]))?),
            client_ca: pki.ca_file(CaName::Cluster),
            name,
            address,
        })
    }

    /// Writes containerd's configuration and returns its process.
    pub(crate) fn containerd(&self) -> anyhow::Result<Process> {
        Ok(self.on_node(self.config()?.containerd()?))
    }

    pub(crate) fn network(&self) -> anyhow::Result<Process> {
        Ok(self.on_node(self.config()?.network()))
    }

    /// Adds the node to the cloud-controller's inventory, where it stays until `down --node` removes it.
    pub(crate) fn register(&self) -> anyhow::Result<()> {
        let entry = inventory::Entry { address: self.address(), proxy_health_port: self.port("proxy")? };
        inventory::register(&self.plan.state.inventory_dir(), &self.name(), entry)
    }

    pub(crate) fn kubelet(&self, has_cloud_controller: bool) -> anyhow::Result<Process> {
        if has_cloud_controller {
            self.register()?;
        }
        let mut kubelet = self.config()?.kubelet(has_cloud_controller);
        let resolv_conf = super::loopback::write_resolv_conf(self.plan)?;
        kubelet.arguments.extend(resolv_conf.map(|file| format!("--resolv-conf={}", file.display())));
        // It sends the node's heartbeats.
        kubelet.niceness = HIGH_PRIORITY;
        Ok(self.on_node(kubelet))
    }

    pub(crate) fn local_path(&self, default_storage_class: bool) -> anyhow::Result<Process> {
        let mut provisioner = self.config()?.local_path();
        provisioner.arguments.push(format!("--default-storage-class={default_storage_class}"));
        Ok(self.on_node(provisioner))
    }

    pub(crate) fn proxy(&self, mode: ProxyMode) -> anyhow::Result<Process> {
        let mut proxy = self.config()?.proxy();
        proxy.arguments.push(format!("--proxy-mode={mode}"));
        if mode == ProxyMode::Iptables {
            // This mode's default would open the node ports on every interface of the user's machine.
            proxy.arguments.push("--nodeport-addresses=primary".to_owned());
        }
        Ok(self.on_node(proxy))
    }
}
