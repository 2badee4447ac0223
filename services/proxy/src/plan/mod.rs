//! The pure planner: from service ports to rules.
//!
//! `planner` decides how each service port's traffic is routed, as a `Routing` that is the same in both proxy modes.
//! `nftables` and `iptables` only render that in their syntax. `incremental` keeps the result, and replans only the
//! Services that change. Each IP family has a plan of its own.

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
pub(crate) use nftables::base_commands;
pub(crate) use options::{NodePortAddresses, RuleOptions};
use planner::build_routing;
use routing::Routing;

#[cfg(test)]
use crate::model::{NodeView, ServicePort};
#[cfg(test)]
use crate::ruleset::Ruleset;

/// The contents of the nftables table for these service ports on this node.
#[cfg(test)]
pub(crate) fn full_ruleset(ports: &[ServicePort], node: &NodeView, options: &RuleOptions) -> Ruleset {
    let mut table = nftables::service_rules(ports, node, options, |_| true);
    table.elements.extend(nftables::node_rules(node, options).elements);
    table
}
