//! The pure planner: from service ports to rules.
//!
//! `planner` decides how each service port's traffic is routed, as a `Routing` that is the same in both proxy modes.
//! `nftables` and `iptables` only render that in their syntax.

pub(crate) mod iptables;
pub(crate) mod nftables;
mod options;
mod planner;
mod routing;

pub use nftables::base;
pub use options::{NodePorts, Options};
pub(crate) use planner::route;
pub(crate) use routing::Routing;

use crate::ruleset::Ruleset;
use crate::view::{NodeView, ServicePort};

/// The contents of the nftables table for these service ports on this node.
#[must_use]
pub fn plan(ports: &[ServicePort], node: &NodeView, options: &Options) -> Ruleset {
    nftables::render(&route(ports, node, options), options)
}
