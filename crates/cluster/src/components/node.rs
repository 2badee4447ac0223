//! The flags of a node's processes.

use std::{net::IpAddr, path::Path};

use anyhow::ensure;
use trireme_pki::{CaName, Identity};

use crate::{
    CniDirectories, ReadinessCheck, Role, containerd, node_paths,
    planner::Builder,
    spec::{CLUSTER_DOMAIN, DEFAULT_POD_CIDR, ProxyMode},
};

pub(super) fn containerd(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    let (node, machine) = (b.node()?, b.machine);
    let (directory, cni) = (node.directory.join("containerd"), CniDirectories::of(b.spec, machine, node));
    let (name, text) = b.spec.containerd.configuration(&containerd::Node {
        root: &directory.join("root"),
        socket: &node.socket,
        cni: &cni.configuration,
        cni_plugins: &cni.plugins,
        stream_port: b.port("containerd-stream")?,
        // A container must not load profiles into its host's kernel, and an ordinary user cannot.
        apparmor: !matches!(machine.role, Role::Container(_)) && !machine.is_rootless,
        overlay: node.has_overlay,
        can_lower_oom_score: machine.can_lower_oom_score,
    })?;
    let file = b.file(directory.join(name), text);
    b.run_installed("containerd");
    b.path("config", file);
    b.flag("log-level", "warn");
    Ok(ReadinessCheck::Socket(node.socket.clone()))
}

/// Adds the flags that every service of a node takes.
fn connect(b: &mut Builder<'_>, identity: Identity) -> anyhow::Result<()> {
    b.connect(identity)?;
    b.flag("hostname-override", &b.node()?.name);
    Ok(())
}

pub(super) fn network(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    let is_proxy = matches!(&b.machine.role, Role::Container(container) if !container.has_network_identity);
    connect(b, if is_proxy { Identity::proxy() } else { Identity::network() })?;
    let [pods, _] = b.spec.network.ranges()?;
    let (node, machine) = (b.node()?, b.machine);
    let configuration = CniDirectories::of(b.spec, machine, node).configuration;
    b.flags(&network_flags(&node.directory, [&configuration, &machine.cni_plugins], &machine.id, &pods.to_string()));
    b.health("network")
}

pub(super) fn kubelet(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    let (node, machine) = (b.node()?, b.machine);
    let socket = b.spec.components.runtime_socket().unwrap_or(&node.socket);
    if b.spec.is_disabled("containerd") {
        ensure!(node.namespace.is_none(), "an external container runtime needs a node that uses the host's network");
        let has_options = b.spec.images.is_some() || b.spec.containerd.has_own_options();
        ensure!(!has_options, "--images, --registry-hosts and --runtime-handler do not apply to an external runtime");
    }
    // It exits if its runtime is unavailable.
    b.process.requires = Some(ReadinessCheck::Socket(socket.to_owned()));
    connect(b, Identity::kubelet(&node.name))?;
    let addresses = Vec::from_iter(node.internal_ips(&b.spec.network)?.iter().map(IpAddr::to_string));
    b.flag("node-ip", addresses.join(","));
    b.path("root-dir", &node.kubelet_dir);
    if b.spec.docker_login {
        b.path("docker-config", machine.root.join(crate::spec::DOCKER_LOGIN_FILE));
    }
    b.path("local-path-dir", node.directory.join("local-path"));
    b.path("pod-log-dir", node_paths::pod_logs(node));
    for (standard, actual) in node_paths::moved(b.spec, machine, node) {
        b.flag("host-path", format!("{standard}={}", actual.display()));
    }
    b.path("pod-manifest-path", node.directory.join("manifests"));
    b.flag("container-runtime-endpoint", format!("unix://{}", socket.display()));
    b.flag("cgroup-root", &node.cgroup);
    b.flag("cgroup-driver", b.spec.containerd.cgroup_driver.name());
    b.flag("port", b.port("kubelet")?);
    // Nodes may share a machine; their health is checked at --health-bind-address.
    b.flag("healthz-port", 0);
    b.flag("table-suffix", &b.machine.id);
    b.ca("client-ca-file", CaName::Cluster);
    b.flag("cluster-dns", cluster_dns(b)?);
    b.flag("cluster-domain", CLUSTER_DOMAIN);
    node.resolv_conf.iter().for_each(|file| b.path("resolv-conf", file));
    if matches!(machine.role, Role::Worker(_)) {
        b.flags(&["--rotate-certificates=true", "--rotate-server-certificates=true"]);
    } else {
        let identity = Identity::kubelet_server(&node.name, &addresses);
        b.certificate_flags(["tls-cert-file", "tls-private-key-file"], identity);
    }
    let has_other_machines = match &machine.role {
        Role::ControlPlane(host) => host.member.is_some() && b.n == 1,
        role => matches!(role, Role::Worker(_)),
    };
    if has_other_machines {
        b.agent_command();
    }
    if machine.is_shared() {
        // Such a disk is often nearly full, and loaded images cannot be pulled again.
        b.flag("shared-disk", true);
    }
    node.allocatable.iter().for_each(|(resource, amount)| b.flag("allocatable", format!("{resource}={amount}")));
    // A pool has zones of its own.
    for zone in b.spec.zone.iter().filter(|_| node.allocatable.is_empty()) {
        b.flag("node-labels", format!("topology.kubernetes.io/zone={zone}"));
    }
    // A kubelet that waits for a cloud-controller would keep its taint forever without one.
    let has_cloud_controller = match &machine.role {
        Role::ControlPlane(host) => machine.runs("cloud-controller") && host.member.is_none(),
        Role::Worker(_) => false,
        Role::Container(container) => container.has_cloud_controller,
    };
    if has_cloud_controller && !b.spec.is_disabled("cloud-controller") || b.spec.components.has_cloud_provider() {
        b.flag("cloud-provider", "external");
    }
    b.health("kubelet-health")
}

