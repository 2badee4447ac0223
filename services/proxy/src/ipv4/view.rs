//! The planner's view of IPv4 Services and EndpointSlices: one entry per service port, with its endpoints.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use trireme_machinery::cidr::Cidr;

use super::{narrow, narrow_all, widen_all, widen_ranges};
use crate::family::Family;
use crate::model;

pub use crate::model::{Endpoint, PortName, Protocol};

/// One port of a Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServicePort {
    /// Its name.
    pub name: PortName,
    /// Its cluster IP.
    pub cluster_ip: Ipv4Addr,
    /// The port at all of the Service's addresses.
    pub port: u16,
    /// Its node port.
    pub node_port: Option<u16>,
    /// Other addresses of the Service.
    pub external_ips: Vec<Ipv4Addr>,
    /// Its load balancers' addresses.
    pub load_balancer_ips: Vec<Ipv4Addr>,
    /// The clients that may use the load balancer; all if empty.
    pub source_ranges: Vec<Cidr>,
    /// The timeout of ClientIP session affinity.
    pub affinity_seconds: Option<u32>,
    /// `internalTrafficPolicy: Local`.
    pub internal_local: bool,
    /// `externalTrafficPolicy: Local`.
    pub external_local: bool,
    /// Its endpoints, by address and port.
    pub endpoints: BTreeMap<(Ipv4Addr, u16), Endpoint>,
}

/// The parts of this Node that the rules depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeView {
    /// Its name.
    pub name: String,
    /// Its IPv4 `InternalIP` addresses.
    pub addresses: Vec<Ipv4Addr>,
    /// Its zone.
    pub zone: Option<String>,
    /// Load balancers may send traffic here.
    pub eligible: bool,
}

impl NodeView {
    /// `node` is `None` until the node has registered.
    #[must_use]
    pub fn new(name: &str, node: Option<&Node>) -> Self {
        Self::from_model(model::NodeView::new(name, node, Family::Ipv4))
    }

    pub(super) fn from_model(model::NodeView { name, addresses, zone, eligible }: model::NodeView) -> Self {
        Self { name, addresses: narrow_all(addresses), zone, eligible }
    }

    pub(super) fn to_model(&self) -> model::NodeView {
        let Self { name, addresses, zone, eligible } = self.clone();
        model::NodeView { name, addresses: widen_all(&addresses), zone, eligible }
    }
}

impl ServicePort {
    fn from_model(port: model::ServicePort) -> Option<Self> {
        let endpoints = port.endpoints.into_iter();
        Some(Self {
            name: port.name,
            cluster_ip: narrow(port.cluster_ip)?,
            port: port.port,
            node_port: port.node_port,
            external_ips: narrow_all(port.external_ips),
            load_balancer_ips: narrow_all(port.load_balancer_ips),
            source_ranges: port.source_ranges.iter().filter_map(|range| range.to_string().parse().ok()).collect(),
            affinity_seconds: port.affinity_seconds,
            internal_local: port.internal_local,
            external_local: port.external_local,
            endpoints: endpoints.filter_map(|((ip, port), endpoint)| Some(((narrow(ip)?, port), endpoint))).collect(),
        })
    }

    pub(super) fn to_model(&self) -> model::ServicePort {
        let endpoints = self.endpoints.iter();
        model::ServicePort {
            name: self.name.clone(),
            cluster_ip: self.cluster_ip.into(),
            port: self.port,
            node_port: self.node_port,
            external_ips: widen_all(&self.external_ips),
            load_balancer_ips: widen_all(&self.load_balancer_ips),
            source_ranges: widen_ranges(&self.source_ranges),
            affinity_seconds: self.affinity_seconds,
            internal_local: self.internal_local,
            external_local: self.external_local,
            endpoints: endpoints.map(|(&(ip, port), endpoint)| ((ip.into(), port), endpoint.clone())).collect(),
        }
    }
}

/// The IPv4 service ports that this proxy handles, with their endpoints.
#[must_use]
pub fn service_ports(services: &[Arc<Service>], slices: &[Arc<EndpointSlice>], node: &NodeView) -> Vec<ServicePort> {
    let ports = model::service_ports(services, slices, &node.to_model(), Family::Ipv4);
    ports.into_iter().filter_map(ServicePort::from_model).collect()
}
