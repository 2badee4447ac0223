//! Pods on two nodes reach each other directly, and external hosts through masquerading.

use std::io::Write as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::Error;
use crate::actor::Handle;
use crate::agent::{Agent, check_plugins};
use crate::cleanup::{CniDirs, cleanup};
use crate::overlay::Encapsulation;
use crate::plan::Settings;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};
use trireme_client::{Store, Triggers};
use trireme_machinery::cidr::GATEWAY_LABEL;
use trireme_testkit::netns::{self, Family, Namespace};

use super::topology::{NEIGHBOUR, NODE_1, NODE_1_OUTSIDE, NODE_2, TestNetwork, observed_source, serve};

const REQUIRED_PLUGINS: &str = "/usr/lib/cni";

in_both_families!(
    pods_communicate_across_two_nodes,
    a_tunnel_carries_both_families,
    cleanup_removes_the_network_and_runtime_leftovers,
);

/// The two Nodes, of which the first `allocated` have Pod CIDRs.
fn node_objects(families: &[Family], allocated: u8) -> Vec<Node> {
    let node = |(number, address): (u8, _)| {
        let addresses = families.iter().map(|family| json!({ "type": "InternalIP", "address": family.ip(address) }));
        let ranges = families.iter().map(|family| family.cidr([10, 244, number, 0], 24)).filter(|_| number < allocated);
        let node = json!({
            "metadata": { "name": format!("n{}", number + 1) },
            "spec": { "podCIDRs": ranges.collect::<Vec<_>>() },
            "status": { "addresses": addresses.collect::<Vec<_>>() },
        });
        serde_json::from_value(node).unwrap()
    };
    [(0, NODE_1), (1, NODE_2)].map(node).into()
}

pub(crate) fn nodes(families: &[Family], allocated: u8) -> Store<Node> {
    Store::of(Vec::new(), node_objects(families, allocated))
}

pub(crate) fn agent(name: &str, dir: &Path, nodes: Store<Node>) -> Agent {
    Agent::new(settings(name, dir), dir.join("net.d"), None, nodes, Duration::from_secs(600))
}

/// Runs one sync of the agent in its node's network namespace.
pub(crate) fn sync(namespace: &Namespace, mut agent: Agent) -> (Agent, Result<bool, Error>) {
    namespace.block_on(move || async move {
        let result = agent.sync(&Triggers::default()).await;
        (agent, result)
    })
}

pub(crate) fn conflist(dir: &Path, name: &str) -> Value {
    let text = std::fs::read_to_string(dir.join(format!("net.d/10-trireme-{name}.conflist"))).unwrap();
    serde_json::from_str(&text).unwrap()
}

/// Runs the plugins of a configuration list on a Pod's namespace, as a container runtime does. Returns its addresses.
pub(crate) fn add_pod(node: &Namespace, conf: &Value, pod: &Namespace, ports: &Value) -> Vec<IpAddr> {
    let mut result = Value::Null;
    for plugin in conf["plugins"].as_array().unwrap() {
        let mut config = plugin.clone();
        config["cniVersion"] = conf["cniVersion"].clone();
        config["name"] = conf["name"].clone();
        config["runtimeConfig"] = json!({ "portMappings": ports });
        if !result.is_null() {
            config["prevResult"] = result;
        }
        result = call_plugin(node, "ADD", plugin["type"].as_str().unwrap(), pod, &config);
    }
    let addresses = result["ips"].as_array().unwrap().iter().map(|ip| ip["address"].as_str().unwrap());
    addresses.map(|address| address.split('/').next().unwrap().parse().unwrap()).collect()
}

fn call_plugin(node: &Namespace, command: &'static str, plugin: &str, pod: &Namespace, config: &Value) -> Value {
    let binary = format!("{REQUIRED_PLUGINS}/{plugin}");
    let (pod_path, pod_id, input) = (pod.path(), pod.name().to_owned(), config.to_string());
    let output = node.run(move || {
        let mut child = Command::new(binary)
            .env("CNI_COMMAND", command)
            .env("CNI_CONTAINERID", pod_id.replace('-', ""))
            .env("CNI_NETNS", pod_path)
            .env("CNI_IFNAME", "eth0")
            .env("CNI_PATH", REQUIRED_PLUGINS)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    });
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{plugin}: {text}");
    serde_json::from_str(&text).unwrap()
}

