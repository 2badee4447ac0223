//! NetworkPolicies against real traffic between three Pods on two nodes. The IPv6 tests use dual-stack Pods.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use crate::policy::{Enforcer, Snapshot};
use serde_json::{Value, json};
use trireme_client::Triggers;
use trireme_netpol::{Labels, Pod, Policy};
use trireme_testkit::netns::{Family, Namespace};
use trireme_testkit::poll::TIMEOUT;

use super::agent::{add_pod, agent, conflist, nodes, settings, sync};
use super::topology::{NEIGHBOUR, NODE_1, TestNetwork, serve};

/// Each node serves this port, which its Pods can always reach. It is the witness for `is_blackholed`.
const WITNESS_PORT: u16 = 9000;
const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 5);
const DNS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);

in_both_families!(
    ingress_is_filtered_on_the_bridge_across_nodes_and_through_services,
    egress_is_filtered_and_coredns_rules_allow_the_dns_service,
    a_pod_is_blocked_until_the_agent_knows_it,
    established_connections_continue_and_udp_is_filtered,
);

/// A Pod that serves TCP on ports 80 (named `http`) and 81.
struct TestPod {
    netns: Namespace,
    address: IpAddr,
    gateway: IpAddr,
}

impl TestPod {
    /// Whether a connection succeeds. A blocked one must get no response at all.
    fn can_reach(&self, address: IpAddr, port: u16) -> bool {
        let witness = (self.gateway, WITNESS_PORT);
        // Several attempts, so that a busy kernel's late response is not mistaken for none.
        let is_blocked = (0..5).all(|_| self.netns.is_blackholed(address, port, witness).unwrap());
        !is_blocked && self.netns.fetch(address, port).is_ok()
    }
}

/// `server` and `near` run on the first node, in namespace `x`; `far` runs on the second, in `y`.
struct Fixture {
    network: TestNetwork,
    server: TestPod,
    near: TestPod,
    far: TestPod,
    cluster: Snapshot,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new(family: Family) -> Self {
        let families = family.select(&[Family::Ipv4][..], &[Family::Ipv6, Family::Ipv4]);
        let (network, dir) = (TestNetwork::new(), tempfile::tempdir().unwrap());
        for (node, name) in network.nodes.iter().zip(["n1", "n2"]) {
            assert!(sync(node, agent(name, dir.path(), nodes(families, 2))).1.unwrap());
            serve(node, WITNESS_PORT);
        }
        serve(&network.neighbour, 80);
        let mut cluster =
            Snapshot { dns_service_ips: families.iter().map(|family| family.ip(DNS)).collect(), ..Snapshot::default() };
        for name in ["x", "y", "kube-system"] {
            cluster.namespaces.insert(name.to_owned(), Labels::from([("name".to_owned(), name.to_owned())]));
        }
        let [server, near, far] = [("x", "server", 0), ("x", "near", 0), ("y", "far", 1)].map(|(namespace, app, n)| {
            let (netns, node) = (Namespace::new(app).unwrap(), format!("n{}", n + 1));
            let addresses = add_pod(&network.nodes[n], &conflist(dir.path(), &node), &netns, &json!([]));
            let pod = json!({
                "metadata": {"namespace": namespace, "name": app, "labels": {"app": app}},
                "spec": {"nodeName": node, "containers": [{"ports": [{"name": "http", "containerPort": 80}]}]},
            });
            cluster.pods.extend(addresses.iter().map(|address| (*address, Arc::new(Pod::parse(&pod).unwrap()))));
            serve(&netns, 80);
            serve(&netns, 81);
            TestPod { netns, address: addresses[0], gateway: family.ip([10, 244, u8::try_from(n).unwrap(), 1].into()) }
        });
        // A new link may lose its first neighbor solicitation, which would look like a blocked connection. `server` and
        // `near` still have to discover each other under a policy.
        for pod in [&server, &near] {
            pod.netns.fetch(far.address, 80).unwrap();
        }
        network.nodes[0].fetch(family.ip(NEIGHBOUR), 80).unwrap();
        // As the proxy would: a Service for `server`, and one for a DNS server on the node.
        let ip = family.select("ip", "ip6");
        let translate = |service, port: u16, target: SocketAddr| {
            format!("add rule {ip} proxy services {ip} daddr {} tcp dport {port} dnat to {target}", family.ip(service))
        };
        let services = format!(
            "add table {ip} proxy; add chain {ip} proxy services {{ type nat hook prerouting priority -100; }}; {}; {}",
            translate(SERVICE, 8080, (server.address, 80).into()),
            translate(DNS, 53, (family.ip(NODE_1), WITNESS_PORT).into()),
        );
        nft(&network.nodes[0], &services);
        Self { network, server, near, far, cluster, dir }
    }

