//! Real traffic through real rules, in both proxy modes.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use trireme_client::{Store, Triggers};
use trireme_proxy::Mode;
use trireme_proxy::actor::{SyncActor, SyncRules};
use trireme_proxy::nft::{self, Monitor, MonitorEvent};
use trireme_proxy::sync::{Progress, Stores, Syncer};
use trireme_testkit::netns::{self, Namespace, fetch};
use trireme_testkit::poll::{self, TIMEOUT};

use crate::objects::{State, options};
use crate::topology::{GATEWAY, NEIGHBOUR, NODE, TestNetwork, WITNESS_PORT, pod_ip, serve_tcp, serve_udp, udp};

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
    node_ports_preserve_or_masquerade_the_source,
    session_affinity_pins_a_client,
    udp_follows_the_endpoints,
    a_load_balancer_serves_only_its_source_ranges,
);

/// A Service `web` at 10.96.0.5:80 (node port 30080), with the extra fields in `spec`.
fn state(spec: &str, protocol: &str, endpoints: &[u8]) -> State {
    let endpoints: Vec<String> = endpoints
        .iter()
        .map(|pod| format!("{{addresses: [{}], conditions: {{ready: true}}, nodeName: node-1}}", pod_ip(*pod)))
        .collect();
    state_with_endpoints(spec, protocol, &endpoints.join(", "))
}

