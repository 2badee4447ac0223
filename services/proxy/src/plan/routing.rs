//! How Service traffic is routed, independent of the proxy mode.
//!
//! A packet's [`Frontend`] selects the chain of a service port. That chain marks the packet for masquerading if the
//! reply would not otherwise return through this node, and picks an endpoint, whose chain rewrites the destination.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use sha2::{Digest as _, Sha256};

use crate::model::Protocol;

/// The part of the rules that depends on Services and on the Node.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    /// The addresses that serve node ports, unless those are configured as ranges.
    pub(super) node_port_ips: BTreeSet<IpAddr>,
    /// A connection to one of these that no chain has translated is rejected.
    pub(super) cluster_ips: BTreeSet<IpAddr>,
    /// The first chain of each frontend that has endpoints.
    pub(super) dispatch: BTreeMap<Frontend, Chain>,
    /// What happens to a connection that no chain has translated, because it has no endpoint.
    pub(super) rejections: BTreeMap<Frontend, Rejection>,
    /// The load balancer addresses that only some clients may use.
    pub(super) firewalls: BTreeMap<Frontend, Firewall>,
    pub(super) chains: BTreeMap<Chain, Vec<Rule>>,
}

/// Where clients reach a service port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Frontend {
    /// `None` for a node port.
    pub(super) address: Option<IpAddr>,
    pub(super) protocol: Protocol,
    pub(super) port: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    /// The service port has no endpoint.
    Reject,
    /// Only other nodes have endpoints, so a load balancer's retry may succeed there.
    Drop,
}

#[derive(Clone, Debug)]
pub(super) struct Firewall {
    pub(super) chain: Chain,
    pub(super) sources: Vec<IpNet>,
}

/// Identifies a chain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Chain {
    pub(super) kind: ChainKind,
    /// The service port, and the endpoint if it is an endpoint's chain.
    pub(super) subject: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ChainKind {
    /// Picks among the cluster's endpoints.
    Service,
    /// Picks among this node's endpoints.
    Local,
    /// Receives the traffic of node ports, external IPs and load balancers.
    External,
    Endpoint,
    Firewall,
}

impl Chain {
    /// Keeps names unique when they are truncated to the kernel's limit.
    pub(super) fn hash(&self) -> String {
        hex::encode(Sha256::digest(self.subject.as_bytes()))
    }
}

#[derive(Clone, Debug)]
pub(super) enum Rule {
    /// Marks packets from this source for masquerading.
    Masquerade(Source),
    /// Marks packets to this cluster IP for masquerading.
    MasqueradeClusterIp {
        frontend: Frontend,
        except_from_pods: bool,
    },
    /// Continues in another chain with packets from this source.
    Goto(Source, Chain),
    /// Continues in an endpoint's chain if the client has used it within the affinity timeout.
    FollowAffinity {
        endpoint: Chain,
        seconds: u32,
    },
    /// Continues in one of these endpoints' chains, picked at random.
    Balance(Vec<Chain>),
    /// Records that the client uses this chain's endpoint.
    RecordAffinity {
        seconds: u32,
    },
    Dnat(Protocol, SocketAddr),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Source {
    Any,
    /// The cluster CIDRs.
    Pods,
    /// This node's own addresses.
    Node,
    Address(IpAddr),
}
