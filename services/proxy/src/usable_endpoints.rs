//! Selects the endpoints that receive a service port's traffic.

use std::net::IpAddr;

use crate::model::{Endpoint, NodeView, ServicePort};

type Address = (IpAddr, u16);

/// The usable endpoints of a service port, by traffic policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UsableEndpoints {
    /// The endpoints for the `Cluster` traffic policy.
    pub(crate) cluster: Vec<Address>,
    /// The endpoints on this node, for the `Local` traffic policy.
    pub(crate) local: Vec<Address>,
    /// Whether any node has a usable endpoint. Traffic that may not use it is dropped rather than rejected.
    pub(crate) has_any: bool,
}

impl UsableEndpoints {
    /// The ready endpoints or, if there are none, the terminating ones that are still serving.
    pub(crate) fn new(port: &ServicePort, node: &NodeView) -> Self {
        let usable = |endpoint: &Endpoint| endpoint.ready || (endpoint.serving && endpoint.terminating);
        Self {
            cluster: in_zone(port, node).unwrap_or_else(|| ready_or_terminating(port, |_| true)),
            local: ready_or_terminating(port, |endpoint| endpoint.local),
            has_any: port.endpoints.values().any(usable),
        }
    }
}

fn ready_or_terminating(port: &ServicePort, filter: impl Fn(&Endpoint) -> bool) -> Vec<Address> {
    let select = |is_eligible: fn(&Endpoint) -> bool| -> Vec<Address> {
        port.endpoints.iter().filter(|(_, e)| filter(e) && is_eligible(e)).map(|(address, _)| *address).collect()
    };
    let ready = select(|e| e.ready);
    if ready.is_empty() { select(|e| e.serving && e.terminating) } else { ready }
}

/// The ready endpoints hinted for this node's zone, if there are any and all ready endpoints have hints.
fn in_zone(port: &ServicePort, node: &NodeView) -> Option<Vec<Address>> {
    let zone = node.zone.as_ref()?;
    let mut ready = port.endpoints.iter().filter(|(_, endpoint)| endpoint.ready).peekable();
    ready.peek()?;
    let mut selected = Vec::new();
    for (address, endpoint) in ready {
        if endpoint.zones.is_empty() {
            return None;
        }
        if endpoint.zones.contains(zone) {
            selected.push(*address);
        }
    }
    (!selected.is_empty()).then_some(selected)
}
