//! Two nodes on one link, and a neighbour of the first that has no routes to Pods. All have addresses of both families.

use std::net::{IpAddr, Ipv4Addr};

use trireme_testkit::netns::{Family, Namespace};

/// The first node's address on the link.
pub(crate) const NODE_1: Ipv4Addr = Ipv4Addr::new(192, 168, 78, 1);
/// The second node's address on the link.
pub(crate) const NODE_2: Ipv4Addr = Ipv4Addr::new(192, 168, 78, 2);
/// The first node's address on its neighbour's network.
pub(crate) const NODE_1_OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 168, 79, 1);
/// The neighbour.
pub(crate) const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(192, 168, 79, 2);

/// Responds to every TCP connection to `port` with the client's address.
pub(crate) fn serve(namespace: &Namespace, port: u16) {
    namespace.serve(port, |peer| peer.ip().to_string()).unwrap();
}

/// The source address that the server at `address` sees for a connection from `namespace`.
pub(crate) fn observed_source(namespace: &Namespace, address: IpAddr, port: u16) -> IpAddr {
    namespace.fetch(address, port).unwrap().parse().unwrap()
}

/// The nodes and the neighbour.
#[derive(Debug)]
pub(crate) struct TestNetwork {
    pub(crate) nodes: [Namespace; 2],
    pub(crate) neighbour: Namespace,
}

impl TestNetwork {
    pub(crate) fn new() -> Self {
        let [first, second, neighbour] = ["a", "b", "out"].map(|suffix| Namespace::new(suffix).unwrap());
        [&first, &second, &neighbour].iter().for_each(|namespace| namespace.disable_dad().unwrap());
        connect((&first, "eth0", NODE_1), (&second, "eth0", NODE_2));
        connect((&first, "eth1", NODE_1_OUTSIDE), (&neighbour, "eth0", NEIGHBOUR));
        // A lower MTU than usual, as in a cloud network.
        first.ip(&["link", "set", "eth0", "mtu", "1400"]).unwrap();
        Self { nodes: [first, second], neighbour }
    }
}

type VethEnd<'a> = (&'a Namespace, &'a str, Ipv4Addr);

fn connect(a: VethEnd<'_>, b: VethEnd<'_>) {
    a.0.ip(&["link", "add", a.1, "type", "veth", "peer", "name", b.1, "netns", b.0.name()]).unwrap();
    for (namespace, device, address) in [a, b] {
        for family in Family::ALL {
            namespace.ip(&["addr", "add", &family.cidr(address, 24), "dev", device]).unwrap();
        }
        namespace.ip(&["link", "set", device, "up"]).unwrap();
    }
}