pub(super) fn proxy(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    let [pods, _] = b.spec.network.ranges()?;
    connect(b, Identity::proxy())?;
    b.flags(&proxy_flags(&b.machine.id, &pods.to_string()));
    match b.spec.network.proxy_mode {
        ProxyMode::Nftables if b.machine.control_plane().is_none() => {}
        ProxyMode::Nftables => b.flag("proxy-mode", "nftables"),
        // This mode's default would open the node ports on every interface of the user's machine.
        ProxyMode::Iptables => b.flags(&["--proxy-mode=iptables", "--nodeport-addresses=primary"]),
    }
    b.flag("conntrack-tcp-timeout-close-wait", "1h");
    // Elsewhere its health endpoint is at kube-proxy's port already.
    if b.machine.control_plane().is_some() {
        b.flags(&["--localhost-endpoints"]);
    }
    b.health("proxy")
}

pub(super) fn local_path(b: &mut Builder<'_>) -> anyhow::Result<ReadinessCheck> {
    connect(b, Identity::local_path())?;
    b.path("local-path-dir", b.node()?.directory.join("local-path"));
    let is_set_by_user = b.spec.setting("local-path", "default-storage-class").is_some();
    match &b.machine.role {
        Role::ControlPlane(_) => b.flag("default-storage-class", b.spec.default_storage_class),
        // The control plane's own nodes decide whether the class exists.
        Role::Worker(worker) if !worker.is_self_contained && !is_set_by_user => b.flag("manage-storage-class", false),
        Role::Worker(_) | Role::Container(_) => {}
    }
    b.health("local-path")
}

pub(super) fn cluster_dns(b: &Builder<'_>) -> anyhow::Result<IpAddr> {
    match &b.machine.role {
        Role::Worker(worker) => Ok(worker.cluster_dns),
        Role::ControlPlane(_) | Role::Container(_) => b.spec.network.service_address(10),
    }
}

/// The flags that identify what the network agent owns.
fn network_flags(
    node_directory: &Path,
    [configuration, cni_plugins]: [&Path; 2],
    id: &str,
    pod_cidr: &str,
) -> Vec<String> {
    vec![
        format!("--cni-conf-dir={}", configuration.display()),
        format!("--cni-bin-dir={}", cni_plugins.display()),
        format!("--ipam-dir={}", node_directory.join("ipam").display()),
        format!("--instance={id}"),
        format!("--cluster-cidr={pod_cidr}"),
    ]
}

/// The flags that identify what the proxy owns.
fn proxy_flags(id: &str, pod_cidr: &str) -> Vec<String> {
    vec![format!("--cluster-cidr={pod_cidr}"), format!("--table-suffix={id}")]
}

/// The services and arguments that remove the interfaces and rules of a node in the host's network. They are found by
/// the cluster's ID, so this works after the specification was deleted. `cni` has the directories of the configuration
/// and the plugins.
#[must_use]
pub fn cleanup_commands(node_directory: &Path, cni: [&Path; 2], id: &str) -> [(&'static str, Vec<String>); 2] {
    let cleanup = |arguments: Vec<String>| [arguments, vec!["--cleanup".to_owned()]].concat();
    [
        ("trireme-network", cleanup(network_flags(node_directory, cni, id, DEFAULT_POD_CIDR))),
        ("trireme-proxy", cleanup(proxy_flags(id, DEFAULT_POD_CIDR))),
    ]
}
