//! The facts about one machine that a plan depends on, besides the specification.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::PathBuf,
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use crate::network::{Network, bridge_ipv6};

/// A machine, as the command that starts it has found it.
#[derive(Debug, Clone)]
pub struct Machine {
    /// What it runs, and where its credentials come from.
    pub role: Role,
    /// The state directory.
    pub root: PathBuf,
    /// The cluster's ID, in the names of kernel objects that clusters on one host could share.
    pub id: String,
    /// The directory of keys and certificates.
    pub pki: PathBuf,
    /// The cluster's CA, as PEM.
    pub ca: String,
    /// The `trireme` binary.
    pub binary: PathBuf,
    /// Other projects' binaries that were found, by name.
    pub installed: BTreeMap<String, PathBuf>,
    /// The directory of the CNI plugins.
    pub cni_plugins: PathBuf,
    /// Whether processes may lower their OOM score.
    pub can_lower_oom_score: bool,
    /// Whether it runs in an ordinary user's namespaces.
    pub is_rootless: bool,
    /// Assigned ports by name. The others have their defaults.
    pub ports: BTreeMap<String, u16>,
    /// Its nodes by number.
    pub nodes: BTreeMap<u8, Node>,
    /// The components to plan.
    pub selected: BTreeSet<&'static str>,
    /// Components that are not planned, but keep running.
    pub retained: BTreeSet<&'static str>,
}

/// What a machine runs, and where its credentials come from.
#[derive(Debug, Clone)]
pub enum Role {
    /// A host of `trireme up`. It has the CAs' keys, and issues its certificates.
    ControlPlane(ControlPlane),
    /// A node of `trireme join`. It requests its certificates from the cluster.
    Worker(Worker),
    /// A node of `trireme node`. Its certificates and kubeconfigs are mounted.
    Container(Container),
}

/// The facts about a host of the control plane.
#[derive(Debug, Clone)]
pub struct ControlPlane {
    /// The first host's address on the bridge of its nodes.
    pub bridge_address: Ipv4Addr,
    /// Its place in a control plane of several machines.
    pub member: Option<Member>,
    /// The store's cluster token.
    pub store_token: String,
    /// The advertised peer URL of each store member.
    pub store_peer_urls: Vec<String>,
    /// The flags that give a service its database, by service.
    pub database_flags: BTreeMap<&'static str, Vec<String>>,
    /// The flags that name the loopback services to relay. Without any, no relay runs.
    pub relay_flags: Vec<String>,
}

/// One of several machines of a control plane. Each runs every service, with one store member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The name of the machine, and of its first Node.
    pub name: String,
    /// The address at which the other machines reach it.
    pub address: Ipv4Addr,
    /// Whether it has joined. Otherwise it is the first host, whose nodes are on a bridge.
    pub has_joined: bool,
    /// The machines that were there when it joined. It learns of later ones from them.
    pub peers: Vec<Ipv4Addr>,
    /// Whether its store member has started a new store, after the quorum was lost.
    pub has_recovered: bool,
}

/// The facts about a joined node.
#[derive(Debug, Clone)]
pub struct Worker {
    /// The API server's URL.
    pub server: String,
    /// Its gRPC endpoint.
    pub resources_endpoint: Option<String>,
    /// The cluster IP of DNS.
    pub cluster_dns: IpAddr,
    /// Whether the control plane has no nodes of its own, as with the Helm chart. The joined nodes then run DNS and
    /// install the default StorageClass.
    pub is_self_contained: bool,
}

/// The facts about a node in its own container.
#[derive(Debug, Clone, Default)]
pub struct Container {
    /// The API server's gRPC endpoint.
    pub resources_endpoint: Option<String>,
    /// Whether the cloud-controller initializes the node.
    pub has_cloud_controller: bool,
    /// Whether the network agent has an identity of its own. The first release gave it the proxy's.
    pub has_network_identity: bool,
}

/// A node of a machine.
#[derive(Debug, Clone)]
pub struct Node {
    /// The Node's name.
    pub name: String,
    /// Its IPv4 address, which is an InternalIP unless the cluster has only IPv6.
    pub address: Ipv4Addr,
    /// Its IPv6 address, if it has one.
    pub ipv6_address: Option<Ipv6Addr>,
    /// Its network namespace, unless it uses the machine's.
    pub namespace: Option<String>,
    /// The parent of its directories.
    pub directory: PathBuf,
    /// The kubelet's root directory.
    pub kubelet_dir: PathBuf,
    /// The CRI socket. containerd's state directory is next to it.
    pub socket: PathBuf,
    /// The parent of its Pods' cgroups.
    pub cgroup: String,
    /// The resolver configuration for Pods, if they cannot use the machine's.
    pub resolv_conf: Option<PathBuf>,
    /// What it offers to Pods, by resource, if it belongs to a pool.
    pub allocatable: BTreeMap<String, String>,
    /// Whether overlayfs works in its directory.
    pub has_overlay: bool,
}

