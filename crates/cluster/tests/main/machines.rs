//! Machines to plan for.

use std::net::Ipv4Addr;

use trireme_cluster::{COMPONENTS, ControlPlane, Machine, Node, Role, Spec};

const ID: &str = "0a1b2c";

pub(crate) fn spec(text: &str) -> Spec {
    Spec::parse(&format!("version: 1\n{text}")).unwrap().resolve(None).unwrap()
}

pub(crate) fn machine(role: Role) -> Machine {
    let mut machine = Machine::new(role, "/state".into());
    (machine.id, machine.binary, machine.cni_plugins) = (ID.to_owned(), "trireme".into(), "/usr/lib/cni".into());
    machine.selected = COMPONENTS.iter().map(|component| component.name).collect();
    machine
}

pub(crate) fn node(n: u8, name: &str, address: Ipv4Addr) -> Node {
    let (directory, socket) = (format!("/state/nodes/{n}"), format!("/run/trireme/{ID}/containerd-{n}.sock"));
    Node::new(name.to_owned(), address, directory.into(), socket.into(), format!("/trireme-{ID}-n{n}"))
}

/// A host of `trireme up`. Its ports are from 20000, except for those that Kubernetes fixes.
pub(crate) fn host(spec: &Spec) -> Machine {
    let (members, nodes) = (spec.store_members.unwrap_or(1), Vec::from_iter(1..=spec.nodes));
    let mut ports = std::collections::BTreeMap::new();
    for (port, number) in trireme_cluster::ports(members, spec.controllers, &nodes).into_iter().zip(20_000..) {
        let is_kubelet = port.name == port.process && port.name.starts_with("kubelet");
        ports.insert(port.name, if is_kubelet { 10_250 } else { number });
    }
    ports.insert("apiserver".to_owned(), 6443);
    let peer_url = |n| format!("https://127.0.0.1:{}", ports[&trireme_cluster::store_port_name("store-peer", n)]);
    let peer_urls = (1..=members).map(peer_url).collect();
    let mut host = ControlPlane::new([10, 200, 7, 1].into(), format!("trireme-{ID}"), peer_urls);
    for service in ["cloud-controller", "recorder"] {
        host.database_flags
            .insert(service, vec![format!("--database-url=sqlite:///state/data/{service}/{service}.db")]);
    }
    host.relay_flags.extend(spec.otlp.as_ref().map(|url| url.replace("http://", "--tcp=")));
    let mut machine = machine(Role::ControlPlane(host));
    machine.ports = ports;
    for n in nodes {
        let mut node = node(n, &format!("node-{n}"), [10, 200, 7, if n == 1 { 1 } else { n + 1 }].into());
        node.namespace = (n > 1).then(|| format!("trireme-{ID}-n{n}"));
        machine.nodes.insert(n, node);
    }
    machine
}
