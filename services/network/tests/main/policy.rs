//! NetworkPolicies against real traffic between three Pods on two nodes.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use trireme_client::Wakes;
use trireme_netpol::{Labels, Pod, Policy};
use trireme_network::policy::{Cluster, Enforcer};
use trireme_testkit::netns::Namespace;
use trireme_testkit::poll::PATIENCE;

use crate::agent::{add_pod, agent, conflist, nodes, settings, sync};
use crate::machine::{NEIGHBOUR, NODE_1, Wire, serve};

/// Each node serves this port, which its Pods can always reach.
const WITNESS: u16 = 9000;
const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 5);
const DNS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);

/// A Pod that serves TCP on ports 80 (named `http`) and 81.
struct TestPod {
    netns: Namespace,
    address: Ipv4Addr,
}

impl TestPod {
    /// Whether a connection succeeds. A blocked one must get no response at all.
    fn reaches(&self, address: Ipv4Addr, port: u16) -> bool {
        let [a, b, c, _] = self.address.octets();
        let witness = (Ipv4Addr::new(a, b, c, 1), WITNESS);
        // Several attempts, so that a busy kernel's late response is not mistaken for none.
        let is_blocked = (0..5).all(|_| self.netns.is_ignored_by(address, port, witness).unwrap());
        !is_blocked && self.netns.ask(address, port).is_ok()
    }
}

