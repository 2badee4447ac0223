//! The planner's view of Services and EndpointSlices: one entry per service port, with its endpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, Service, ServicePort as ApiPort};
use k8s_openapi::api::discovery::v1::EndpointSlice;

use crate::family::{Family, parse_cidr};

/// Label of a Service that another proxy handles.
const PROXY_NAME_LABEL: &str = "service.kubernetes.io/service-proxy-name";
/// Label of an EndpointSlice that names its Service.
pub(crate) const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
/// The cluster autoscaler's taint on a node that it is about to delete.
const TO_BE_DELETED_TAINT: &str = "ToBeDeletedByClusterAutoscaler";

/// A transport protocol. It displays as nft and iptables spell it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    fn parse(text: Option<&str>) -> Option<Self> {
        match text.unwrap_or("TCP") {
            "TCP" => Some(Self::Tcp),
            "UDP" => Some(Self::Udp),
            "SCTP" => Some(Self::Sctp),
            _ => None,
        }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        })
    }
}

/// Identifies a service port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct PortName {
    /// The Service's namespace.
    pub(crate) namespace: String,
    /// The Service's name.
    pub(crate) service: String,
    /// The port's name; empty if it has none.
    pub(crate) port: String,
    /// Its protocol.
    pub(crate) protocol: Protocol,
}

/// One port of a Service, in one IP family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServicePort {
    /// Its name.
    pub(crate) name: PortName,
    /// Its cluster IP.
    pub(crate) cluster_ip: IpAddr,
    /// The port at all of the Service's addresses.
    pub(crate) port: u16,
    /// Its node port.
    pub(crate) node_port: Option<u16>,
    /// Other addresses of the Service.
    pub(crate) external_ips: Vec<IpAddr>,
    /// Its load balancers' addresses.
    pub(crate) load_balancer_ips: Vec<IpAddr>,
    /// The clients that may use the load balancer; all if empty.
    pub(crate) source_ranges: Vec<IpNet>,
    /// The timeout of ClientIP session affinity.
    pub(crate) affinity_seconds: Option<u32>,
    /// `internalTrafficPolicy: Local`.
    pub(crate) internal_local: bool,
    /// `externalTrafficPolicy: Local`.
    pub(crate) external_local: bool,
    /// Its endpoints, by address and port.
    pub(crate) endpoints: BTreeMap<(IpAddr, u16), Endpoint>,
}

/// One endpoint of a service port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Endpoint {
    /// The endpoint accepts new connections.
    pub(crate) ready: bool,
    /// The endpoint can handle traffic, even if it is terminating.
    pub(crate) serving: bool,
    /// Its Pod is terminating.
    pub(crate) terminating: bool,
    /// The endpoint is on this node.
    pub(crate) local: bool,
    /// Its zone hints, if any.
    pub(crate) zones: BTreeSet<String>,
}

/// The parts of this Node that the rules depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeView {
    /// Its name.
    pub(crate) name: String,
    /// Its `InternalIP` addresses of one family.
    pub(crate) addresses: Vec<IpAddr>,
    /// Its zone.
    pub(crate) zone: Option<String>,
    /// Load balancers may send traffic here.
    pub(crate) eligible: bool,
}

impl NodeView {
    /// `node` is `None` until the node has registered.
    pub(crate) fn new(name: &str, node: Option<&Node>, family: Family) -> Self {
        let meta = node.map(|node| &node.metadata);
        let status = node.and_then(|node| node.status.as_ref());
        let spec = node.and_then(|node| node.spec.as_ref());
        let is_terminating = meta.is_some_and(|meta| meta.deletion_timestamp.is_some())
            || spec
                .into_iter()
                .flat_map(|spec| spec.taints.iter().flatten())
                .any(|taint| taint.key == TO_BE_DELETED_TAINT);
        let mut addresses: Vec<IpAddr> = status
            .into_iter()
            .flat_map(|status| status.addresses.iter().flatten())
            .filter(|address| address.type_ == "InternalIP")
            .filter_map(|address| family.parse_address(&address.address))
            .collect();
        addresses.sort_unstable();
        addresses.dedup();
        Self {
            name: name.to_owned(),
            addresses,
            zone: meta.and_then(|meta| meta.labels.as_ref()?.get("topology.kubernetes.io/zone").cloned()),
            eligible: !is_terminating,
        }
    }
}