    /// Replaces the policies of namespace `x`.
    fn enforce(&mut self, specs: &[Value]) {
        // The longest valid name, which exceeds nft's limit for a comment.
        let metadata = json!({"namespace": "x", "name": "p".repeat(253)});
        let policy = |spec| Arc::new(Policy::parse(&json!({"metadata": metadata, "spec": spec})));
        self.cluster.policies = specs.iter().map(policy).collect();
        for (node, name) in self.network.nodes.iter().zip(["n1", "n2"]) {
            let (mut enforcer, cluster) = (self.enforcer(name), self.cluster.clone());
            node.block_on(move || async move { enforcer.enforce(&cluster, &Triggers::default()).await }).unwrap();
        }
    }

    fn enforcer(&self, node: &str) -> Enforcer {
        Enforcer::new(settings(node, self.dir.path()), Duration::from_secs(600))
    }

    /// Whether `near` and `far` reach this port of `server`.
    fn clients_can_reach(&self, port: u16) -> [bool; 2] {
        [&self.near, &self.far].map(|client| client.can_reach(self.server.address, port))
    }
}

fn nft(node: &Namespace, command: &str) -> String {
    let command = command.to_owned();
    let output = node.run(move || Command::new("nft").arg(command).output().unwrap());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn app(name: &str) -> Value {
    json!({"matchLabels": {"app": name}})
}

fn ingress(rules: &[Value]) -> Value {
    json!({"podSelector": app("server"), "ingress": rules})
}

fn egress(rules: &[Value]) -> Value {
    json!({"podSelector": app("near"), "policyTypes": ["Egress"], "egress": rules})
}

fn ingress_is_filtered_on_the_bridge_across_nodes_and_through_services(family: Family) {
    let mut fixture = Fixture::new(family);
    fixture.enforce(&[ingress(&[])]);
    assert_eq!(fixture.clients_can_reach(80), [false, false]);
    assert!(!fixture.near.can_reach(family.ip(SERVICE), 8080));
    assert!(fixture.network.nodes[0].fetch(fixture.server.address, 80).is_ok(), "probes are allowed");
    assert!(fixture.server.can_reach(fixture.far.address, 80) && fixture.far.can_reach(fixture.near.address, 80));

    fixture.enforce(&[ingress(&[json!({"from": [{"podSelector": app("near")}], "ports": [{"port": "http"}]})])]);
    assert_eq!((fixture.clients_can_reach(80), fixture.clients_can_reach(81)), ([true, false], [false, false]));
    assert!(fixture.near.can_reach(family.ip(SERVICE), 8080));

    let from_y = json!([{"namespaceSelector": {"matchLabels": {"name": "y"}}}]);
    let ports = json!([{"port": 81, "endPort": 90}, {"port": 80, "protocol": "SCTP"}, {"protocol": "UDP"}]);
    fixture.enforce(&[ingress(&[json!({"from": from_y, "ports": ports})])]);
    assert_eq!((fixture.clients_can_reach(80), fixture.clients_can_reach(81)), ([false, false], [false, true]));

    let block = json!({"cidr": family.cidr([0; 4], 0), "except": [family.cidr([10, 244, 1, 2], 32)]});
    fixture.enforce(&[ingress(&[json!({"from": [{"ipBlock": block}]})])]);
    assert_eq!(fixture.clients_can_reach(80), [true, false]);

    let other_family = json!({"cidr": family.select("::/0", "0.0.0.0/0")});
    fixture.enforce(&[ingress(&[json!({"from": [{"ipBlock": other_family}]})])]);
    assert_eq!(fixture.clients_can_reach(80), [false, false]);

    fixture.enforce(&[]);
    assert_eq!(fixture.clients_can_reach(80), [true, true]);
    assert!(!nft(&fixture.network.nodes[0], "list tables").contains("inet"), "no policies, no table");
}

fn egress_is_filtered_and_coredns_rules_allow_the_dns_service(family: Family) {
    let mut fixture = Fixture::new(family);
    let targets = [
        (fixture.server.address, 80),
        (family.ip(SERVICE), 8080),
        (fixture.far.address, 80),
        (family.ip(NEIGHBOUR), 80),
        (family.ip(DNS), 53),
    ];
    let reached = |fixture: &Fixture| targets.map(|(address, port)| fixture.near.can_reach(address, port));

    fixture.enforce(&[egress(&[])]);
    assert_eq!(reached(&fixture), [false; 5]);
    assert!(fixture.far.can_reach(fixture.near.address, 80), "replies are allowed");

    fixture.enforce(&[egress(&[json!({"to": [{"podSelector": app("server")}], "ports": [{"port": "http"}]})])]);
    assert_eq!(reached(&fixture), [true, true, false, false, false]);

    let coredns = json!({"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}});
    let outside = json!({"ipBlock": {"cidr": family.cidr(NEIGHBOUR, 32)}});
    fixture.enforce(&[egress(&[json!({"to": [coredns], "ports": [{"port": 53}]}), json!({"to": [outside]})])]);
    assert_eq!(reached(&fixture), [false, false, false, true, true]);

    // Both ends must allow a connection, even on the same bridge.
    fixture.enforce(&[egress(&[json!({})]), ingress(&[])]);
    assert_eq!(reached(&fixture), [false, false, true, true, true]);
}

#[test]
fn link_local_addresses_do_not_bypass_a_policy() {
    for family in Family::ALL {
        let mut fixture = Fixture::new(family);
        for (pod, address) in [(&fixture.server, "fe80::1:1/64"), (&fixture.near, "fe80::1:2/64")] {
            pod.netns.ip(&["addr", "add", address, "dev", "eth0", "nodad"]).unwrap();
        }
        let socket = fixture.server.netns.run(|| UdpSocket::bind("[::]:82").unwrap());
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let link = fixture.near.netns.ip(&["link", "show", "eth0"]).unwrap();
        let target = format!("[fe80::1:1%{}]:82", link.split(':').next().unwrap());
        let sender = fixture.near.netns.run(|| UdpSocket::bind("[::]:0").unwrap());
        for (specs, is_allowed) in
            [(vec![], true), (vec![ingress(&[])], false), (vec![egress(&[])], false), (vec![], true)]
        {
            fixture.enforce(&specs);
            sender.send_to(&[u8::from(is_allowed)], target.as_str()).unwrap();
            if is_allowed {
                let mut received = [0];
                socket.recv(&mut received).unwrap();
                assert_eq!(received, [1], "{family:?}: a blocked datagram arrived");
            }
        }
    }
}

fn a_pod_is_blocked_until_the_agent_knows_it(family: Family) {
    let mut fixture = Fixture::new(family);
    let near = fixture.cluster.pods.remove(&fixture.near.address).unwrap();
    let both_ways = |fixture: &Fixture| {
        [fixture.far.can_reach(fixture.near.address, 80), fixture.near.can_reach(fixture.far.address, 80)]
    };
    let unrelated = |types: &[&str]| json!({"podSelector": app("other"), "policyTypes": types});

    fixture.enforce(&[unrelated(&["Ingress"])]);
    assert_eq!(both_ways(&fixture), [false, true]);
    fixture.enforce(&[unrelated(&["Ingress", "Egress"])]);
    assert_eq!(both_ways(&fixture), [false, false]);
    fixture.cluster.pods.insert(fixture.near.address, near);
    fixture.enforce(&[unrelated(&["Ingress", "Egress"])]);
    assert_eq!(both_ways(&fixture), [true, true]);
}

fn established_connections_continue_and_udp_is_filtered(family: Family) {
    let mut fixture = Fixture::new(family);
    let server = fixture.server.address;
    fixture.enforce(&[ingress(&[json!({})])]);
    let listener = fixture.server.netns.run(|| TcpListener::bind("[::]:82").unwrap());
    let mut client = fixture.near.netns.run(move || TcpStream::connect((server, 82)).unwrap());
    let (mut accepted, _) = listener.accept().unwrap();

    fixture.enforce(&[ingress(&[json!({"from": [{"podSelector": app("near")}], "ports": [{"protocol": "UDP"}]})])]);
    assert_eq!(fixture.clients_can_reach(80), [false, false]);
    client.write_all(b"!").unwrap();
    accepted.set_read_timeout(Some(TIMEOUT)).unwrap();
    accepted.read_exact(&mut [0]).unwrap();

    let socket = fixture.server.netns.run(|| UdpSocket::bind("[::]:82").unwrap());
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    for sender in [&fixture.far, &fixture.near] {
        sender.netns.run(move || {
            UdpSocket::bind(family.select("0.0.0.0:0", "[::]:0")).unwrap().send_to(b"!", (server, 82)).unwrap()
        });
    }
    assert_eq!(
        socket.recv_from(&mut [0]).unwrap().1.ip().to_canonical(),
        fixture.near.address,
        "the first datagram is dropped"
    );
}

#[test]
fn a_flushed_table_is_restored() {
    let mut fixture = Fixture::new(Family::Ipv4);
    fixture.enforce(&[ingress(&[])]);
    let mut enforcer = fixture.enforcer("n1");
    let cluster = Snapshot { policies: fixture.cluster.policies.clone(), ..Snapshot::default() };
    fixture.network.nodes[0].block_on(move || async move {
        enforcer.enforce(&cluster, &Triggers::default()).await.unwrap();
        assert!(Command::new("nft").arg("flush table inet trireme-n1").status().unwrap().success());
        enforcer.detect_drift().await.unwrap();
        enforcer.enforce(&cluster, &Triggers::default()).await.unwrap();
    });
    assert_eq!(fixture.clients_can_reach(80), [false, false]);
}
