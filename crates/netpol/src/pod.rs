//! The parts of Pods and Namespaces that policies refer to.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::Value;
use trireme_machinery::tree;

use crate::port::{self, Port, PortRange, Protocol};

/// An object's labels.
pub type Labels = BTreeMap<String, String>;

/// The labels of each namespace, by name. No `namespaceSelector` matches a namespace that is missing here.
pub type Namespaces = BTreeMap<String, Labels>;

/// The labels of an object of any kind.
#[must_use]
pub fn labels(object: &Value) -> Labels {
    let entries = tree::map(object, &["metadata", "labels"]).into_iter().flatten();
    entries.map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned())).collect()
}

/// The addresses of a Pod object: at most one of each family, the primary first.
fn pod_ips(pod: &Value) -> Vec<IpAddr> {
    let entries = tree::list(pod, &["status", "podIPs"]).iter().map(|entry| tree::text(entry, &["ip"]));
    let mut addresses: Vec<IpAddr> = Vec::new();
    for address in entries.chain([tree::text(pod, &["status", "podIP"])]).filter_map(|ip| ip.parse::<IpAddr>().ok()) {
        if addresses.iter().all(|other| other.is_ipv4() != address.is_ipv4()) {
            addresses.push(address);
        }
    }
    addresses
}

/// A Pod on the Pod network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its node; empty until it is scheduled.
    pub node: String,
    /// Its labels.
    pub labels: Labels,
    /// Its addresses, once the kubelet has reported them: at most one of each family, the primary first.
    pub addresses: Vec<IpAddr>,
    /// Its containers' named ports.
    pub named_ports: Vec<(String, PortRange)>,
}

impl Pod {
    /// `None` for a Pod that policies neither isolate nor match: one on the host's network, whose traffic is its
    /// node's, or a finished one, whose address may already belong to another Pod.
    #[must_use]
    pub fn parse(pod: &Value) -> Option<Self> {
        let is_finished = matches!(tree::text(pod, &["status", "phase"]), "Succeeded" | "Failed");
        if is_finished || pod["spec"]["hostNetwork"] == true {
            return None;
        }
        let is_sidecar = |container: &&Value| container["restartPolicy"] == "Always";
        let sidecars = tree::list(pod, &["spec", "initContainers"]).iter().filter(is_sidecar);
        let containers = tree::list(pod, &["spec", "containers"]).iter().chain(sidecars);
        let ports = containers.flat_map(|container| tree::list(container, &["ports"]));
        Some(Self {
            namespace: tree::text(pod, &["metadata", "namespace"]).to_owned(),
            name: tree::text(pod, &["metadata", "name"]).to_owned(),
            node: tree::text(pod, &["spec", "nodeName"]).to_owned(),
            labels: labels(pod),
            addresses: pod_ips(pod),
            named_ports: ports.filter_map(named_port).collect(),
        })
    }

    /// Resolves `port` to numbers, with this Pod as the destination.
    #[must_use]
    pub fn resolve(&self, port: &Port) -> Option<PortRange> {
        match port {
            Port::Numbered(range) => Some(*range),
            Port::Named(protocol, port_name) => {
                let found =
                    self.named_ports.iter().find(|(name, port)| name == port_name && port.protocol == *protocol);
                found.map(|(_, port)| *port)
            }
        }
    }
}

fn named_port(port: &Value) -> Option<(String, PortRange)> {
    let range = PortRange::single(Protocol::from_port(port)?, port::number(&port["containerPort"])?);
    Some((port["name"].as_str()?.to_owned(), range))
}
