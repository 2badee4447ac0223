//! The released interface for IPv4, which converts to and from the types that serve both families. The proxy itself
//! does not use it. Each module here extends the public module that it is named after.

pub(crate) mod conntrack;
pub(crate) mod plan;
pub mod view;

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use trireme_machinery::cidr::Cidr;

pub(crate) mod ruleset {
    use crate::ruleset::{Ruleset, rewrite_script, update_script};

    /// A script that replaces an IPv4 table with `base` and `desired` atomically.
    #[must_use]
    pub fn rewrite(table: &str, base: &[String], desired: &Ruleset) -> String {
        rewrite_script(&format!("ip {table}"), base, desired)
    }

    /// A script that turns an IPv4 table from `current` into `desired`; empty if they are equal.
    #[must_use]
    pub fn update(table: &str, current: &Ruleset, desired: &Ruleset) -> String {
        update_script(&format!("ip {table}"), current, desired)
    }
}

mod sync {
    use std::time::Duration;

    use super::plan::Options;
    use super::view::NodeView;
    use crate::family::Family;
    use crate::sync::{Progress, Stores, Syncer};

    impl Stores {
        /// The current view of this node, with its IPv4 addresses.
        #[must_use]
        pub fn node(&self) -> NodeView {
            NodeView::from_model(self.node_view(Family::Ipv4))
        }
    }

    impl Syncer {
        /// A syncer for IPv4 in nftables mode, whose first sync replaces whatever rules it finds.
        #[must_use]
        pub fn new(options: Options, stores: Stores, trace_window: Duration, progress: Progress) -> Self {
            Self::for_families(vec![options.to_model()], stores, trace_window, progress)
        }
    }
}

fn narrow(address: IpAddr) -> Option<Ipv4Addr> {
    if let IpAddr::V4(address) = address { Some(address) } else { None }
}

fn narrow_all(addresses: Vec<IpAddr>) -> Vec<Ipv4Addr> {
    addresses.into_iter().filter_map(narrow).collect()
}

fn widen_all(addresses: &[Ipv4Addr]) -> Vec<IpAddr> {
    addresses.iter().copied().map(IpAddr::V4).collect()
}

fn widen_ranges(ranges: &[Cidr]) -> Vec<IpNet> {
    ranges.iter().map(|range| IpNet::new_assert(range.first().into(), range.bits())).collect()
}