/// The service ports that this proxy handles in one family, with their endpoints.
pub(crate) fn service_ports(
    services: &[Arc<Service>],
    slices: &[Arc<EndpointSlice>],
    node: &NodeView,
    family: Family,
) -> Vec<ServicePort> {
    let mut ports: BTreeMap<PortName, ServicePort> =
        services.iter().flat_map(|service| ports_of(service, family)).map(|port| (port.name.clone(), port)).collect();
    for slice in slices {
        add_endpoints(&mut ports, slice, node, family);
    }
    ports.into_values().collect()
}

fn ports_of(service: &Service, family: Family) -> Vec<ServicePort> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let labels = service.metadata.labels.as_ref();
    if spec.type_.as_deref() == Some("ExternalName")
        || labels.is_some_and(|labels| labels.contains_key(PROXY_NAME_LABEL))
    {
        return Vec::new();
    }
    let mut cluster_ips = spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip);
    // A headless Service has the cluster IP "None", which does not parse.
    let Some(cluster_ip) = cluster_ips.find_map(|ip| family.parse_address(ip)) else { return Vec::new() };
    let affinity_seconds = (spec.session_affinity.as_deref() == Some("ClientIP")).then(|| {
        let config = spec.session_affinity_config.as_ref().and_then(|config| config.client_ip.as_ref());
        config.and_then(|client| u32::try_from(client.timeout_seconds?).ok()).unwrap_or(10_800)
    });
    let load_balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let service_port = |port: &ApiPort| {
        Some(ServicePort {
            name: PortName {
                namespace: service.metadata.namespace.clone().unwrap_or_default(),
                service: service.metadata.name.clone().unwrap_or_default(),
                port: port.name.clone().unwrap_or_default(),
                protocol: Protocol::parse(port.protocol.as_deref())?,
            },
            cluster_ip,
            port: u16::try_from(port.port).ok()?,
            node_port: port.node_port.and_then(|port| u16::try_from(port).ok()).filter(|port| *port != 0),
            external_ips: spec.external_ips.iter().flatten().filter_map(|ip| family.parse_address(ip)).collect(),
            load_balancer_ips: load_balancer
                .into_iter()
                .flat_map(|status| status.ingress.iter().flatten())
                .filter(|ingress| ingress.ip_mode.as_deref() != Some("Proxy"))
                .filter_map(|ingress| family.parse_address(ingress.ip.as_ref()?))
                .collect(),
            source_ranges: spec
                .load_balancer_source_ranges
                .iter()
                .flatten()
                .filter_map(|range| parse_cidr(range.trim()))
                .filter(|range| family.has(range))
                .collect(),
            affinity_seconds,
            internal_local: spec.internal_traffic_policy.as_deref() == Some("Local"),
            external_local: spec.external_traffic_policy.as_deref() == Some("Local"),
            endpoints: BTreeMap::new(),
        })
    };
    spec.ports.iter().flatten().filter_map(service_port).collect()
}

fn add_endpoints(ports: &mut BTreeMap<PortName, ServicePort>, slice: &EndpointSlice, node: &NodeView, family: Family) {
    let Some(service) = slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_NAME_LABEL)) else {
        return;
    };
    if slice.address_type != family.name() || slice.metadata.deletion_timestamp.is_some() {
        return;
    }
    for port in slice.ports.iter().flatten() {
        let Some(protocol) = Protocol::parse(port.protocol.as_deref()) else { continue };
        let Some(number) = port.port.and_then(|port| u16::try_from(port).ok()) else { continue };
        let name = PortName {
            namespace: slice.metadata.namespace.clone().unwrap_or_default(),
            service: service.clone(),
            port: port.name.clone().unwrap_or_default(),
            protocol,
        };
        let Some(entry) = ports.get_mut(&name) else { continue };
        for endpoint in slice.endpoints.iter().flatten() {
            // All addresses of an endpoint belong to one Pod, so only the first is used.
            let Some(ip) = endpoint.addresses.first().and_then(|ip| family.parse_address(ip)) else { continue };
            let conditions = endpoint.conditions.clone().unwrap_or_default();
            let ready = conditions.ready.unwrap_or(true);
            let parsed = Endpoint {
                ready,
                serving: conditions.serving.unwrap_or(ready),
                terminating: conditions.terminating.unwrap_or(false),
                local: endpoint.node_name.as_deref() == Some(node.name.as_str()),
                zones: endpoint
                    .hints
                    .iter()
                    .flat_map(|hints| hints.for_zones.iter().flatten())
                    .map(|zone| zone.name.clone())
                    .collect(),
            };
            // Two slices may hold the same endpoint while it moves between them; the ready copy wins.
            let existing = entry.endpoints.entry((ip, number)).or_default();
            if !existing.ready || parsed.ready {
                *existing = parsed;
            }
        }
    }
}