impl Machine {
    /// A machine without nodes or selected components.
    #[must_use]
    pub fn new(role: Role, root: PathBuf) -> Self {
        Self {
            role,
            id: String::new(),
            pki: root.join("pki"),
            root,
            ca: String::new(),
            binary: PathBuf::new(),
            installed: BTreeMap::new(),
            cni_plugins: PathBuf::new(),
            can_lower_oom_score: false,
            is_rootless: false,
            ports: BTreeMap::new(),
            nodes: BTreeMap::new(),
            selected: BTreeSet::new(),
            retained: BTreeSet::new(),
        }
    }

    /// Whether the component will be running.
    #[must_use]
    pub fn runs(&self, component: &str) -> bool {
        self.selected.contains(component) || self.retained.contains(component)
    }

    /// Whether its nodes share a developer's computer with other things.
    pub(crate) fn is_shared(&self) -> bool {
        match &self.role {
            Role::ControlPlane(host) => host.has_bridge(),
            Role::Worker(_) => false,
            Role::Container(_) => true,
        }
    }

    pub(crate) fn control_plane(&self) -> Option<&ControlPlane> {
        match &self.role {
            Role::ControlPlane(control_plane) => Some(control_plane),
            Role::Worker(_) | Role::Container(_) => None,
        }
    }
}

impl ControlPlane {
    /// A control plane without databases or a relay.
    #[must_use]
    pub fn new(bridge_address: Ipv4Addr, store_token: String, store_peer_urls: Vec<String>) -> Self {
        let (database_flags, relay_flags) = Default::default();
        Self { bridge_address, member: None, store_token, store_peer_urls, database_flags, relay_flags }
    }

    /// The address at which Pods and other machines reach this host's services.
    pub(crate) fn address(&self) -> Ipv4Addr {
        self.member.as_ref().map_or(self.bridge_address, |member| member.address)
    }

    /// The address at which Pods reach this host's services, in their primary family.
    pub(crate) fn service_endpoint(&self, network: &Network) -> IpAddr {
        if network.prefers_ipv6() { bridge_ipv6(self.bridge_address).into() } else { self.address().into() }
    }

    /// Whether its nodes are on a bridge. A machine that has joined is one node.
    pub(crate) fn has_bridge(&self) -> bool {
        self.member.as_ref().is_none_or(|member| !member.has_joined)
    }
}

impl Member {
    /// The host that the cluster was created on.
    #[must_use]
    pub fn first(address: Ipv4Addr) -> Self {
        Self { name: "node-1".to_owned(), address, has_joined: false, peers: Vec::new(), has_recovered: false }
    }

    /// A machine that joins these others.
    #[must_use]
    pub fn joining(name: String, address: Ipv4Addr, peers: Vec<Ipv4Addr>) -> Self {
        Self { name, address, has_joined: true, peers, has_recovered: false }
    }
}

impl Worker {
    /// A node of a control plane that has nodes of its own, and no gRPC endpoint.
    #[must_use]
    pub fn new(server: String, cluster_dns: IpAddr) -> Self {
        Self { server, resources_endpoint: None, cluster_dns, is_self_contained: false }
    }

    /// Whether the node reaches the API servers through its agent. The Helm chart has a Service for that.
    pub(crate) fn has_balancer(&self) -> bool {
        !self.is_self_contained
    }
}

impl Node {
    /// A node in the machine's network, with everything below `directory`.
    #[must_use]
    pub fn new(name: String, address: Ipv4Addr, directory: PathBuf, socket: PathBuf, cgroup: String) -> Self {
        let kubelet_dir = directory.join("kubelet");
        Self {
            name,
            address,
            ipv6_address: None,
            namespace: None,
            directory,
            kubelet_dir,
            socket,
            cgroup,
            resolv_conf: None,
            allocatable: BTreeMap::new(),
            has_overlay: true,
        }
    }

    /// Its InternalIPs: one for each of the cluster's families, the primary one first.
    ///
    /// # Errors
    /// The cluster has IPv6, and the node does not.
    pub fn internal_ips(&self, network: &Network) -> anyhow::Result<Vec<IpAddr>> {
        let [pods, _] = network.ranges()?;
        let ipv6 = || {
            let message = || format!("the cluster has IPv6, but the interface of {} has no IPv6 address", self.address);
            self.ipv6_address.map(IpAddr::V6).with_context(message)
        };
        pods.iter().map(|range| if range.addr().is_ipv4() { Ok(self.address.into()) } else { ipv6() }).collect()
    }

    /// The file with a joined node's client certificate and key, which its kubelet renews.
    #[must_use]
    pub fn client_certificate(&self) -> PathBuf {
        self.kubelet_dir.join("pki/kubelet-client-current.pem")
    }
}
