//! The flags that shape the rules.

use trireme_machinery::cidr::Cidr;

/// The planner's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The name of the nftables table. The names of the iptables chains are derived from it.
    pub table: String,
    /// The bit of the packet mark that requests masquerading.
    pub masquerade_mark: u32,
    /// Masquerade all traffic to cluster IPs.
    pub masquerade_all: bool,
    /// The Pods' addresses; empty if unknown.
    pub cluster_cidrs: Vec<Cidr>,
    /// Where node ports are served.
    pub node_ports: NodePorts,
}

/// The addresses that serve node ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodePorts {
    /// The Node's own addresses.
    Primary,
    /// The machine's addresses within these ranges.
    Within(Vec<Cidr>),
}

/// Whether `--nodeport-addresses` excludes no IPv4 address. The list is empty if it had only IPv6 ranges.
pub(super) fn is_unrestricted(ranges: &[Cidr]) -> bool {
    ranges.is_empty() || ranges.iter().any(|range| range.bits() == 0)
}
