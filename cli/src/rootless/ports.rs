//! Chooses the ports that the host reaches on 127.0.0.1. No I/O.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddrV4},
    path::PathBuf,
};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use trireme_machine::state::StateDir;
use trireme_machinery::{meta, tree};

use super::api::Forward;

/// An ordinary user cannot listen below this port. Such a port is published [`OFFSET`] higher, so 80 becomes 8080.
const FIRST_UNPRIVILEGED: u16 = 1024;
const OFFSET: u16 = 8000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Published {
    /// On the host.
    pub(crate) port: u16,
    pub(crate) protocol: String,
    pub(crate) name: String,
    /// Inside the namespaces.
    pub(crate) target: SocketAddrV4,
    /// Why it is not published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
}

impl Published {
    fn new(name: String, protocol: &str, port: u16, target: SocketAddrV4) -> Self {
        Self { port, protocol: protocol.to_lowercase(), name, target, error: None }
    }

    pub(super) fn forward(&self) -> Forward {
        Forward::new(&self.protocol, self.port, self.target)
    }

    /// Where the host reaches Ingresses, if this is a port of the add-on's controller.
    pub(crate) fn ingress_note(&self) -> Option<String> {
        if self.error.is_some() {
            return None;
        }

        let scheme = match self.name.strip_prefix("load balancer traefik/traefik:")? {
            "80" => "http",
            "443" => "https",
            _ => return None,
        };
        Some(format!("Ingresses are at {scheme}://127.0.0.1:{}.", self.port))
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let Self { port, name, error, .. } = self;
        error.as_ref().map(|error| format!("{name} is not published at 127.0.0.1:{port}: {error}"))
    }
}

/// The file with the list of these.
pub(crate) fn file(state: &StateDir) -> PathBuf {
    state.rootless_processes().root().join("ports.json")
}

/// Chooses the ports of the host's 127.0.0.1 that lead into the cluster. `own` are those of its servers, by name, and
/// `node` is the address of the node that serves the node ports.
pub(super) fn plan(own: &[(&str, u16)], node: Ipv4Addr, services: &[Value]) -> Vec<Published> {
    // Only IPv4 is forwarded.
    let mut services = Vec::from_iter(services.iter().filter(|service| has_ipv4(service)));
    services.sort_by_key(|service| meta::creation_timestamp(service));

    // The list is in order of precedence: the cluster's servers, the node ports, and the load balancers from the oldest.
    let mut all = Vec::new();
    for &(name, port) in own {
        all.push(Published::new(name.to_owned(), "tcp", port, SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)));
    }
    all.extend(services.iter().flat_map(|service| node_ports(service, node)));
    all.extend(services.iter().flat_map(|service| load_balancer_ports(service)));

    // Several entries may want the same port of the host. The first gets it, and the others get an error that names it.
    let mut holders = BTreeMap::new();
    for published in &mut all {
        let holder = holders.entry((published.port, published.protocol.clone())).or_insert(published.name.clone());
        if *holder != published.name {
            published.error = Some(format!("{holder} has that port"));
        }
    }
    all
}

fn has_ipv4(service: &Value) -> bool {
    tree::items(&service["spec"]["ipFamilies"]).any(|family| family == "IPv4")
}

/// A Service's node ports, each under its own number.
fn node_ports(service: &Value, node: Ipv4Addr) -> Vec<Published> {
    let mut published = Vec::new();
    for entry in forwardable_ports(service) {
        let Some(port) = port_number(&entry["nodePort"]) else { continue };

        let name = port_name("node port", service, entry);
        published.push(Published::new(name, tree::text(entry, &["protocol"]), port, SocketAddrV4::new(node, port)));
    }
    published
}

/// The ports of a Service's load balancer, once that has an IPv4 address.
fn load_balancer_ports(service: &Value) -> Vec<Published> {
    let ingress = &service["status"]["loadBalancer"]["ingress"];
    let Some(address) = tree::items(ingress).find_map(|entry| entry["ip"].as_str()?.parse().ok()) else {
        return Vec::new();
    };

    let mut published = Vec::new();
    for entry in forwardable_ports(service) {
        let Some(port) = port_number(&entry["port"]) else { continue };
        let on_host = if port < FIRST_UNPRIVILEGED { port + OFFSET } else { port };

        let name = port_name("load balancer", service, entry);
        let target = SocketAddrV4::new(address, port);
        published.push(Published::new(name, tree::text(entry, &["protocol"]), on_host, target));
    }
    published
}

/// The entries of a Service's `spec.ports`, without those for SCTP, which is not forwarded.
fn forwardable_ports(service: &Value) -> impl Iterator<Item = &Value> {
    tree::items(&service["spec"]["ports"]).filter(|entry| entry["protocol"] != "SCTP")
}

fn port_number(value: &Value) -> Option<u16> {
    u16::try_from(value.as_u64()?).ok()
}

/// Names a published port for the user, as in `node port shop/web:80`.
fn port_name(kind: &str, service: &Value, entry: &Value) -> String {
    format!("{kind} {}/{}:{}", meta::namespace(service), meta::name(service), entry["port"])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_published_ports_of_the_ingress_controller_are_named() {
        let ports = [80, 443, 9000].map(|port| json!({"port": port, "protocol": "TCP"}));
        let traefik = json!({
            "metadata": {"namespace": "traefik", "name": "traefik"}, "spec": {"ipFamilies": ["IPv4"], "ports": ports},
            "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.9"}]}},
        });
        let notes = |own: &[(&str, u16)]| {
            let published = plan(own, [10, 0, 0, 1].into(), std::slice::from_ref(&traefik));
            Vec::from_iter(published.iter().filter_map(Published::ingress_note))
        };
        assert_eq!(notes(&[]), ["Ingresses are at http://127.0.0.1:8080.", "Ingresses are at https://127.0.0.1:8443."]);
        assert_eq!(notes(&[("apiserver", 8443)]), ["Ingresses are at http://127.0.0.1:8080."]);
    }

    #[test]
    fn low_ports_move_up_and_the_oldest_load_balancer_keeps_a_port() {
        let service = |name: &str, year: u32, address: &str, ports: Value| {
            json!({
                "metadata": {"namespace": "n", "name": name, "creationTimestamp": format!("{year}-01-01T00:00:00Z")},
                "spec": {"ipFamilies": ["IPv4"], "ports": ports}, "status": {"loadBalancer": {"ingress": [{"ip": address}]}},
            })
        };
        let services = [
            service(
                "new",
                2026,
                "10.0.0.8",
                json!([{"port": 8080, "protocol": "TCP"}, {"port": 8080, "protocol": "UDP"}]),
            ),
            service("old", 2025, "10.0.0.9", json!([{"port": 80, "nodePort": 30080, "protocol": "TCP"}])),
            service("inner", 2025, "", json!([{"port": 80, "protocol": "TCP"}])),
        ];
        let line = |it: &Published| it.warning().unwrap_or(format!("{}/{} {}", it.port, it.protocol, it.target));
        assert_eq!(
            Vec::from_iter(plan(&[("apiserver", 6443)], [10, 0, 0, 1].into(), &services).iter().map(line)),
            [
                "6443/tcp 127.0.0.1:6443",
                "30080/tcp 10.0.0.1:30080",
                "8080/tcp 10.0.0.9:80",
                "load balancer n/new:8080 is not published at 127.0.0.1:8080: load balancer n/old:80 has that port",
                "8080/udp 10.0.0.8:8080",
            ]
        );
    }
}
