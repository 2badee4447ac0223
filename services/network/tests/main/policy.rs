//! NetworkPolicies against real traffic between three Pods on two nodes.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use trireme_client::Triggers;
use trireme_netpol::{Labels, Pod, Policy};
use trireme_network::policy::{Cluster, Enforcer};
use trireme_testkit::netns::Namespace;
use trireme_testkit::poll::TIMEOUT;

use crate::agent::{add_pod, agent, conflist, nodes, settings, sync};
use crate::topology::{NEIGHBOUR, NODE_1, TestNetwork, serve};

/// Each node serves this port, which its Pods can always reach. It is the witness for `is_blackholed`.
const WITNESS_PORT: u16 = 9000;
const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 5);
const DNS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);

/// A Pod that serves TCP on ports 80 (named `http`) and 81.
struct TestPod {
    netns: Namespace,
    address: Ipv4Addr,
}

impl TestPod {
    /// Whether a connection succeeds. A blocked one must get no response at all.
    fn can_reach(&self, address: Ipv4Addr, port: u16) -> bool {
        let [a, b, c, _] = self.address.octets();
        let witness = (Ipv4Addr::new(a, b, c, 1), WITNESS_PORT);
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
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let (network, dir) = (TestNetwork::new(), tempfile::tempdir().unwrap());
        for (node, name) in network.nodes.iter().zip(["n1", "n2"]) {
            assert!(sync(node, agent(name, dir.path(), nodes(Some("10.244.1.0/24")))).1.unwrap());
            serve(node, WITNESS_PORT);
        }
        let mut cluster = Cluster { dns_service_ip: Some(DNS), ..Cluster::default() };
        for name in ["x", "y", "kube-system"] {
            cluster.namespaces.insert(name.to_owned(), Labels::from([("name".to_owned(), name.to_owned())]));
        }
        let [server, near, far] = [("x", "server", 0), ("x", "near", 0), ("y", "far", 1)].map(|(namespace, app, n)| {
            let (netns, node) = (Namespace::new(app).unwrap(), format!("n{}", n + 1));
            let address = add_pod(&network.nodes[n], &conflist(dir.path(), &node), &netns, &json!([]));
            let pod = json!({
                "metadata": {"namespace": namespace, "name": app, "labels": {"app": app}},
                "spec": {"nodeName": node, "containers": [{"ports": [{"name": "http", "containerPort": 80}]}]},
                "status": {"podIP": address},
            });
            cluster.pods.insert(address, Arc::new(Pod::parse(&pod).unwrap()));
            serve(&netns, 80);
            serve(&netns, 81);
            TestPod { netns, address }
        });
        // As the proxy would: a Service for `server`, and one for a DNS server on the node.
        let services = format!(
            "add table ip proxy; add chain ip proxy services {{ type nat hook prerouting priority -100; }}; \
             add rule ip proxy services ip daddr {SERVICE} tcp dport 8080 dnat to {}:80; \
             add rule ip proxy services ip daddr {DNS} tcp dport 53 dnat to {NODE_1}:{WITNESS_PORT}",
            server.address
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
            node.block_on(move || async move { enforcer.sync(&cluster, &Triggers::default()).await }).unwrap();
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

#[test]
fn ingress_is_filtered_on_the_bridge_across_nodes_and_through_services() {
    let mut fixture = Fixture::new();
    fixture.enforce(&[ingress(&[])]);
    assert_eq!(fixture.clients_can_reach(80), [false, false]);
    assert!(!fixture.near.can_reach(SERVICE, 8080));
    assert!(fixture.network.nodes[0].fetch(fixture.server.address, 80).is_ok(), "probes are allowed");
    assert!(fixture.server.can_reach(fixture.far.address, 80) && fixture.far.can_reach(fixture.near.address, 80));

    fixture.enforce(&[ingress(&[json!({"from": [{"podSelector": app("near")}], "ports": [{"port": "http"}]})])]);
    assert_eq!((fixture.clients_can_reach(80), fixture.clients_can_reach(81)), ([true, false], [false, false]));
    assert!(fixture.near.can_reach(SERVICE, 8080));

    let from_y = json!([{"namespaceSelector": {"matchLabels": {"name": "y"}}}]);
    let ports = json!([{"port": 81, "endPort": 90}, {"port": 80, "protocol": "SCTP"}, {"protocol": "UDP"}]);
    fixture.enforce(&[ingress(&[json!({"from": from_y, "ports": ports})])]);
    assert_eq!((fixture.clients_can_reach(80), fixture.clients_can_reach(81)), ([false, false], [false, true]));

    let block = json!({"cidr": "0.0.0.0/0", "except": [format!("{}/32", fixture.far.address)]});
    fixture.enforce(&[ingress(&[json!({"from": [{"ipBlock": block}]})])]);
    assert_eq!(fixture.clients_can_reach(80), [true, false]);

    fixture.enforce(&[]);
    assert_eq!(fixture.clients_can_reach(80), [true, true]);
    assert!(!nft(&fixture.network.nodes[0], "list tables").contains("inet"), "no policies, no table");
}

#[test]
fn egress_is_filtered_and_coredns_rules_allow_the_dns_service() {
    let mut fixture = Fixture::new();
    serve(&fixture.network.neighbour, 80);
    let targets =
        [(fixture.server.address, 80), (SERVICE, 8080), (fixture.far.address, 80), (NEIGHBOUR, 80), (DNS, 53)];
    let reached = |fixture: &Fixture| targets.map(|(address, port)| fixture.near.can_reach(address, port));

    fixture.enforce(&[egress(&[])]);
    assert_eq!(reached(&fixture), [false; 5]);
    assert!(fixture.far.can_reach(fixture.near.address, 80), "replies are allowed");

    fixture.enforce(&[egress(&[json!({"to": [{"podSelector": app("server")}], "ports": [{"port": "http"}]})])]);
    assert_eq!(reached(&fixture), [true, true, false, false, false]);

    let coredns = json!({"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}});
    let outside = json!({"ipBlock": {"cidr": format!("{NEIGHBOUR}/32")}});
    fixture.enforce(&[egress(&[json!({"to": [coredns], "ports": [{"port": 53}]}), json!({"to": [outside]})])]);
    assert_eq!(reached(&fixture), [false, false, false, true, true]);

    // Both ends must allow a connection, even on the same bridge.
    fixture.enforce(&[egress(&[json!({})]), ingress(&[])]);
    assert_eq!(reached(&fixture), [false, false, true, true, true]);
}

#[test]
fn a_pod_is_blocked_until_the_agent_knows_it() {
    let mut fixture = Fixture::new();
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

#[test]
fn established_connections_continue_and_udp_is_filtered() {
    let mut fixture = Fixture::new();
    let server = fixture.server.address;
    fixture.enforce(&[ingress(&[json!({})])]);
    let listener = fixture.server.netns.run(|| TcpListener::bind("0.0.0.0:82").unwrap());
    let mut client = fixture.near.netns.run(move || TcpStream::connect((server, 82)).unwrap());
    let (mut accepted, _) = listener.accept().unwrap();

    fixture.enforce(&[ingress(&[json!({"from": [{"podSelector": app("near")}], "ports": [{"protocol": "UDP"}]})])]);
    assert_eq!(fixture.clients_can_reach(80), [false, false]);
    client.write_all(b"!").unwrap();
    accepted.set_read_timeout(Some(TIMEOUT)).unwrap();
    accepted.read_exact(&mut [0]).unwrap();

    let socket = fixture.server.netns.run(|| UdpSocket::bind("0.0.0.0:82").unwrap());
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    for sender in [&fixture.far, &fixture.near] {
        sender.netns.run(move || UdpSocket::bind("0.0.0.0:0").unwrap().send_to(b"!", (server, 82)).unwrap());
    }
    assert_eq!(socket.recv_from(&mut [0]).unwrap().1.ip(), fixture.near.address, "the first datagram is dropped");
}

#[test]
fn a_flushed_table_is_restored() {
    let mut fixture = Fixture::new();
    fixture.enforce(&[ingress(&[])]);
    let (mut enforcer, cluster) = (fixture.enforcer("n1"), fixture.cluster.clone());
    fixture.network.nodes[0].block_on(move || async move {
        enforcer.sync(&cluster, &Triggers::default()).await.unwrap();
        assert!(Command::new("nft").arg("flush table inet trireme-n1").status().unwrap().success());
        enforcer.detect_drift().await.unwrap();
        enforcer.sync(&cluster, &Triggers::default()).await.unwrap();
    });
    assert_eq!(fixture.clients_can_reach(80), [false, false]);
}