fn state_with_endpoints(spec: &str, protocol: &str, endpoints: &str) -> State {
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

fn stores(state: &State) -> Stores {
    Stores {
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
    fn new(network: &TestNetwork, mode: Mode) -> Self {
        Self { node: Arc::clone(&network.node), mode, syncer: None }
    }

    /// Syncs this state with a new syncer, as after a restart.
    fn restart(&mut self, state: &State) -> usize {
        self.syncer = None;
        self.sync(state)
    }

    /// Syncs the rules to a state, and returns the number of transactions.
    fn sync(&mut self, state: &State) -> usize {
        let stores = stores(state);
        let (syncer, mode) = (self.syncer.take(), self.mode);
        let (syncer, transactions) = self.node.block_on(move || async move {
            let mut syncer = match syncer {
                Some(syncer) => syncer.with_stores(stores),
                None => Syncer::new(options("kube-proxy-test"), stores, Duration::from_secs(600), Progress::default())
                    .with_mode(mode),
            };
            let transactions = syncer.sync(&Triggers::default()).await.unwrap();
            (syncer, transactions)
        });
        self.syncer = Some(syncer);
        transactions
    }

    fn verify(&mut self) -> bool {
        let mut syncer = self.syncer.take().unwrap();
        let (syncer, in_sync) = self.node.block_on(move || async move {
            let in_sync = syncer.verify().await;
            (syncer, in_sync)
        });
        self.syncer = Some(syncer);
        in_sync
    }
}

fn is_refused(result: std::io::Result<String>) -> bool {
    result.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

/// Whether a client's packets to this address get no response.
fn is_dropped(client: &Namespace, address: Ipv4Addr, port: u16, node: Ipv4Addr) -> bool {
    client.is_blackholed(address, port, (node, WITNESS_PORT)).unwrap()
}

/// Whether the Service's address is unreachable: connections are dropped or fail. Without rules, its packets loop
/// between routers.
fn is_unreachable(client: &Namespace) -> bool {
    is_dropped(client, SERVICE, 80, GATEWAY) || client.fetch(SERVICE, 80).is_err()
}

/// The distinct servers that respond to `times` connections of a client.
fn responders(client: &Namespace, address: Ipv4Addr, port: u16, times: usize) -> Vec<String> {
    let mut names: Vec<String> = client
        .run(move || (0..times).map(|_| fetch(address, port).unwrap().split(' ').next().unwrap().to_owned()).collect());
    names.sort();
    names.dedup();
    names
}

fn a_cluster_ip_reaches_exactly_the_current_endpoints(mode: Mode) {
    let network = TestNetwork::new(3);
    let [first, second, client] = &network.pods[..] else { panic!("three pods") };
    let mut proxy = Proxy::new(&network, mode);
    serve_tcp(first, 8080, "first");
    serve_tcp(second, 8080, "second");

    // Without endpoints, connections are refused, both from a Pod and from the node itself.
    proxy.sync(&state("", "TCP", &[]));
    assert!(is_refused(client.fetch(SERVICE, 80)), "from a pod");
    assert!(is_refused(network.node.fetch(SERVICE, 80)), "from the node");

    assert_eq!(proxy.sync(&state("", "TCP", &[0, 1])), 1);
    assert_eq!(proxy.sync(&state("", "TCP", &[0, 1])), 0, "nothing to do");
    for source in [client, &*network.node, &network.neighbour, first] {
        assert_eq!(responders(source, SERVICE, 80, 40), ["first", "second"]);
    }
    // The endpoint sees a Pod's own address. Other clients are masqueraded.
    assert!(client.fetch(SERVICE, 80).unwrap().ends_with(&format!(" {}", pod_ip(2))));
    assert!(network.neighbour.fetch(SERVICE, 80).unwrap().ends_with(&format!(" {GATEWAY}")));
    // A port that the Service does not have.
    assert!(is_refused(client.fetch(SERVICE, 81)));

    // An endpoint is removed under traffic. No connection fails, and no later connection reaches it.
    let (stop, responses) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let (stopped, count) = (Arc::clone(&stop), Arc::clone(&responses));
    let traffic = client.spawn(move || {
        let mut results = Vec::new();
        while !stopped.load(Ordering::SeqCst) {
            results.push((Instant::now(), fetch(SERVICE, 80)));
            count.fetch_add(1, Ordering::SeqCst);
        }
        results
    });
    let wait_for_traffic = || {
        let before = responses.load(Ordering::SeqCst);
        let more = || responses.load(Ordering::SeqCst).checked_sub(before + 50).context("too few responses");
        poll::until("traffic", TIMEOUT, more).unwrap();
    };
    wait_for_traffic();
    proxy.sync(&state("", "TCP", &[1]));
    let changed = Instant::now();
    wait_for_traffic();
    stop.store(true, Ordering::SeqCst);
    let results = traffic.join().unwrap();
    assert!(results.iter().any(|(at, _)| *at > changed), "traffic continued after the change");
    for (at, response) in results {
        let response = response.unwrap();
        assert!(at < changed || response.starts_with("second"), "{response} after the change");
    }

    // A pod that is the only endpoint reaches itself.
    assert_eq!(responders(second, SERVICE, 80, 5), ["second"]);

    // After the Service is deleted, its address is unreachable and none of its rules remain.
    proxy.sync(&serde_saphyr::from_str("{}").unwrap());
    assert!(is_unreachable(client));
}

fn node_ports_preserve_or_masquerade_the_source(mode: Mode) {
    let network = TestNetwork::new(2);
    let [server, client] = &network.pods[..] else { panic!("two pods") };
    let mut proxy = Proxy::new(&network, mode);
    serve_tcp(server, 8080, "server");

    proxy.sync(&state(", type: NodePort", "TCP", &[0]));
    let response = network.neighbour.fetch(NODE, 30080).unwrap();
    assert_eq!(response, format!("server {GATEWAY}"), "masqueraded");
    assert_eq!(responders(client, NODE, 30080, 3), ["server"]);
    assert_eq!(responders(&network.node, NODE, 30080, 3), ["server"]);
    assert!(is_refused(network.neighbour.fetch(NODE, 30081)));

    proxy.sync(&state(", type: NodePort, externalTrafficPolicy: Local", "TCP", &[0]));
    let response = network.neighbour.fetch(NODE, 30080).unwrap();
    assert_eq!(response, format!("server {NEIGHBOUR}"), "the client's address is preserved");

    // The endpoint is declared on another node, but runs here so that it responds. External traffic is dropped, and
    // traffic from this node and its Pods is served.
    let remote_endpoint = format!("{{addresses: [{}], conditions: {{ready: true}}, nodeName: node-2}}", pod_ip(0));
    proxy.sync(&state_with_endpoints(", type: NodePort, externalTrafficPolicy: Local", "TCP", &remote_endpoint));
    assert!(is_dropped(&network.neighbour, NODE, 30080, NODE), "external traffic is dropped");
    assert_eq!(responders(client, NODE, 30080, 3), ["server"]);
    assert_eq!(responders(&network.node, NODE, 30080, 3), ["server"]);

    proxy.sync(&state_with_endpoints(", internalTrafficPolicy: Local", "TCP", &remote_endpoint));
    assert!(is_dropped(client, SERVICE, 80, GATEWAY), "no local endpoint");

    proxy.sync(&state(", type: NodePort", "TCP", &[]));
    assert!(is_refused(network.neighbour.fetch(NODE, 30080)), "no endpoint anywhere");
}

fn session_affinity_pins_a_client(mode: Mode) {
    let network = TestNetwork::new(3);
    let [first, second, client] = &network.pods[..] else { panic!("three pods") };
    let mut proxy = Proxy::new(&network, mode);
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
    let (remaining, name) = if chosen == ["first"] { (1, "second") } else { (0, "first") };
    proxy.sync(&state(spec, "TCP", &[remaining]));
    assert_eq!(responders(client, SERVICE, 80, 5), [name]);
}

fn udp_follows_the_endpoints(mode: Mode) {
    let network = TestNetwork::new(3);
    let [first, second, client] = &network.pods[..] else { panic!("three pods") };
    let mut proxy = Proxy::new(&network, mode);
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
    assert!(is_refused(response()));
    proxy.sync(&state("", "UDP", &[0]));
    assert_eq!(response().unwrap(), "first");
    proxy.sync(&state("", "UDP", &[1]));
    assert_eq!(response().unwrap(), "second");
}

fn a_load_balancer_serves_only_its_source_ranges(mode: Mode) {
    const BALANCER: Ipv4Addr = Ipv4Addr::new(10, 96, 200, 1);
    let network = TestNetwork::new(2);
    let [server, client] = &network.pods[..] else { panic!("two pods") };
    serve_tcp(server, 8080, "server");
    let mut state = state(&format!(", type: LoadBalancer, loadBalancerSourceRanges: [{NEIGHBOUR}/32]"), "TCP", &[0]);
    let status = format!("{{loadBalancer: {{ingress: [{{ip: {BALANCER}}}]}}}}");
    state.services[0].status = Some(serde_saphyr::from_str(&status).unwrap());
    Proxy::new(&network, mode).sync(&state);

    assert_eq!(responders(&network.neighbour, BALANCER, 80, 3), ["server"]);
    assert!(is_dropped(client, BALANCER, 80, GATEWAY));
    assert_eq!(responders(client, SERVICE, 80, 3), ["server"], "the cluster IP is not restricted");
}

/// Runs a command on the node and returns its output.
fn run(network: &TestNetwork, command: String) -> String {
    let output = network.node.run(move || Command::new("sh").args(["-ec", &command]).output().unwrap());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn switching_modes_removes_the_other_modes_rules() {
    let network = TestNetwork::new(2);
    let [server, client] = &network.pods[..] else { panic!("two pods") };
    serve_tcp(server, 8080, "server");
    run(&network, "iptables -t nat -N OTHER; iptables -t nat -A OUTPUT -j OTHER".to_owned());
    for mode in [Mode::Nftables, Mode::Iptables, Mode::Iptables, Mode::Nftables] {
        Proxy::new(&network, mode).sync(&state("", "TCP", &[0]));
        assert_eq!(responders(client, SERVICE, 80, 3), ["server"]);
        let rules = run(&network, "nft list tables; iptables-save".to_owned());
        assert_eq!(rules.contains("kube-proxy-test"), mode == Mode::Nftables, "{rules}");
        assert_eq!(rules.contains("TRI-"), mode == Mode::Iptables, "{rules}");
        assert!(rules.matches("-A PREROUTING").count() <= 1, "a restart must not repeat the jumps: {rules}");
        assert!(rules.contains("-A OUTPUT -j OTHER"), "{rules}");
    }
}

#[test]
fn flushed_iptables_chains_are_detected_and_restored() {
    let network = TestNetwork::new(2);
    let [server, client] = &network.pods[..] else { panic!("two pods") };
    serve_tcp(server, 8080, "server");
    let mut proxy = Proxy::new(&network, Mode::Iptables);
    let desired = state("", "TCP", &[0]);
    proxy.sync(&desired);
    for tampering in ["-F PREROUTING", "-F"] {
        assert_eq!(responders(client, SERVICE, 80, 3), ["server"]);
        assert!(proxy.verify(), "traffic is not drift");
        run(&network, format!("iptables -t nat {tampering}"));
        assert!(!proxy.verify(), "{tampering}");
        proxy.restart(&desired);
    }
    assert_eq!(responders(client, SERVICE, 80, 3), ["server"]);
}

#[test]
fn foreign_changes_are_detected_and_reverted() {
    let network = TestNetwork::new(2);
    let [server, client] = &network.pods[..] else { panic!("two pods") };
    let mut proxy = Proxy::new(&network, Mode::Nftables);
    serve_tcp(server, 8080, "server");
    let desired = state("", "TCP", &[0]);
    proxy.sync(&desired);
    assert!(!proxy.node.has_nft_monitor().unwrap());

    for tampering in [
        "delete element ip kube-proxy-test service-ips { 10.96.0.5 . tcp . 80 }",
        "insert rule ip kube-proxy-test services ip daddr 10.96.0.5 drop",
        "delete table ip kube-proxy-test",
    ] {
        let node = Arc::clone(&proxy.node);
        let seen = proxy.node.block_on(move || async move {
            let mut monitor = Monitor::start("kube-proxy-test").unwrap();
            poll::until_true("the monitor is subscribed", || node.has_nft_monitor().unwrap()).await.unwrap();
            nft::transaction(&format!("{tampering}\n")).await.unwrap();
            tokio::time::timeout(TIMEOUT, monitor.next()).await.unwrap()
        });
        assert_eq!(seen, MonitorEvent::Transaction);
        assert!(!proxy.verify(), "{tampering}");
        assert!(is_unreachable(client));
        proxy.restart(&desired);
        assert_eq!(responders(client, SERVICE, 80, 3), ["server"]);
    }
    assert!(proxy.verify() && proxy.verify(), "nothing changed since");
}

#[test]
fn drift_after_an_incremental_change_is_detected() {
    let network = TestNetwork::new(0);
    let mut proxy = Proxy::new(&network, Mode::Nftables);
    let policies = ", externalIPs: [203.0.113.5, 203.0.113.6], externalTrafficPolicy: Local";
    for spec in ["", ", sessionAffinity: ClientIP", policies] {
        for protocol in ["TCP", "UDP", "SCTP"] {
            proxy.sync(&state(spec, protocol, &[0, 1, 2]));
            assert!(proxy.verify(), "{protocol}{spec}");
        }
    }
    proxy.sync(&state("", "TCP", &[0]));
    run(&network, "nft flush map ip kube-proxy-test tcp-endpoints".to_owned());
    assert!(!proxy.verify());
}

#[tokio::test]
async fn the_rules_converge_after_a_panic() {
    let network = TestNetwork::new(2);
    let [server, client] = &network.pods[..] else { panic!("two pods") };
    serve_tcp(server, 8080, "server");
    let (namespace, stores) = (network.node.path(), stores(&state("", "TCP", &[0])));
    let actor = SyncActor::spawn(move || {
        netns::enter(&namespace);
        Syncer::new(options("kube-proxy-test"), stores.clone(), Duration::from_secs(600), Progress::default())
    });
    let sync = async || actor.send(SyncRules { triggers: Triggers::default(), rewrite: false }).await.unwrap().unwrap();
    assert_eq!((sync().await, sync().await), (1, 0));

    // The panic may have left the kernel in any state, so the new actor writes all rules.
    actor.inject_panic().await;
    assert!(network.node.run(|| Command::new("nft").args(["flush", "ruleset"]).status().unwrap()).success());
    assert_eq!((sync().await, sync().await), (1, 0));
    assert_eq!(responders(client, SERVICE, 80, 1), ["server"]);
}
