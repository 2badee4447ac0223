//! The planner, for IPv4.

use trireme_machinery::cidr::Cidr;

use super::view::{NodeView, ServicePort};
use super::widen_ranges;
use crate::family::Family;
use crate::plan::{NodePortAddresses, RuleOptions, base_commands, full_ruleset};
use crate::ruleset::Ruleset;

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

impl Options {
    pub(super) fn to_model(&self) -> RuleOptions {
        RuleOptions {
            family: Family::Ipv4,
            table: self.table.clone(),
            masquerade_mark: self.masquerade_mark,
            masquerade_all: self.masquerade_all,
            cluster_cidrs: widen_ranges(&self.cluster_cidrs),
            node_ports: match &self.node_ports {
                NodePorts::Primary => NodePortAddresses::Primary,
                NodePorts::Within(ranges) => NodePortAddresses::Within(widen_ranges(ranges)),
            },
        }
    }
}

/// The fixed part of the IPv4 table.
#[must_use]
pub fn base(options: &Options) -> Vec<String> {
    base_commands(&options.to_model())
}

/// The contents of the IPv4 table for these service ports on this node.
#[must_use]
pub fn plan(ports: &[ServicePort], node: &NodeView, options: &Options) -> Ruleset {
    let ports: Vec<_> = ports.iter().map(ServicePort::to_model).collect();
    full_ruleset(&ports, &node.to_model(), &options.to_model())
}
