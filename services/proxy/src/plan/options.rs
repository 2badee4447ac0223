//! The flags that shape the rules.

use ipnet::IpNet;

use crate::family::Family;

/// The planner's configuration for one IP family. All ranges in it are of that family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RuleOptions {
    pub(crate) family: Family,
    /// The name of the nftables table. The names of the iptables chains are derived from it.
    pub(crate) table: String,
    /// The bit of the packet mark that requests masquerading.
    pub(crate) masquerade_mark: u32,
    /// Masquerade all traffic to cluster IPs.
    pub(crate) masquerade_all: bool,
    /// The Pods' addresses; empty if unknown.
    pub(crate) cluster_cidrs: Vec<IpNet>,
    /// Where node ports are served.
    pub(crate) node_ports: NodePortAddresses,
}

impl RuleOptions {
    /// The table as nft commands name it, such as `ip6 kube-proxy`.
    pub(crate) fn nft_table(&self) -> String {
        format!("{} {}", self.family.nft_keyword(), self.table)
    }
}

/// The addresses that serve node ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NodePortAddresses {
    /// The Node's own addresses.
    Primary,
    /// The machine's addresses within these ranges.
    Within(Vec<IpNet>),
}

impl NodePortAddresses {
    pub(crate) fn ranges(&self) -> &[IpNet] {
        match self {
            Self::Primary => &[],
            Self::Within(ranges) => ranges,
        }
    }
}

/// Whether `--nodeport-addresses` excludes no address of a family. The list is empty if it had no range of that family.
pub(super) fn is_unrestricted(ranges: &[IpNet]) -> bool {
    ranges.is_empty() || ranges.iter().any(|range| range.prefix_len() == 0)
}