fn pods_communicate_across_two_nodes(family: Family) {
    let [node_1, node_2, node_1_outside, neighbour] =
        [NODE_1, NODE_2, NODE_1_OUTSIDE, NEIGHBOUR].map(|ip| family.ip(ip));
    let (second_cidr, foreign_cidr) = (family.cidr([10, 244, 1, 0], 24), family.cidr([10, 99, 0, 0], 24));
    let network = TestNetwork::new();
    let [first, second] = &network.nodes;
    let dir = tempfile::tempdir().unwrap();

    // Without a Pod CIDR the agent does nothing, and writes no CNI configuration that would let Pods start.
    let (agent_2, result) = sync(second, agent("n2", dir.path(), nodes(&[family], 1)));
    assert!(!result.unwrap());
    assert!(!dir.path().join("net.d").exists());

    let both_nodes = nodes(&[family], 2);
    let (agent_1, result) = sync(first, agent("n1", dir.path(), both_nodes.clone()));
    assert!(result.unwrap());
    let (_agent_2, result) = sync(second, agent_2.with_nodes(both_nodes.clone()));
    assert!(result.unwrap());

    let (conf_1, conf_2) = (conflist(dir.path(), "n1"), conflist(dir.path(), "n2"));
    assert_eq!(conf_1["plugins"][0]["mtu"], 1400, "the MTU of the node's link");
    let [pod_a, pod_b, pod_c] = ["pa", "pb", "pc"].map(|suffix| Namespace::new(suffix).unwrap());
    let ip_a = add_pod(first, &conf_1, &pod_a, &json!([]))[0];
    let ports = json!([{ "hostPort": 8088, "containerPort": 80, "protocol": "tcp" }]);
    let ip_b = add_pod(first, &conf_1, &pod_b, &ports)[0];
    let ip_c = add_pod(second, &conf_2, &pod_c, &json!([]))[0];
    assert_eq!([ip_a, ip_c], [[10, 244, 0, 2], [10, 244, 1, 2]].map(|ip| family.ip(ip.into())));

    // Traffic between Pods keeps its source address, on one node and across nodes.
    serve(&pod_b, 80);
    serve(&pod_c, 80);
    assert_eq!(observed_source(&pod_a, ip_b, 80), ip_a);
    assert_eq!(observed_source(&pod_a, ip_c, 80), ip_a);
    assert_eq!(observed_source(&pod_c, ip_b, 80), ip_c);
    // An external host sees the node's address, since it has no route to Pods.
    serve(&network.neighbour, 80);
    assert_eq!(observed_source(&pod_a, neighbour, 80), node_1_outside);
    // Other nodes' addresses are outside the Pod network too. A node's own processes are not masqueraded.
    serve(second, 81);
    assert_eq!(observed_source(&pod_a, node_2, 81), node_1);
    assert_eq!(observed_source(first, ip_c, 80), node_1);
    // A host port is forwarded to its Pod.
    assert_eq!(observed_source(&network.neighbour, node_1_outside, 8088), neighbour);

    if family == Family::Ipv6 {
        // A Pod's router advertisements must not change the node's routes (CVE-2020-10749).
        let accept_ra = first.run(|| std::fs::read_to_string("/proc/sys/net/ipv6/conf/tri-n1/accept_ra"));
        assert_eq!(accept_ra.unwrap(), "0\n");
    }

    let other_table = family.select("table ip6 trireme", "table ip trireme");
    assert!(!network_state(first).contains(other_table), "only the node's family has rules");

    // Drift is repaired, and a sync without drift changes nothing.
    let before = std::fs::metadata(dir.path().join("net.d/10-trireme-n1.conflist")).unwrap().modified().unwrap();
    first.ip(&["route", "delete", &second_cidr]).unwrap();
    let nft = first.run(move || {
        Command::new("nft").args(["flush", "table", family.select("ip", "ip6"), "trireme-n1"]).status().unwrap()
    });
    assert!(nft.success());
    // The neighbour has no return route.
    serve(first, 81);
    assert!(pod_a.is_blackholed(neighbour, 80, (node_1, 81)).unwrap());
    let (agent_1, result) = sync(first, agent_1);
    assert!(result.unwrap());
    assert_eq!(observed_source(&pod_a, ip_c, 80), ip_a);
    assert_eq!(observed_source(&pod_a, neighbour, 80), node_1_outside);
    let after = std::fs::metadata(dir.path().join("net.d/10-trireme-n1.conflist")).unwrap().modified().unwrap();
    assert_eq!(before, after, "an unchanged configuration is not rewritten");

    // A deleted node's route is removed, and foreign routes stay.
    first.ip(&["route", "add", &foreign_cidr, "via", &node_2.to_string()]).unwrap();
    let (_agent_1, result) = sync(first, agent_1.with_nodes(nodes(&[family], 1)));
    assert!(result.unwrap());
    let routes = first.ip(&[family.select("-4", "-6"), "route", "show"]).unwrap();
    assert!(!routes.contains(&second_cidr) && routes.contains(&foreign_cidr), "{routes}");
}

