//! What the agent needs to follow a control plane of several machines.

use std::{collections::BTreeMap, net::Ipv4Addr, path::PathBuf};

use serde::{Deserialize, Serialize};

use crate::{Machine, Role, Spec, spec::AddressRange};

/// The ConfigMap in `kube-system` that lists the control plane's machines. Each key is a name, and its value a
/// [`Server`] as JSON.
pub const CONFIG_MAP: &str = "trireme-control-plane";
/// The port at which the agents of a control plane's machines reach each other.
pub const AGENT_PORT: u16 = 6445;
/// The loopback ports of a joined node's balancer, for REST and gRPC.
pub(crate) const BALANCER_PORTS: [u16; 2] = [10_267, 10_268];

/// A machine of the control plane, as it has registered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Server {
    /// The address at which other machines reach it.
    pub address: Ipv4Addr,
    /// Its API server's REST port.
    pub port: u16,
    /// Its API server's gRPC port.
    pub resources_port: u16,
    /// Its failure domain.
    pub zone: Option<String>,
}

/// The settings of the agent's failover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Failover {
    /// The credentials with which it reads the [`CONFIG_MAP`], Services and EndpointSlices.
    pub kubeconfig: PathBuf,
    /// The cluster's CA.
    pub ca: PathBuf,
    /// This machine's address, if the control plane has several and this is one.
    pub own_address: Option<Ipv4Addr>,
    /// The balancer through which a joined node reaches the API servers.
    pub balancer: Option<Balancer>,
    /// The API's virtual address, which one healthy machine holds.
    pub api_address: Option<Ipv4Addr>,
    /// The load balancers' addresses, each of which one healthy machine holds.
    pub pool: Option<AddressRange>,
}

/// A balancer on the loopback interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Balancer {
    /// Its ports for REST and gRPC.
    pub ports: [u16; 2],
    /// The `HOST:PORT` for each with which the node joined. They are used while no registered server is ready.
    pub fallback: [Option<String>; 2],
}

impl Server {
    /// Parses the data of the [`CONFIG_MAP`], and skips invalid entries.
    #[must_use]
    pub fn parse_all(data: &BTreeMap<String, String>) -> BTreeMap<String, Self> {
        data.iter().filter_map(|(name, text)| Some((name.clone(), serde_json::from_str(text).ok()?))).collect()
    }
}

impl Failover {
    /// `None` if the machine has nothing to fail over.
    pub(crate) fn plan(spec: &Spec, machine: &Machine) -> Option<Self> {
        let kubeconfig = |file: &str| machine.pki.join(format!("{file}.kubeconfig"));
        let mut failover = Self {
            kubeconfig: kubeconfig("proxy"),
            ca: machine.pki.join("ca.crt"),
            own_address: None,
            balancer: None,
            api_address: spec.api.address,
            pool: spec.network.load_balancer_pool,
        };
        match &machine.role {
            Role::ControlPlane(host) => failover.own_address = host.member.as_ref().map(|member| member.address),
            Role::Worker(worker) if worker.has_balancer() => {
                let authority = |url: &str| url.trim_start_matches("https://").trim_end_matches('/').to_owned();
                let fallback = [Some(authority(&worker.server)), worker.resources_endpoint.as_deref().map(authority)];
                failover.balancer = Some(Balancer { ports: BALANCER_PORTS, fallback });
                failover.kubeconfig = kubeconfig(&format!("kubelet-{}", machine.nodes.get(&1)?.name));
            }
            Role::Worker(_) | Role::Container(_) => {}
        }
        (failover.balancer.is_some() || failover.own_address.is_some() || failover.announces()).then_some(failover)
    }

    /// Whether there are addresses to hold.
    #[must_use]
    pub fn announces(&self) -> bool {
        self.api_address.is_some() || self.pool.is_some()
    }

    /// Whether the address is the API's or in the pool.
    #[must_use]
    pub fn is_virtual(&self, address: Ipv4Addr) -> bool {
        self.api_address == Some(address) || self.pool.is_some_and(|pool| pool.contains(address))
    }
}
