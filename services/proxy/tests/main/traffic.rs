//! Real traffic through real rules, in both proxy modes.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use trireme_client::{Store, Wakes};
use trireme_proxy::Mode;
use trireme_proxy::actor::{SyncActor, SyncRules};
use trireme_proxy::nft::{self, Monitor, Seen};
use trireme_proxy::sync::{Progress, Syncer, World};
use trireme_testkit::netns::{self, Namespace, ask};
use trireme_testkit::poll::{self, PATIENCE};

use crate::machine::{GATEWAY, Machine, NEIGHBOUR, NODE, WITNESS, pod_ip, serve_tcp, serve_udp, udp};
use crate::objects::{State, options};

const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 5);

/// Declares a test for each mode.
macro_rules! in_both_modes {
    ($($test:ident),* $(,)?) => {
        mod nftables {
            $(#[test] fn $test() { super::$test(super::Mode::Nftables); })*
        }
        mod iptables {
            $(#[test] fn $test() { super::$test(super::Mode::Iptables); })*
        }
    };
}

in_both_modes!(
    a_cluster_ip_reaches_exactly_the_current_endpoints,
    node_ports_and_the_clients_address,
    a_client_stays_with_its_endpoint,
    udp_follows_the_endpoints,
    a_load_balancer_serves_only_its_source_ranges,
);

/// A Service `web` at 10.96.0.5:80 (node port 30080), with the extra fields in `spec`.
fn state(spec: &str, protocol: &str, endpoints: &[u8]) -> State {
    let endpoints: Vec<String> = endpoints
        .iter()
        .map(|pod| format!("{{addresses: [{}], conditions: {{ready: true}}, nodeName: node-1}}", pod_ip(*pod)))
        .collect();
    state_of(spec, protocol, &endpoints.join(", "))
}

fn state_of(spec: &str, protocol: &str, endpoints: &str) -> State {
    let text = format!(
        "node: {{metadata: {{name: node-1}}, status: {{addresses: [{{type: InternalIP, address: {NODE}}}]}}}}\n\
         services:\n\
         - metadata: {{name: web, namespace: default}}\n\
        \x20 spec: {{clusterIP: {SERVICE}, ports: [{{port: 80, nodePort: 30080, protocol: {protocol}}}]{spec}}}\n\
         slices:\n\
         - metadata: {{name: web-1, namespace: default, labels: {{kubernetes.io/service-name: web}}}}\n\
        \x20 addressType: IPv4\n\
        \x20 ports: [{{name: '', port: 8080, protocol: {protocol}}}]\n\
        \x20 endpoints: [{endpoints}]\n"
    );
    serde_saphyr::from_str(&text).unwrap()
}

fn world(state: &State) -> World {
    World {
        services: Store::of(Vec::new(), state.services.clone()),
        slices: Store::of(Vec::new(), state.slices.clone()),
        nodes: Store::of(Vec::new(), state.node.clone()),
        node_name: "node-1".to_owned(),
    }
}

/// A syncer that runs in the node's network namespace.
struct Proxy {
    node: Arc<Namespace>,
    mode: Mode,
    syncer: Option<Syncer>,
}

impl Proxy {
    fn new(machine: &Machine, mode: Mode) -> Self {
        Self { node: Arc::clone(&machine.node), mode, syncer: None }
    }

    /// Syncs this state with a new syncer, as after a restart.
    fn restart(&mut self, state: &State) -> usize {
        self.syncer = None;
        self.sync(state)
    }

    /// Syncs the rules to a state, and returns the number of transactions.
    fn sync(&mut self, state: &State) -> usize {
        let world = world(state);
        let (syncer, mode) = (self.syncer.take(), self.mode);
        let (syncer, transactions) = self.node.block_on(move || async move {
            let mut syncer = match syncer {
                Some(syncer) => syncer.seeing(world),
                None => Syncer::new(options("kube-proxy-test"), world, Duration::from_secs(600), Progress::default())
                    .with_mode(mode),
            };
            let transactions = syncer.sync(&Wakes::default()).await.unwrap();
            (syncer, transactions)
        });
        self.syncer = Some(syncer);
        transactions
    }

    fn verify(&mut self) -> bool {
        let mut syncer = self.syncer.take().unwrap();
        let (syncer, right) = self.node.block_on(move || async move {
            let right = syncer.verify().await;
            (syncer, right)
        });
        self.syncer = Some(syncer);
        right
    }
}

fn refused(result: std::io::Result<String>) -> bool {
    result.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

/// Whether a client's packets to this address get no response.
fn dropped(client: &Namespace, address: Ipv4Addr, port: u16, node: Ipv4Addr) -> bool {
    client.is_ignored_by(address, port, (node, WITNESS)).unwrap()
}

/// Whether the Service's address is unreachable: connections are dropped or fail. Without rules, its packets loop
/// between routers.
fn unserved(client: &Namespace) -> bool {
    dropped(client, SERVICE, 80, GATEWAY) || client.ask(SERVICE, 80).is_err()
}

/// The distinct servers that respond to `times` connections of a client.
fn responders(client: &Namespace, address: Ipv4Addr, port: u16, times: usize) -> Vec<String> {
    let mut names: Vec<String> = client
        .run(move || (0..times).map(|_| ask(address, port).unwrap().split(' ').next().unwrap().to_owned()).collect());
    names.sort();
    names.dedup();
    names
}

fn a_cluster_ip_reaches_exactly_the_current_endpoints(mode: Mode) {
    let machine = Machine::new(3);
    let [first, second, client] = &machine.pods[..] else { panic!("three pods") };
    let mut proxy = Proxy::new(&machine, mode);
    serve_tcp(first, 8080, "first");
    serve_tcp(second, 8080, "second");

    // Without endpoints, connections are refused, both from a Pod and from the node itself.
    proxy.sync(&state("", "TCP", &[]));
    assert!(refused(client.ask(SERVICE, 80)), "from a pod");
    assert!(refused(machine.node.ask(SERVICE, 80)), "from the node");

    assert_eq!(proxy.sync(&state("", "TCP", &[0, 1])), 1);
    assert_eq!(proxy.sync(&state("", "TCP", &[0, 1])), 0, "nothing to do");
    for asker in [client, &*machine.node, &machine.neighbour, first] {
        assert_eq!(responders(asker, SERVICE, 80, 40), ["first", "second"]);
    }
    // The endpoint sees a Pod's own address. Other clients are masqueraded.
    assert!(client.ask(SERVICE, 80).unwrap().ends_with(&format!(" {}", pod_ip(2))));
    assert!(machine.neighbour.ask(SERVICE, 80).unwrap().ends_with(&format!(" {GATEWAY}")));
    // A port that the Service does not have.
    assert!(refused(client.ask(SERVICE, 81)));

    // An endpoint is removed under traffic. No connection fails, and no later connection reaches it.
    let (stop, responses) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let (stopped, count) = (Arc::clone(&stop), Arc::clone(&responses));
    let traffic = client.spawn(move || {
        let mut seen = Vec::new();
        while !stopped.load(Ordering::SeqCst) {
            seen.push((Instant::now(), ask(SERVICE, 80)));
            count.fetch_add(1, Ordering::SeqCst);
        }
        seen
    });
    let flows = || {
        let before = responses.load(Ordering::SeqCst);
        let more = || responses.load(Ordering::SeqCst).checked_sub(before + 50).context("too few responses");
        poll::until("traffic", PATIENCE, more).unwrap();
    };
    flows();
    proxy.sync(&state("", "TCP", &[1]));
    let changed = Instant::now();
    flows();
    stop.store(true, Ordering::SeqCst);
    let seen = traffic.join().unwrap();
    assert!(seen.iter().any(|(at, _)| *at > changed), "traffic went on");
    for (at, response) in seen {
        let response = response.unwrap();
        assert!(at < changed || response.starts_with("second"), "{response} after the change");
    }

    // A pod that is the only endpoint reaches itself.
    assert_eq!(responders(second, SERVICE, 80, 5), ["second"]);

    // After the Service is deleted, its address is unreachable and none of its rules remain.
    proxy.sync(&serde_saphyr::from_str("{}").unwrap());
    assert!(unserved(client));
}

fn node_ports_and_the_clients_address(mode: Mode) {
    let machine = Machine::new(2);
    let [server, client] = &machine.pods[..] else { panic!("two pods") };
    let mut proxy = Proxy::new(&machine, mode);
    serve_tcp(server, 8080, "server");

    proxy.sync(&state(", type: NodePort", "TCP", &[0]));
    let response = machine.neighbour.ask(NODE, 30080).unwrap();
    assert_eq!(response, format!("server {GATEWAY}"), "masqueraded");
    assert_eq!(responders(client, NODE, 30080, 3), ["server"]);
    assert_eq!(responders(&machine.node, NODE, 30080, 3), ["server"]);
    assert!(refused(machine.neighbour.ask(NODE, 30081)));

    proxy.sync(&state(", type: NodePort, externalTrafficPolicy: Local", "TCP", &[0]));
    let response = machine.neighbour.ask(NODE, 30080).unwrap();
    assert_eq!(response, format!("server {NEIGHBOUR}"), "the client's address is kept");

    // The endpoint is declared on another node, but runs here so that it responds. External traffic is dropped, and
    // traffic from this node and its Pods is served.
    let elsewhere = format!("{{addresses: [{}], conditions: {{ready: true}}, nodeName: node-2}}", pod_ip(0));
    proxy.sync(&state_of(", type: NodePort, externalTrafficPolicy: Local", "TCP", &elsewhere));
    assert!(dropped(&machine.neighbour, NODE, 30080, NODE), "dropped for others");
    assert_eq!(responders(client, NODE, 30080, 3), ["server"]);
    assert_eq!(responders(&machine.node, NODE, 30080, 3), ["server"]);

    proxy.sync(&state_of(", internalTrafficPolicy: Local", "TCP", &elsewhere));
    assert!(dropped(client, SERVICE, 80, GATEWAY), "no endpoint here");

    proxy.sync(&state(", type: NodePort", "TCP", &[]));
    assert!(refused(machine.neighbour.ask(NODE, 30080)), "no endpoint anywhere");
}

fn a_client_stays_with_its_endpoint(mode: Mode) {
    let machine = Machine::new(3);
    let [first, second, client] = &machine.pods[..] else { panic!("three pods") };
    let mut proxy = Proxy::new(&machine, mode);
    serve_tcp(first, 8080, "first");
    serve_tcp(second, 8080, "second");
    let spec = ", sessionAffinity: ClientIP";
    proxy.sync(&state(spec, "TCP", &[0, 1]));
    let chosen = responders(client, SERVICE, 80, 20);
    assert_eq!(chosen.len(), 1, "{chosen:?}");
    // An unrelated change preserves the affinity.
    proxy.sync(&state(", sessionAffinity: ClientIP, externalIPs: [203.0.113.5]", "TCP", &[0, 1]));
    assert_eq!(responders(client, SERVICE, 80, 20), chosen);
    // When its endpoint is removed, the client gets another.
    let (left, name) = if chosen == ["first"] { (1, "second") } else { (0, "first") };
    proxy.sync(&state(spec, "TCP", &[left]));
    assert_eq!(responders(client, SERVICE, 80, 5), [name]);
}

fn udp_follows_the_endpoints(mode: Mode) {
    let machine = Machine::new(3);
    let [first, second, client] = &machine.pods[..] else { panic!("three pods") };
    let mut proxy = Proxy::new(&machine, mode);
    serve_udp(first, 8080, "first");
    serve_udp(second, 8080, "second");
    let socket = udp(client, SERVICE, 80);
    let response = || {
        let mut buffer = [0; 64];
        socket.send(b"?")?;
        socket.recv(&mut buffer).map(|length| String::from_utf8_lossy(&buffer[..length]).into_owned())
    };
    // Uses one socket throughout, as a DNS client does.
    proxy.sync(&state("", "UDP", &[]));
    assert!(refused(response()));
    proxy.sync(&state("", "UDP", &[0]));
    assert_eq!(response().unwrap(), "first");
    proxy.sync(&state("", "UDP", &[1]));
    assert_eq!(response().unwrap(), "second");
}

fn a_load_balancer_serves_only_its_source_ranges(mode: Mode) {
    const BALANCER: Ipv4Addr = Ipv4Addr::new(10, 96, 200, 1);
    let machine = Machine::new(2);
    let [server, client] = &machine.pods[..] else { panic!("two pods") };
    serve_tcp(server, 8080, "server");
    let mut state = state(&format!(", type: LoadBalancer, loadBalancerSourceRanges: [{NEIGHBOUR}/32]"), "TCP", &[0]);
    let status = format!("{{loadBalancer: {{ingress: [{{ip: {BALANCER}}}]}}}}");
    state.services[0].status = Some(serde_saphyr::from_str(&status).unwrap());
    Proxy::new(&machine, mode).sync(&state);

    assert_eq!(responders(&machine.neighbour, BALANCER, 80, 3), ["server"]);
    assert!(dropped(client, BALANCER, 80, GATEWAY));
    assert_eq!(responders(client, SERVICE, 80, 3), ["server"], "the cluster IP is not restricted");
}

/// Runs a command on the node and returns its output.
fn run(machine: &Machine, command: String) -> String {
    let output = machine.node.run(move || Command::new("sh").args(["-ec", &command]).output().unwrap());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn switching_modes_removes_the_other_modes_rules() {
    let machine = Machine::new(2);
    let [server, client] = &machine.pods[..] else { panic!("two pods") };
    serve_tcp(server, 8080, "server");
    run(&machine, "iptables -t nat -N OTHER; iptables -t nat -A OUTPUT -j OTHER".to_owned());
    for mode in [Mode::Nftables, Mode::Iptables, Mode::Iptables, Mode::Nftables] {
        Proxy::new(&machine, mode).sync(&state("", "TCP", &[0]));
        assert_eq!(responders(client, SERVICE, 80, 3), ["server"]);
        let rules = run(&machine, "nft list tables; iptables-save".to_owned());
        assert_eq!(rules.contains("kube-proxy-test"), mode == Mode::Nftables, "{rules}");
        assert_eq!(rules.contains("TRI-"), mode == Mode::Iptables, "{rules}");
        assert!(rules.matches("-A PREROUTING").count() <= 1, "a restart must not repeat the jumps: {rules}");
        assert!(rules.contains("-A OUTPUT -j OTHER"), "{rules}");
    }
}

#[test]
fn flushed_iptables_chains_are_detected_and_restored() {
    let machine = Machine::new(2);
    let [server, client] = &machine.pods[..] else { panic!("two pods") };
    serve_tcp(server, 8080, "server");
    let mut proxy = Proxy::new(&machine, Mode::Iptables);
    let wanted = state("", "TCP", &[0]);
    proxy.sync(&wanted);
    for tampering in ["-F PREROUTING", "-F"] {
        assert_eq!(responders(client, SERVICE, 80, 3), ["server"]);
        assert!(proxy.verify(), "traffic is not drift");
        run(&machine, format!("iptables -t nat {tampering}"));
        assert!(!proxy.verify(), "{tampering}");
        proxy.restart(&wanted);
    }
    assert_eq!(responders(client, SERVICE, 80, 3), ["server"]);
}

#[test]
fn foreign_changes_are_detected_and_reverted() {
    let machine = Machine::new(2);
    let [server, client] = &machine.pods[..] else { panic!("two pods") };
    let mut proxy = Proxy::new(&machine, Mode::Nftables);
    serve_tcp(server, 8080, "server");
    let wanted = state("", "TCP", &[0]);
    proxy.sync(&wanted);
    assert!(!proxy.node.hears_of_rules().unwrap());

    for tampering in [
        "delete element ip kube-proxy-test service-ips { 10.96.0.5 . tcp . 80 }",
        "insert rule ip kube-proxy-test services ip daddr 10.96.0.5 drop",
        "delete table ip kube-proxy-test",
    ] {
        let node = Arc::clone(&proxy.node);
        let seen = proxy.node.block_on(move || async move {
            let mut monitor = Monitor::start("kube-proxy-test").unwrap();
            poll::holds("the monitor listens", || node.hears_of_rules().unwrap()).await.unwrap();
            nft::transaction(&format!("{tampering}\n")).await.unwrap();
            tokio::time::timeout(PATIENCE, monitor.next()).await.unwrap()
        });
        assert_eq!(seen, Seen::Transaction);
        assert!(!proxy.verify(), "{tampering}");
        assert!(unserved(client));
        proxy.restart(&wanted);
        assert_eq!(responders(client, SERVICE, 80, 3), ["server"]);
    }
    assert!(proxy.verify() && proxy.verify(), "nothing changed since");
}

#[test]
fn drift_after_an_incremental_change_is_detected() {
    let machine = Machine::new(0);
    let mut proxy = Proxy::new(&machine, Mode::Nftables);
    let policies = ", externalIPs: [203.0.113.5, 203.0.113.6], externalTrafficPolicy: Local";
    for spec in ["", ", sessionAffinity: ClientIP", policies] {
        for protocol in ["TCP", "UDP", "SCTP"] {
            proxy.sync(&state(spec, protocol, &[0, 1, 2]));
            assert!(proxy.verify(), "{protocol}{spec}");
        }
    }
    proxy.sync(&state("", "TCP", &[0]));
    run(&machine, "nft flush map ip kube-proxy-test tcp-endpoints".to_owned());
    assert!(!proxy.verify());
}

#[tokio::test]
async fn the_rules_converge_after_a_panic() {
    let machine = Machine::new(2);
    let [server, client] = &machine.pods[..] else { panic!("two pods") };
    serve_tcp(server, 8080, "server");
    let (namespace, world) = (machine.node.path(), world(&state("", "TCP", &[0])));
    let actor = SyncActor::spawn(move || {
        netns::enter(&namespace);
        Syncer::new(options("kube-proxy-test"), world.clone(), Duration::from_secs(600), Progress::default())
    });
    let sync = async || actor.send(SyncRules { wakes: Wakes::default(), rewrite: false }).await.unwrap().unwrap();
    assert_eq!((sync().await, sync().await), (1, 0));

    // The panic may have left the kernel in any state, so the new actor writes all rules.
    actor.inject_panic().await;
    assert!(machine.node.run(|| Command::new("nft").args(["flush", "ruleset"]).status().unwrap()).success());
    assert_eq!((sync().await, sync().await), (1, 0));
    assert_eq!(responders(client, SERVICE, 80, 1), ["server"]);
}
