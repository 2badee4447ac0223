//! A node with Pods and a neighbour, in network namespaces of this machine. Each has an address of both
//! families. Needs root.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::Arc;

use trireme_testkit::netns::{Family, Namespace};
use trireme_testkit::poll::TIMEOUT;

/// The node's address on its Pod bridge.
pub(crate) const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 244, 0, 1);
/// The node's address on the external network.
pub(crate) const NODE: Ipv4Addr = Ipv4Addr::new(192, 168, 77, 1);
/// The neighbour's address on the external network.
pub(crate) const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(192, 168, 77, 2);

/// The node itself serves this port on all its addresses, regardless of the rules. It is the witness for
/// `is_blackholed`.
pub(crate) const WITNESS_PORT: u16 = 9000;

/// Responds to every TCP connection to `port` with `name` and the client's address.
pub(crate) fn serve_tcp(namespace: &Namespace, port: u16, name: &'static str) {
    namespace.serve(port, move |peer| format!("{name} {}", peer.ip())).unwrap();
}

/// Responds to every UDP packet to `port` with `name`.
pub(crate) fn serve_udp(namespace: &Namespace, port: u16, name: &'static str) {
    let socket = namespace.run(move || UdpSocket::bind(("::", port)).unwrap());
    std::thread::spawn(move || {
        let mut buffer = [0; 64];
        while let Ok((_, peer)) = socket.recv_from(&mut buffer) {
            let _ = socket.send_to(name.as_bytes(), peer);
        }
    });
}

/// Opens a UDP socket that is connected to `address`.
pub(crate) fn udp(namespace: &Namespace, address: IpAddr, port: u16) -> UdpSocket {
    namespace.run(move || {
        let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.connect((address, port)).unwrap();
        socket
    })
}

/// The node, its pods and its neighbour.
#[derive(Debug)]
pub(crate) struct TestNetwork {
    pub(crate) node: Arc<Namespace>,
    pub(crate) neighbour: Namespace,
    /// 10.244.0.2, 10.244.0.3, …
    pub(crate) pods: Vec<Namespace>,
}

impl TestNetwork {
    pub(crate) fn new(pods: u8) -> Self {
        let namespace = |name: &str| {
            let namespace = Namespace::new(name).unwrap();
            namespace.disable_dad().unwrap();
            namespace
        };
        let (node, neighbour) = (namespace("node"), namespace("out"));
        let ip = |namespace: &Namespace, arguments: &str| {
            namespace.ip(&arguments.split_whitespace().collect::<Vec<_>>()).unwrap();
        };
        // Brings a device up, with an address and at most one route of each family.
        let configure = |namespace: &Namespace, device: &str, address, route: Option<([u8; 4], u8, Ipv4Addr)>| {
            ip(namespace, &format!("link set {device} up"));
            for family in Family::ALL {
                ip(namespace, &format!("addr add {} dev {device}", family.cidr(address, 24)));
                if let Some((range, bits, via)) = route {
                    ip(namespace, &format!("route add {} via {}", family.cidr(range, bits), family.ip(via)));
                }
            }
        };
        ip(&node, "link add cni0 address 02:00:00:00:00:01 type bridge");
        configure(&node, "cni0", GATEWAY, None);
        ip(&node, &format!("link add eth0 type veth peer name eth0 netns {}", neighbour.name()));
        // Cluster IPs must be routed somewhere before the rules can rewrite them.
        configure(&node, "eth0", NODE, Some(([0; 4], 0, NEIGHBOUR)));
        configure(&neighbour, "eth0", NEIGHBOUR, Some(([10, 96, 0, 0], 16, NODE)));
        node.run(|| {
            std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
            std::fs::write("/proc/sys/net/ipv6/conf/all/forwarding", "1").unwrap();
            // Replies between Pods on one bridge must also pass through the rules.
            let _ = std::fs::write("/proc/sys/net/bridge/bridge-nf-call-iptables", "1");
            let _ = std::fs::write("/proc/sys/net/bridge/bridge-nf-call-ip6tables", "1");
        });
        serve_tcp(&node, WITNESS_PORT, "node");

        let pods = (0..pods)
            .map(|number| {
                let pod = namespace(&format!("pod{number}"));
                ip(&node, &format!("link add veth{number} type veth peer name eth0 netns {}", pod.name()));
                ip(&node, &format!("link set veth{number} master cni0 up"));
                ip(&node, &format!("link set dev veth{number} type bridge_slave hairpin on"));
                configure(&pod, "eth0", pod_ip(number), Some(([0; 4], 0, GATEWAY)));
                pod
            })
            .collect();
        Self { node: Arc::new(node), neighbour, pods }
    }
}

pub(crate) fn pod_ip(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 244, 0, 2 + number)
}