/// The first node is a gateway with an address of the `underlay` family, so one tunnel has to carry both families.
fn a_tunnel_carries_both_families(underlay: Family) {
    let (network, dir) = (TestNetwork::new(), tempfile::tempdir().unwrap());
    let [first, second] = &network.nodes;
    let families = [Family::Ipv6, Family::Ipv4];
    let mut behind_gateway = node_objects(&families, 2);
    let label = underlay.ip(NODE_1).to_string().replace(':', "-");
    behind_gateway[0].metadata.labels = Some([(GATEWAY_LABEL.to_owned(), label)].into());
    for (address, family) in behind_gateway[0].status.as_mut().unwrap().addresses.iter_mut().flatten().zip(families) {
        address.address = family.ip(NODE_1_OUTSIDE).to_string();
    }
    let sync_both = |nodes: &[Node]| {
        for (node, name) in [(first, "n1"), (second, "n2")] {
            let agent = agent(name, dir.path(), Store::of(Vec::new(), nodes.to_vec()));
            assert!(sync(node, agent.with_encapsulation(Encapsulation::Always)).1.unwrap());
        }
    };
    let devices = || ["trx-n1", "trx6-n1"].map(|device| first.ip(&["link", "show", device]).ok());
    sync_both(&behind_gateway);
    assert_eq!(devices().map(|device| device.is_some()), Family::ALL.map(|family| family == underlay));
    assert_eq!(conflist(dir.path(), "n1")["plugins"][0]["mtu"], underlay.select(1350, 1330));
    let [client, server] = ["pa", "pb"].map(|suffix| Namespace::new(suffix).unwrap());
    let client_ips = add_pod(first, &conflist(dir.path(), "n1"), &client, &json!([]));
    let server_ips = add_pod(second, &conflist(dir.path(), "n2"), &server, &json!([]));
    assert_eq!(server_ips, families.map(|family| family.ip([10, 244, 1, 2].into())), "in the order of podCIDRs");
    serve(&server, 80);
    let check_traffic = || {
        for (at, family) in families.into_iter().enumerate() {
            assert_eq!(observed_source(&client, server_ips[at], 80), client_ips[at]);
            let node_source = family.ip([10, 244, 0, family.select(0, 1)].into());
            assert_eq!(observed_source(first, server_ips[at], 80), node_source);
        }
    };
    check_traffic();
    let before = devices();
    sync_both(&behind_gateway);
    assert_eq!(devices(), before, "an unchanged device is not recreated");

    // Without a gateway, each family has a tunnel of its own.
    sync_both(&node_objects(&families, 2));
    assert!(devices().iter().all(Option::is_some));
    check_traffic();
    sync_both(&node_objects(&families, 2).into_iter().map(without_addresses).collect::<Vec<_>>());
    assert_eq!(devices(), [None, None]);
}

fn without_addresses(node: Node) -> Node {
    Node { status: None, ..node }
}

