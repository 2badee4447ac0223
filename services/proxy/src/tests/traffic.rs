//! Real traffic through real rules, in both proxy modes and IP families.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::actor::{SyncActor, SyncRules};
use crate::nft::{self, Monitor, MonitorEvent};
use crate::sync::{Progress, Stores, Syncer};
use crate::{Args, Mode};
use anyhow::Context as _;
use clap::Parser as _;
use trireme_client::{Store, Triggers};
use trireme_testkit::netns::{self, Family, Namespace, fetch};
use trireme_testkit::poll::{self, TIMEOUT};

use super::objects::{State, options};
use super::topology::{GATEWAY, NEIGHBOUR, NODE, TestNetwork, WITNESS_PORT, pod_ip, serve_tcp, serve_udp, udp};

const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 5);

/// Declares a test for each mode and family.
macro_rules! in_both_modes {
    ($($test:ident),* $(,)?) => {
        in_both_modes!(nftables, Nftables, Ipv4: $($test)*);
        in_both_modes!(nftables_ipv6, Nftables, Ipv6: $($test)*);
        in_both_modes!(iptables, Iptables, Ipv4: $($test)*);
        in_both_modes!(iptables_ipv6, Iptables, Ipv6: $($test)*);
    };
    ($module:ident, $mode:ident, $family:ident: $($test:ident)*) => {
        mod $module {
            $(#[test] fn $test() { super::$test(super::Mode::$mode, super::Family::$family); })*
        }
    };
}

in_both_modes!(
    a_cluster_ip_reaches_exactly_the_current_endpoints,
    node_ports_preserve_or_masquerade_the_source,
    a_host_port_does_not_capture_a_node_port,
    session_affinity_pins_a_client,
    udp_follows_the_endpoints,
    a_load_balancer_serves_only_its_source_ranges,
);

/// A Service `web` at 10.96.0.5:80 (node port 30080), with the extra fields in `spec`.
fn state(family: Family, spec: &str, protocol: &str, endpoints: &[u8]) -> State {
    let endpoints: Vec<String> = endpoints
        .iter()
        .map(|pod| {
            format!("{{addresses: [{}], conditions: {{ready: true}}, nodeName: node-1}}", family.ip(pod_ip(*pod)))
        })
        .collect();
    state_with_endpoints(family, spec, protocol, &endpoints.join(", "))
}

fn state_with_endpoints(family: Family, spec: &str, protocol: &str, endpoints: &str) -> State {
    let (node, service, address_type) = (family.ip(NODE), family.ip(SERVICE), family.select("IPv4", "IPv6"));
    let text = format!(
        "node: {{metadata: {{name: node-1}}, status: {{addresses: [{{type: InternalIP, address: {node}}}]}}}}\n\
         services:\n\
         - metadata: {{name: web, namespace: default}}\n\
        \x20 spec: {{clusterIP: {service}, ports: [{{port: 80, nodePort: 30080, protocol: {protocol}}}]{spec}}}\n\
         slices:\n\
         - metadata: {{name: web-1, namespace: default, labels: {{kubernetes.io/service-name: web}}}}\n\
        \x20 addressType: {address_type}\n\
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
    args: Args,
    syncer: Option<Syncer>,
}

impl Proxy {
    fn new(network: &TestNetwork, mode: Mode, families: &[Family]) -> Self {
        let cidrs: Vec<String> = families.iter().map(|family| family.cidr([10, 244, 0, 0], 16)).collect();
        let flags = format!(
            "proxy --table-suffix=test --nodeport-addresses=primary --proxy-mode={mode} --cluster-cidr={}",
            cidrs.join(",")
        );
        Self { node: Arc::clone(&network.node), args: Args::parse_from(flags.split(' ')), syncer: None }
    }

    /// Syncs this state with a new syncer, as after a restart.
    fn restart(&mut self, state: &State) -> usize {
        self.syncer = None;
        self.sync(state)
    }

    /// Syncs the rules to a state, and returns the number of transactions.
    fn sync(&mut self, state: &State) -> usize {
        let stores = stores(state);
        let (syncer, args) = (self.syncer.take(), self.args.clone());
        let (syncer, transactions) = self.node.block_on(move || async move {
            let mut syncer = match syncer {
                Some(syncer) => syncer.with_stores(stores),
                None => Syncer::new(
                    args.mode().unwrap(),
                    args.all_options().unwrap(),
                    stores,
                    args.trace_window,
                    Progress::default(),
                ),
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
fn is_dropped(client: &Namespace, address: IpAddr, port: u16, node: IpAddr) -> bool {
    client.is_blackholed(address, port, (node, WITNESS_PORT)).unwrap()
}

/// Whether the Service's address is unreachable: connections are dropped or fail. Without rules, its packets loop
/// between routers.
fn is_unreachable(client: &Namespace, family: Family) -> bool {
    let service = family.ip(SERVICE);
    is_dropped(client, service, 80, family.ip(GATEWAY)) || client.fetch(service, 80).is_err()
}

/// The distinct servers that respond to `times` connections of a client.
fn responders(client: &Namespace, address: IpAddr, port: u16, times: usize) -> Vec<String> {
    let mut names: Vec<String> = client
        .run(move || (0..times).map(|_| fetch(address, port).unwrap().split(' ').next().unwrap().to_owned()).collect());
    names.sort();
    names.dedup();
    names
}

fn a_cluster_ip_reaches_exactly_the_current_endpoints(mode: Mode, family: Family) {
    let [service, gateway] = [SERVICE, GATEWAY].map(|address| family.ip(address));
    let network = TestNetwork::new(3);
    let [first, second, client] = &network.pods[..] else { panic!("three pods") };
    let mut proxy = Proxy::new(&network, mode, &[family]);
    serve_tcp(first, 8080, "first");
    serve_tcp(second, 8080, "second");

    // Without endpoints, connections are refused, both from a Pod and from the node itself.
    proxy.sync(&state(family, "", "TCP", &[]));
    assert!(is_refused(client.fetch(service, 80)), "from a pod");
    assert!(is_refused(network.node.fetch(service, 80)), "from the node");

    assert_eq!(proxy.sync(&state(family, "", "TCP", &[0, 1])), 1);
    assert_eq!(proxy.sync(&state(family, "", "TCP", &[0, 1])), 0, "nothing to do");
    for source in [client, &*network.node, &network.neighbour, first] {
        assert_eq!(responders(source, service, 80, 40), ["first", "second"]);
    }
    // The endpoint sees a Pod's own address. Other clients are masqueraded.
    assert!(client.fetch(service, 80).unwrap().ends_with(&format!(" {}", family.ip(pod_ip(2)))));
    assert!(network.neighbour.fetch(service, 80).unwrap().ends_with(&format!(" {gateway}")));
    // A port that the Service does not have.
    assert!(is_refused(client.fetch(service, 81)));

    // An endpoint is removed under traffic. No connection fails, and no later connection reaches it.
    let (stop, responses) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let (stopped, count) = (Arc::clone(&stop), Arc::clone(&responses));
    let traffic = client.spawn(move || {
        let mut results = Vec::new();
        while !stopped.load(Ordering::SeqCst) {
            results.push((Instant::now(), fetch(service, 80)));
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
    proxy.sync(&state(family, "", "TCP", &[1]));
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
    assert_eq!(responders(second, service, 80, 5), ["second"]);

    // After the Service is deleted, its address is unreachable and none of its rules remain.
    proxy.sync(&serde_saphyr::from_str("{}").unwrap());
    assert!(is_unreachable(client, family));
}

fn node_ports_preserve_or_masquerade_the_source(mode: Mode, family: Family) {
    let [service, node, gateway, neighbour] = [SERVICE, NODE, GATEWAY, NEIGHBOUR].map(|address| family.ip(address));
    let network = TestNetwork::new(2);
    let [server, client] = &network.pods[..] else { panic!("two pods") };
    let mut proxy = Proxy::new(&network, mode, &[family]);
    serve_tcp(server, 8080, "server");

    proxy.sync(&state(family, ", type: NodePort", "TCP", &[0]));
    let response = network.neighbour.fetch(node, 30080).unwrap();
    assert_eq!(response, format!("server {gateway}"), "masqueraded");
    assert_eq!(responders(client, node, 30080, 3), ["server"]);
    assert_eq!(responders(&network.node, node, 30080, 3), ["server"]);
    assert!(is_refused(network.neighbour.fetch(node, 30081)));

    proxy.sync(&state(family, ", type: NodePort, externalTrafficPolicy: Local", "TCP", &[0]));
    let response = network.neighbour.fetch(node, 30080).unwrap();
    assert_eq!(response, format!("server {neighbour}"), "the client's address is preserved");

    // The endpoint is declared on another node, but runs here so that it responds. External traffic is dropped, and
    // traffic from this node and its Pods is served.
    let remote_endpoint =
        format!("{{addresses: [{}], conditions: {{ready: true}}, nodeName: node-2}}", family.ip(pod_ip(0)));
    proxy.sync(&state_with_endpoints(
        family,
        ", type: NodePort, externalTrafficPolicy: Local",
        "TCP",
        &remote_endpoint,
    ));
    assert!(is_dropped(&network.neighbour, node, 30080, node), "external traffic is dropped");
    assert_eq!(responders(client, node, 30080, 3), ["server"]);
    assert_eq!(responders(&network.node, node, 30080, 3), ["server"]);

    proxy.sync(&state_with_endpoints(family, ", internalTrafficPolicy: Local", "TCP", &remote_endpoint));
    assert!(is_dropped(client, service, 80, gateway), "no local endpoint");

    proxy.sync(&state(family, ", type: NodePort", "TCP", &[]));
    assert!(is_refused(network.neighbour.fetch(node, 30080)), "no endpoint anywhere");
}

fn a_host_port_does_not_capture_a_node_port(mode: Mode, family: Family) {
    let network = TestNetwork::new(2);
    serve_tcp(&network.pods[0], 8080, "server");
    serve_tcp(&network.pods[1], 30080, "other");
    Proxy::new(&network, mode, &[family]).sync(&state(family, ", type: NodePort", "TCP", &[0]));
    // As the portmap plugin appends its rules.
    for chain in ["PREROUTING", "OUTPUT"] {
        let rule = format!("-t nat -A {chain} -p tcp --dport 30080 -j DNAT --to-destination {}", family.ip(pod_ip(1)));
        let append = move || Command::new(family.select("iptables", "ip6tables")).args(rule.split(' ')).status();
        assert!(network.node.run(append).unwrap().success());
    }
    for client in [&network.neighbour, &*network.node] {
        assert_eq!(responders(client, family.ip(NODE), 30080, 1), ["server"]);
    }
}

fn session_affinity_pins_a_client(mode: Mode, family: Family) {
    let service = family.ip(SERVICE);
    let network = TestNetwork::new(3);
    let [first, second, client] = &network.pods[..] else { panic!("three pods") };
    let mut proxy = Proxy::new(&network, mode, &[family]);
    serve_tcp(first, 8080, "first");
    serve_tcp(second, 8080, "second");
    let spec = ", sessionAffinity: ClientIP";
    proxy.sync(&state(family, spec, "TCP", &[0, 1]));
    let chosen = responders(client, service, 80, 20);
    assert_eq!(chosen.len(), 1, "{chosen:?}");
    // An unrelated change preserves the affinity.
    proxy.sync(&state(family, ", sessionAffinity: ClientIP, externalIPs: [203.0.113.5, 2001:db8::5]", "TCP", &[0, 1]));
    assert_eq!(responders(client, service, 80, 20), chosen);
    // So does a restart, which rewrites all rules. A forgotten client would get the same endpoint every other time.
    for _ in 0..10 {
        proxy.restart(&state(family, spec, "TCP", &[0, 1]));
        assert_eq!(responders(client, service, 80, 1), chosen);
    }
    // When its endpoint is removed, the client gets another.
    let (remaining, name) = if chosen == ["first"] { (1, "second") } else { (0, "first") };
    proxy.sync(&state(family, spec, "TCP", &[remaining]));
    assert_eq!(responders(client, service, 80, 5), [name]);
}

fn udp_follows_the_endpoints(mode: Mode, family: Family) {
    let service = family.ip(SERVICE);
    let network = TestNetwork::new(3);
    let [first, second, client] = &network.pods[..] else { panic!("three pods") };
    let mut proxy = Proxy::new(&network, mode, &[family]);
    serve_udp(first, 8080, "first");
    serve_udp(second, 8080, "second");
    let socket = udp(client, service, 80);
    let response = || {
        let mut buffer = [0; 64];
        socket.send(b"?")?;
        socket.recv(&mut buffer).map(|length| String::from_utf8_lossy(&buffer[..length]).into_owned())
    };
    // Uses one socket throughout, as a DNS client does.
    proxy.sync(&state(family, "", "UDP", &[]));
    assert!(is_refused(response()));
    proxy.sync(&state(family, "", "UDP", &[0]));
    assert_eq!(response().unwrap(), "first");
    proxy.sync(&state(family, "", "UDP", &[1]));
    assert_eq!(response().unwrap(), "second");
}

fn a_load_balancer_serves_only_its_source_ranges(mode: Mode, family: Family) {
    let [service, gateway] = [SERVICE, GATEWAY].map(|address| family.ip(address));
    let balancer = family.ip(Ipv4Addr::new(10, 96, 200, 1));
    let network = TestNetwork::new(2);
    let [server, client] = &network.pods[..] else { panic!("two pods") };
    serve_tcp(server, 8080, "server");
    let ranges = Family::ALL.map(|family| family.cidr(NEIGHBOUR, 32)).join(", ");
    let mut state = state(family, &format!(", type: LoadBalancer, loadBalancerSourceRanges: [{ranges}]"), "TCP", &[0]);
    let status = format!("{{loadBalancer: {{ingress: [{{ip: {balancer}}}]}}}}");
    state.services[0].status = Some(serde_saphyr::from_str(&status).unwrap());
    Proxy::new(&network, mode, &[family]).sync(&state);

    assert_eq!(responders(&network.neighbour, balancer, 80, 3), ["server"]);
    assert!(is_dropped(client, balancer, 80, gateway));
    assert_eq!(responders(client, service, 80, 3), ["server"], "the cluster IP is not restricted");
}

/// Runs a command on the node and returns its output.
fn run(network: &TestNetwork, command: String) -> String {
    let output = network.node.run(move || Command::new("sh").args(["-ec", &command]).output().unwrap());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn switching_modes_removes_the_other_modes_rules() {
    let family = Family::Ipv4;
    let service = family.ip(SERVICE);
    let network = TestNetwork::new(2);
    let [server, client] = &network.pods[..] else { panic!("two pods") };
    serve_tcp(server, 8080, "server");
    run(&network, "iptables -t nat -N OTHER; iptables -t nat -A OUTPUT -j OTHER".to_owned());
    for mode in [Mode::Nftables, Mode::Iptables, Mode::Iptables, Mode::Nftables] {
        Proxy::new(&network, mode, &[family]).sync(&state(family, "", "TCP", &[0]));
        assert_eq!(responders(client, service, 80, 3), ["server"]);
        let rules = run(&network, "nft list tables; iptables-save".to_owned());
        assert_eq!(rules.contains("kube-proxy-test"), mode == Mode::Nftables, "{rules}");
        assert_eq!(rules.contains("TRI-"), mode == Mode::Iptables, "{rules}");
        assert!(rules.matches("-A PREROUTING").count() <= 1, "a restart must not repeat the jumps: {rules}");
        assert!(rules.contains("-A OUTPUT -j OTHER"), "{rules}");
    }
}

/// A dual-stack Service whose endpoint is Pod 0 for IPv4 and Pod 1 for IPv6.
fn dual_stack_state() -> State {
    let (mut both, mut ipv6) = (state(Family::Ipv4, "", "TCP", &[0]), state(Family::Ipv6, "", "TCP", &[1]));
    both.services[0].spec.as_mut().unwrap().cluster_ips = Some(Family::ALL.map(|f| f.ip(SERVICE).to_string()).into());
    ipv6.slices[0].metadata.name = Some("web-2".to_owned());
    both.slices.append(&mut ipv6.slices);
    let addresses = ipv6.node.unwrap().status.unwrap().addresses.unwrap();
    both.node.as_mut().unwrap().status.as_mut().unwrap().addresses.as_mut().unwrap().extend(addresses);
    both
}

#[test]
fn the_families_are_those_of_the_cluster_cidr_or_else_of_the_node() {
    let network = TestNetwork::new(2);
    let servers = ["first", "second"];
    network.pods.iter().zip(servers).for_each(|(pod, name)| serve_tcp(pod, 8080, name));
    let served_families = || {
        let rules = run(&network, "nft list ruleset; iptables-save; ip6tables-save".to_owned());
        Family::ALL.map(|family| rules.contains(&family.ip(SERVICE).to_string()))
    };
    for mode in [Mode::Nftables, Mode::Iptables] {
        let mut proxy = Proxy::new(&network, mode, &[]);
        proxy.sync(&state(Family::Ipv4, "", "TCP", &[0]));
        assert_eq!(served_families(), [true, false], "{mode}");
        proxy.sync(&dual_stack_state());
        for (family, server) in Family::ALL.into_iter().zip(servers) {
            assert_eq!(responders(&network.neighbour, family.ip(NODE), 30080, 3), [server], "{mode}");
        }
        proxy.sync(&State { node: None, ..dual_stack_state() });
        assert_eq!(served_families(), [true, true], "{mode}: the Node was deleted");

        for (families, expected) in
            [(&[Family::Ipv4][..], [true, false]), (&Family::ALL, [true, true]), (&[Family::Ipv6], [false, true])]
        {
            let mut proxy = Proxy::new(&network, mode, families);
            proxy.sync(&dual_stack_state());
            assert_eq!((served_families(), proxy.verify()), (expected, true), "{mode}");
        }
    }
}

#[test]
fn flushed_iptables_chains_are_detected_and_restored() {
    let family = Family::Ipv4;
    let service = family.ip(SERVICE);
    let network = TestNetwork::new(2);
    let [server, client] = &network.pods[..] else { panic!("two pods") };
    serve_tcp(server, 8080, "server");
    let mut proxy = Proxy::new(&network, Mode::Iptables, &[family]);
    let desired = state(family, "", "TCP", &[0]);
    proxy.sync(&desired);
    for tampering in ["-F PREROUTING", "-F"] {
        assert_eq!(responders(client, service, 80, 3), ["server"]);
        assert!(proxy.verify(), "traffic is not drift");
        run(&network, format!("iptables -t nat {tampering}"));
        assert!(!proxy.verify(), "{tampering}");
        proxy.restart(&desired);
    }
    assert_eq!(responders(client, service, 80, 3), ["server"]);
}

#[test]
fn foreign_changes_are_detected_and_reverted() {
    let family = Family::Ipv4;
    let service = family.ip(SERVICE);
    let network = TestNetwork::new(2);
    let [server, client] = &network.pods[..] else { panic!("two pods") };
    let mut proxy = Proxy::new(&network, Mode::Nftables, &[family]);
    serve_tcp(server, 8080, "server");
    let desired = state(family, "", "TCP", &[0]);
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
        assert!(is_unreachable(client, family));
        proxy.restart(&desired);
        assert_eq!(responders(client, service, 80, 3), ["server"]);
    }
    assert!(proxy.verify() && proxy.verify(), "nothing changed since");
}

#[test]
fn drift_after_an_incremental_change_is_detected() {
    Family::ALL.into_iter().for_each(detects_drift);
}

fn detects_drift(family: Family) {
    let network = TestNetwork::new(0);
    let mut proxy = Proxy::new(&network, Mode::Nftables, &[family]);
    let policies = ", externalIPs: [203.0.113.5, 203.0.113.6, 2001:db8::5], externalTrafficPolicy: Local";
    for spec in ["", ", sessionAffinity: ClientIP", policies] {
        for protocol in ["TCP", "UDP", "SCTP"] {
            proxy.sync(&state(family, spec, protocol, &[0, 1, 2]));
            assert!(proxy.verify(), "{protocol}{spec}");
        }
    }
    proxy.sync(&state(family, "", "TCP", &[0]));
    run(&network, format!("nft flush map {} kube-proxy-test tcp-endpoints", family.select("ip", "ip6")));
    assert!(!proxy.verify());
}

#[tokio::test]
async fn the_rules_converge_after_a_panic() {
    let family = Family::Ipv4;
    let service = family.ip(SERVICE);
    let network = TestNetwork::new(2);
    let [server, client] = &network.pods[..] else { panic!("two pods") };
    serve_tcp(server, 8080, "server");
    let (namespace, stores) = (network.node.path(), stores(&state(family, "", "TCP", &[0])));
    let actor = SyncActor::spawn(move || {
        netns::enter(&namespace);
        Syncer::new(
            Mode::Nftables,
            vec![options("kube-proxy-test")],
            stores.clone(),
            Duration::from_secs(600),
            Progress::default(),
        )
    });
    let sync = async || actor.send(SyncRules { triggers: Triggers::default(), rewrite: false }).await.unwrap().unwrap();
    assert_eq!((sync().await, sync().await), (1, 0));

    // The panic may have left the kernel in any state, so the new actor writes all rules.
    actor.inject_panic().await;
    assert!(network.node.run(|| Command::new("nft").args(["flush", "ruleset"]).status().unwrap()).success());
    assert_eq!((sync().await, sync().await), (1, 0));
    assert_eq!(responders(client, service, 80, 1), ["server"]);
}
