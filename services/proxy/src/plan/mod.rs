//! The pure planner: from service ports to rules.
//!
//! `planner` decides how each service port's traffic is routed, as a `Routing` that is the same in both proxy modes.
//! `nftables` and `iptables` only render that in their syntax. `incremental` keeps the result, and replans only the
//! Services that change.

mod claims;
mod incremental;
pub(crate) mod iptables;
mod nftables;
mod options;
mod planner;
mod routing;
#[cfg(test)]
mod tests;

pub(crate) use incremental::Plan;
pub use nftables::base;
pub use options::{NodePorts, Options};
use planner::build_routing;
use routing::Routing;

use crate::ruleset::Ruleset;
use crate::view::{NodeView, ServicePort};

/// The contents of the nftables table for these service ports on this node.
#[must_use]
pub fn plan(ports: &[ServicePort], node: &NodeView, options: &Options) -> Ruleset {
    let mut table = nftables::service_rules(ports, node, options, |_| true);
    table.elements.extend(nftables::node_rules(node, options).elements);
    table
}