/// Writes libcni's cached result of an attachment.
fn write_cached_result(dir: &Path, network: &str, pod: &Namespace, ports: &Value) -> PathBuf {
    let (results, id) = (dir.join("results"), pod.name().replace('-', ""));
    std::fs::create_dir_all(&results).unwrap();
    std::fs::write(results.join(format!("cni-loopback-{id}-lo")), "{}").unwrap();
    let attachment = json!({
        "kind": "cniCacheV1", "containerId": id, "ifName": "eth0", "networkName": network,
        "capabilityArgs": { "portMappings": ports }, "result": { "cniVersion": "1.0.0" },
    });
    let path = results.join(format!("{network}-{}-eth0", "0123456789abcdef".repeat(4)));
    std::fs::write(&path, attachment.to_string()).unwrap();
    path
}

pub(crate) fn settings(name: &str, dir: &Path) -> Settings {
    Settings {
        name: format!("trireme-{name}"),
        bridge: format!("tri-{name}"),
        cluster_cidrs: Family::ALL.map(|family| family.cidr([10, 244, 0, 0], 16).parse().unwrap()).into(),
        ipam_dir: dir.join("ipam"),
        node_name: name.to_owned(),
    }
}

/// The Pod networking state in a node's network namespace.
fn network_state(node: &Namespace) -> String {
    let output_of = |binary: &'static str, arguments: &'static [&'static str]| {
        let output = node.run(move || Command::new(binary).args(arguments).output().unwrap());
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let rules =
        [output_of("nft", &["list", "ruleset"]), output_of("iptables-save", &[]), output_of("ip6tables-save", &[])]
            .concat();
    [output_of("ip", &["link"]), output_of("ip", &["route"]), output_of("ip", &["-6", "route"]), rules].concat()
}

fn cleanup_removes_the_network_and_runtime_leftovers(family: Family) {
    let (second_cidr, foreign_cidr) = (family.cidr([10, 244, 1, 0], 24), family.cidr([10, 99, 0, 0], 24));
    let (ip, iptables) = family.select(("ip", "iptables"), ("ip6", "ip6tables"));
    let network = TestNetwork::new();
    let node = &network.nodes[0];
    let dir = tempfile::tempdir().unwrap();
    let dirs = CniDirs {
        conf_dir: dir.path().join("net.d"),
        bin_dir: REQUIRED_PLUGINS.into(),
        results: dir.path().join("results"),
    };
    node.ip(&["route", "add", &foreign_cidr, "via", &family.ip(NODE_2).to_string()]).unwrap();
    let status = node.run(move || Command::new(iptables).args(["-P", "FORWARD", "DROP"]).status().unwrap());
    assert!(status.success());
    let (_agent, result) = sync(node, agent("n1", dir.path(), nodes(&[family], 2)));
    assert!(result.unwrap());
    let ports = json!([{ "hostPort": 8088, "containerPort": 80, "protocol": "tcp" }]);
    let pod = Namespace::new("left").unwrap();
    add_pod(node, &conflist(dir.path(), "n1"), &pod, &ports);
    let result_path = write_cached_result(dir.path(), "trireme-n1", &pod, &ports);
    let added_policy_table = node.run(|| Command::new("nft").arg("add table inet trireme-n1").status().unwrap());
    assert!(added_policy_table.success());
    let before = network_state(node);
    for marker in ["tri-n1", "trireme-n1", second_cidr.as_str(), "8088", "trireme pods"] {
        assert!(before.contains(marker), "{marker}: {before}");
    }

    // Another agent also has a table here, so the shared state stays.
    let added = node.run(move || Command::new("nft").args(["add", "table", ip, "trireme-n2"]).status().unwrap());
    assert!(added.success());
    let clean = || {
        let (settings, dirs) = (settings("n1", dir.path()), dirs.clone());
        node.block_on(move || async move { cleanup(&settings, &dirs).await }).unwrap();
        network_state(node)
    };
    let remaining = clean();
    assert!(!["tri-n1", "trireme-n1", "8088"].iter().any(|marker| remaining.contains(marker)), "{remaining}");
    assert!(
        [second_cidr.as_str(), "trireme pods", "trireme-n2"].iter().all(|marker| remaining.contains(marker)),
        "{remaining}"
    );
    assert_eq!(
        std::fs::read_dir(dir.path().join("results")).unwrap().count(),
        0,
        "{result_path:?} and its loopback result are removed"
    );
    assert!(!dir.path().join("ipam/trireme-n1").exists());
    assert_eq!(std::fs::read_dir(dir.path().join("net.d")).unwrap().count(), 0);

    // The last agent removes the rest, and cleanup is idempotent.
    node.run(move || Command::new("nft").args(["delete", "table", ip, "trireme-n2"]).status().unwrap());
    for _ in 0..2 {
        let remaining = clean();
        assert!(
            ![second_cidr.as_str(), "trireme pods", "CNI-HOSTPORT"].iter().any(|marker| remaining.contains(marker)),
            "{remaining}"
        );
        assert!(remaining.contains(&foreign_cidr), "foreign routes stay: {remaining}");
    }
}

#[test]
fn only_an_ipv6_network_needs_ipv6_and_it_keeps_router_advertisements() {
    let (network, dir) = (TestNetwork::new(), tempfile::tempdir().unwrap());
    let [first, second] = &network.nodes;
    let sysctl =
        |name: &'static str| first.run(move || std::fs::read_to_string(format!("/proc/sys/net/ipv6/conf/{name}")));
    let sysctls = || ["all/forwarding", "eth1/accept_ra"].map(|name| sysctl(name).unwrap().trim().to_owned());
    first.ip(&["route", "add", "default", "via", "fe80::1", "dev", "eth1", "proto", "ra"]).unwrap();
    for (family, expected) in [(Family::Ipv4, ["0", "1"]), (Family::Ipv6, ["1", "2"])] {
        assert!(sync(first, agent("n1", dir.path(), nodes(&[family], 2))).1.unwrap());
        assert_eq!(sysctls(), expected);
    }

    second.run(|| std::fs::write("/proc/sys/net/ipv6/conf/all/disable_ipv6", "1")).unwrap();
    let tunnelled = agent("n2", dir.path(), nodes(&[Family::Ipv4], 2)).with_encapsulation(Encapsulation::Always);
    assert!(sync(second, tunnelled).1.unwrap());
    let error = sync(second, agent("n2", dir.path(), nodes(&Family::ALL, 2))).1.unwrap_err().to_string();
    assert!(error.contains("IPv6 is disabled on this node"), "{error}");
    let without_cidrs = Settings { cluster_cidrs: Vec::new(), ..settings("n2", dir.path()) };
    let unconfigured =
        Agent::new(without_cidrs, dir.path().join("net.d"), None, nodes(&Family::ALL, 2), Duration::from_secs(600));
    assert!(sync(second, unconfigured).1.unwrap(), "without --cluster-cidr, IPv4 works alone");
}

#[test]
fn the_error_names_a_missing_plugin() {
    let dir = tempfile::tempdir().unwrap();
    let error = check_plugins(dir.path()).unwrap_err().to_string();
    assert!(error.contains("bridge is missing") && error.contains("containernetworking-plugins"), "{error}");
    check_plugins(Path::new(REQUIRED_PLUGINS)).unwrap();
}

#[tokio::test]
async fn the_network_converges_after_a_panic() {
    let network = TestNetwork::new();
    let (node, dir) = (&network.nodes[0], tempfile::tempdir().unwrap());
    let (namespace, path) = (node.path(), dir.path().to_owned());
    let actor = Handle::spawn("pod network", move || {
        netns::enter(&namespace);
        agent("n1", &path, nodes(&[Family::Ipv4], 2))
    });
    assert!(actor.reconcile(Triggers::default()).await.unwrap());
    let configuration = conflist(dir.path(), "n1");

    // As if the panic had interrupted a sync.
    actor.inject_panic().await;
    node.ip(&["route", "delete", "10.244.1.0/24"]).unwrap();
    std::fs::remove_dir_all(dir.path().join("net.d")).unwrap();
    assert!(actor.reconcile(Triggers::default()).await.unwrap());
    assert!(node.ip(&["route"]).unwrap().contains(&format!("10.244.1.0/24 via {NODE_2}")));
    assert_eq!(conflist(dir.path(), "n1"), configuration);
}