/// `server` and `near` run on the first node, in namespace `x`; `far` runs on the second, in `y`.
struct Lab {
    wire: Wire,
    server: TestPod,
    near: TestPod,
    far: TestPod,
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl Lab {
    fn new() -> Self {
        let (wire, dir) = (Wire::new(), tempfile::tempdir().unwrap());
        for (node, name) in wire.nodes.iter().zip(["n1", "n2"]) {
            assert!(sync(node, agent(name, dir.path(), nodes(Some("10.244.1.0/24")))).1.unwrap());
            serve(node, WITNESS);
        }
        let mut cluster = Cluster { dns: Some(DNS), ..Cluster::default() };
        for name in ["x", "y", "kube-system"] {
            cluster.namespaces.insert(name.to_owned(), Labels::from([("name".to_owned(), name.to_owned())]));
        }
        let [server, near, far] = [("x", "server", 0), ("x", "near", 0), ("y", "far", 1)].map(|(namespace, app, n)| {
            let (netns, node) = (Namespace::new(app).unwrap(), format!("n{}", n + 1));
            let address = add_pod(&wire.nodes[n], &conflist(dir.path(), &node), &netns, &json!([]));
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
             add rule ip proxy services ip daddr {DNS} tcp dport 53 dnat to {NODE_1}:{WITNESS}",
            server.address
        );
        nft(&wire.nodes[0], &services);
        Self { wire, server, near, far, cluster, dir }
    }

    /// Replaces the policies of namespace `x`.
    fn enforce(&mut self, specs: &[Value]) {
        // The longest valid name, which exceeds nft's limit for a comment.
        let metadata = json!({"namespace": "x", "name": "p".repeat(253)});
        let policy = |spec| Arc::new(Policy::parse(&json!({"metadata": metadata, "spec": spec})));
        self.cluster.policies = specs.iter().map(policy).collect();
        for (node, name) in self.wire.nodes.iter().zip(["n1", "n2"]) {
            let (mut enforcer, cluster) = (self.enforcer(name), self.cluster.clone());
            node.block_on(move || async move { enforcer.sync(&cluster, &Wakes::default()).await }).unwrap();
        }
    }

    fn enforcer(&self, node: &str) -> Enforcer {
        Enforcer::new(settings(node, self.dir.path()), Duration::from_secs(600))
    }

    /// Whether `near` and `far` reach this port of `server`.
    fn clients(&self, port: u16) -> [bool; 2] {
        [&self.near, &self.far].map(|client| client.reaches(self.server.address, port))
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
    let mut lab = Lab::new();
    lab.enforce(&[ingress(&[])]);
    assert_eq!(lab.clients(80), [false, false]);
    assert!(!lab.near.reaches(SERVICE, 8080));
    assert!(lab.wire.nodes[0].ask(lab.server.address, 80).is_ok(), "probes are allowed");
    assert!(lab.server.reaches(lab.far.address, 80) && lab.far.reaches(lab.near.address, 80));

    lab.enforce(&[ingress(&[json!({"from": [{"podSelector": app("near")}], "ports": [{"port": "http"}]})])]);
    assert_eq!((lab.clients(80), lab.clients(81)), ([true, false], [false, false]));
    assert!(lab.near.reaches(SERVICE, 8080));

    let from_y = json!([{"namespaceSelector": {"matchLabels": {"name": "y"}}}]);
    let ports = json!([{"port": 81, "endPort": 90}, {"port": 80, "protocol": "SCTP"}, {"protocol": "UDP"}]);
    lab.enforce(&[ingress(&[json!({"from": from_y, "ports": ports})])]);
    assert_eq!((lab.clients(80), lab.clients(81)), ([false, false], [false, true]));

    let block = json!({"cidr": "0.0.0.0/0", "except": [format!("{}/32", lab.far.address)]});
    lab.enforce(&[ingress(&[json!({"from": [{"ipBlock": block}]})])]);
    assert_eq!(lab.clients(80), [true, false]);

    lab.enforce(&[]);
    assert_eq!(lab.clients(80), [true, true]);
    assert!(!nft(&lab.wire.nodes[0], "list tables").contains("inet"), "no policies, no table");
}

#[test]
fn egress_is_filtered_and_dns_counts_as_coredns() {
    let mut lab = Lab::new();
    serve(&lab.wire.neighbour, 80);
    let targets = [(lab.server.address, 80), (SERVICE, 8080), (lab.far.address, 80), (NEIGHBOUR, 80), (DNS, 53)];
    let reached = |lab: &Lab| targets.map(|(address, port)| lab.near.reaches(address, port));

    lab.enforce(&[egress(&[])]);
    assert_eq!(reached(&lab), [false; 5]);
    assert!(lab.far.reaches(lab.near.address, 80), "replies are allowed");

    lab.enforce(&[egress(&[json!({"to": [{"podSelector": app("server")}], "ports": [{"port": "http"}]})])]);
    assert_eq!(reached(&lab), [true, true, false, false, false]);

    let coredns = json!({"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}});
    let outside = json!({"ipBlock": {"cidr": format!("{NEIGHBOUR}/32")}});
    lab.enforce(&[egress(&[json!({"to": [coredns], "ports": [{"port": 53}]}), json!({"to": [outside]})])]);
    assert_eq!(reached(&lab), [false, false, false, true, true]);

    // Both ends must allow a connection, also on one bridge.
    lab.enforce(&[egress(&[json!({})]), ingress(&[])]);
    assert_eq!(reached(&lab), [false, false, true, true, true]);
}

#[test]
fn a_pod_is_blocked_until_the_agent_knows_it() {
    let mut lab = Lab::new();
    let near = lab.cluster.pods.remove(&lab.near.address).unwrap();
    let both_ways = |lab: &Lab| [lab.far.reaches(lab.near.address, 80), lab.near.reaches(lab.far.address, 80)];
    let unrelated = |types: &[&str]| json!({"podSelector": app("other"), "policyTypes": types});

    lab.enforce(&[unrelated(&["Ingress"])]);
    assert_eq!(both_ways(&lab), [false, true]);
    lab.enforce(&[unrelated(&["Ingress", "Egress"])]);
    assert_eq!(both_ways(&lab), [false, false]);
    lab.cluster.pods.insert(lab.near.address, near);
    lab.enforce(&[unrelated(&["Ingress", "Egress"])]);
    assert_eq!(both_ways(&lab), [true, true]);
}

#[test]
fn established_connections_continue_and_udp_is_filtered() {
    let mut lab = Lab::new();
    let server = lab.server.address;
    lab.enforce(&[ingress(&[json!({})])]);
    let listener = lab.server.netns.run(|| TcpListener::bind("0.0.0.0:82").unwrap());
    let mut client = lab.near.netns.run(move || TcpStream::connect((server, 82)).unwrap());
    let (mut accepted, _) = listener.accept().unwrap();

    lab.enforce(&[ingress(&[json!({"from": [{"podSelector": app("near")}], "ports": [{"protocol": "UDP"}]})])]);
    assert_eq!(lab.clients(80), [false, false]);
    client.write_all(b"!").unwrap();
    accepted.set_read_timeout(Some(PATIENCE)).unwrap();
    accepted.read_exact(&mut [0]).unwrap();

    let socket = lab.server.netns.run(|| UdpSocket::bind("0.0.0.0:82").unwrap());
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    for sender in [&lab.far, &lab.near] {
        sender.netns.run(move || UdpSocket::bind("0.0.0.0:0").unwrap().send_to(b"!", (server, 82)).unwrap());
    }
    assert_eq!(socket.recv_from(&mut [0]).unwrap().1.ip(), lab.near.address, "the first datagram is dropped");
}

#[test]
fn a_flushed_table_is_restored() {
    let mut lab = Lab::new();
    lab.enforce(&[ingress(&[])]);
    let (mut enforcer, cluster) = (lab.enforcer("n1"), lab.cluster.clone());
    lab.wire.nodes[0].block_on(move || async move {
        enforcer.sync(&cluster, &Wakes::default()).await.unwrap();
        assert!(Command::new("nft").arg("flush table inet trireme-n1").status().unwrap().success());
        enforcer.verify().await.unwrap();
        enforcer.sync(&cluster, &Wakes::default()).await.unwrap();
    });
    assert_eq!(lab.clients(80), [false, false]);
}
