//! The cleanup of conntrack entries, for IPv4.

use std::net::Ipv4Addr;

use super::view::{NodeView, ServicePort};
use crate::Error;
use crate::conntrack::{Entry, UdpEndpoints, remove_stale};
use crate::family::Family;

/// A conntrack entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flow {
    /// The client.
    pub source: (Ipv4Addr, u16),
    /// The original destination.
    pub destination: (Ipv4Addr, u16),
    /// The destination after NAT.
    pub target: (Ipv4Addr, u16),
}

/// The addresses of UDP service ports, with the endpoints that may respond.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UdpServices(UdpEndpoints);

impl UdpServices {
    /// Collects the UDP ports among `ports`.
    #[must_use]
    pub fn new(ports: &[ServicePort], node: &NodeView) -> Self {
        let ports: Vec<_> = ports.iter().map(ServicePort::to_model).collect();
        Self(UdpEndpoints::new(&ports, &node.to_model()))
    }

    /// Whether no Service has a UDP port.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The flows that lead to no current endpoint, although their service port has one.
    #[must_use]
    pub fn stale(&self, flows: &[Flow]) -> Vec<Flow> {
        let is_stale = |flow: &&Flow| {
            let [source, destination, target] =
                [flow.source, flow.destination, flow.target].map(|(ip, port)| (ip.into(), port));
            !self.0.stale(&[Entry { source, destination, target }]).is_empty()
        };
        flows.iter().filter(is_stale).copied().collect()
    }
}

/// Removes the stale entries and returns their number.
///
/// # Errors
/// conntrack cannot be run.
pub async fn clean(services: &UdpServices) -> Result<usize, Error> {
    remove_stale(&services.0, Family::Ipv4).await
}
