//! The cloud-controller under `trireme up`: load balancers, routes, and the nodes' instances.

use std::{collections::BTreeSet, net::UdpSocket, process::Command, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use trireme_testkit::{Cluster, Options, poll, trireme_binary};

use crate::support::{DEFAULT, LONG_TIMEOUT, WEB, condition_status, http_get, wait_for, wait_for_ready_pods};

/// An unresponsive node is NotReady after 8 s, and an instance that has been missing for 1 s is removed.
const FLAGS: &str = "--nodes 2 --no-recorder --no-metrics-server \
    --set controllers.node-monitor-grace-period=8s --set kubelet.node-lease-duration-seconds=8 \
    --set cloud-controller.instance-removal-delay=1s --set cloud-controller.node-monitor-period=200ms \
    --set cloud-controller.configure-cloud-routes=true --set cloud-controller.cluster-cidr=10.244.0.0/16";

/// One cluster for all steps, because startup dominates the run time.
#[test]
fn load_balancers_route_traffic_and_only_removed_nodes_are_deleted() -> anyhow::Result<()> {
    let cluster = &Cluster::up(Options::new(FLAGS))?;
    let instance: Value = serde_json::from_slice(&std::fs::read(cluster.state().join("instance.json"))?)?;
    let network = format!("10.{}.{}", instance["network"][1], instance["network"][2]);
    let host = format!("{network}.1");
    let [node_1, node_2] = [wait_for_node_init(cluster, "node-1")?, wait_for_node_init(cluster, "node-2")?];

    // TCP with the Local policy, to a Pod on node-2; UDP with the Cluster policy, to a socket of this test.
    cluster.apply(
        &WEB.replace("replicas: 2", "replicas: 1").replace("containers:", "nodeName: node-2\n      containers:"),
    )?;
    patch(cluster, "web", &json!({"spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local"}}))?;
    let web = wait_for_address(cluster, "web")?;
    let server = UdpSocket::bind((host.as_str(), 0))?;
    cluster.apply(&udp_service(&host, server.local_addr()?.port()))?;
    let udp = wait_for_address(cluster, "udp")?;
    assert_eq!([&web, &udp], [&format!("{network}.129"), &format!("{network}.130")]);
    wait_for_ready_pods(cluster, "app=web", 1)?;
    wait_for_route(&web, &[&node_2])?;
    wait_for_route(&udp, &[&node_1, &node_2])?;
    poll::until("a response", LONG_TIMEOUT, || http_get(&web, 80, "/"))?;

    // Without its proxy node-1 is unhealthy. Without its rules, it no longer intercepts this host's traffic.
    cluster.kill("proxy-1")?;
    if node_1 == host {
        run(Command::new("nft").args(["delete", "table", "ip", &format!("kube-proxy-{}", text(&instance["id"]))]))?;
    }
    wait_for_route(&udp, &[&node_2])?;
    let response = poll::until("a response through the route", LONG_TIMEOUT, || http_get(&web, 80, "/"))?;
    assert!(response.contains(&format!("from: {host}:")), "the client's address is lost: {response}");
    poll::until("a UDP round trip", LONG_TIMEOUT, || round_trip(&udp, &server))?;

    patch(cluster, "web", &json!({"spec": {"loadBalancerSourceRanges": ["203.0.113.0/24"]}}))?;
    poll::until("other sources to be blocked", LONG_TIMEOUT, || {
        http_get(&web, 80, "/").err().context("the Service still responds")
    })?;
    patch(cluster, "web", &json!({"spec": {"loadBalancerSourceRanges": [format!("{host}/32")]}}))?;
    poll::until("this source to be allowed", LONG_TIMEOUT, || http_get(&web, 80, "/"))?;

    an_exhausted_pool_is_explained_and_recovers(cluster, &network, &udp)?;
    assert_eq!(wait_for_address(cluster, "web")?, web, "a restart changed the address");
    only_a_removed_node_is_deleted(cluster, &node_2)?;

    cluster.stop()?;
    let routes = run(Command::new("ip").args(["route", "show", "table", "all"]))?;
    assert!(!routes.contains(&format!("{network}.")), "{routes}");
    Ok(())
}

fn an_exhausted_pool_is_explained_and_recovers(cluster: &Cluster, network: &str, udp: &str) -> anyhow::Result<()> {
    let pool = format!("{network}.128/30");
    trireme(cluster, &format!("up --no-examples {FLAGS} --set cloud-controller.load-balancer-pool={pool}"))?;
    cluster.kubectl("create service loadbalancer third --tcp=80")?.ok()?;
    let diagnosis = poll::until("why to name the pool", LONG_TIMEOUT, || {
        let mut why = Command::new(trireme_binary()?);
        why.args(["why", "service/third", "-o", "json", "--kubeconfig"]).arg(cluster.kubeconfig());
        let diagnosis = String::from_utf8(why.output()?.stdout)?;
        ensure!(diagnosis.contains(&format!("the address pool {pool} is exhausted")), "{diagnosis}");
        Ok(serde_json::from_str::<Value>(&diagnosis)?)
    })?;
    assert_eq!(diagnosis["component"], "cloud-controller", "{diagnosis}");

    // kubectl waits for the finalizer.
    cluster.kubectl("delete service udp --timeout=120s")?.ok()?;
    assert_eq!(wait_for_address(cluster, "third")?, udp);
    wait_for_events(cluster, "third", &["EnsuringLoadBalancer", "SyncLoadBalancerFailed", "EnsuredLoadBalancer"])?;
    wait_for_events(cluster, "udp", &["DeletingLoadBalancer", "DeletedLoadBalancer"])?;
    patch(cluster, "third", &json!({"spec": {"type": "ClusterIP"}}))?;
    wait_for_route(udp, &[])
}

fn only_a_removed_node_is_deleted(cluster: &Cluster, node_2: &str) -> anyhow::Result<()> {
    let pod_routes = || run(Command::new("ip").args(["route", "show", "proto", "119", "via", node_2]));
    assert!(pod_routes()?.starts_with("10.244."), "node-2 has no route");
    cluster.kill("kubelet-1")?;
    cluster.kill("kubelet-2")?;
    let wait_for_unresponsive = |expected: &[&str]| {
        wait_for(cluster, &format!("only the unresponsive nodes {expected:?}"), |api| {
            let nodes = api.list("/api/v1/nodes")?;
            let states = nodes.iter().map(|node| (text(&node["metadata"]["name"]), condition_status(node, "Ready")));
            let states: Vec<_> = states.collect();
            ensure!(states.iter().copied().eq(expected.iter().map(|name| (*name, "Unknown"))), "{states:?}");
            Ok(())
        })
    };
    wait_for_unresponsive(&["node-1", "node-2"])?;
    // node-1 is unresponsive for the whole removal delay of node-2, and is checked as often.
    trireme(cluster, "down --node node-2")?;
    wait_for_events(cluster, "node-2", &["DeletingNode"])?;
    poll::until("node-2 to lose its route", LONG_TIMEOUT, || {
        ensure!(pod_routes()?.is_empty(), "it still has one");
        Ok(())
    })?;
    wait_for_unresponsive(&["node-1"])?;
    cluster.start()?;
    wait_for_node_init(cluster, "node-2").map(drop)
}

/// Waits until the cloud-controller has initialized a Node and routed to it. Returns its address.
fn wait_for_node_init(cluster: &Cluster, name: &str) -> anyhow::Result<String> {
    wait_for(cluster, &format!("{name} to be initialized"), |api| {
        let node = api.get(&format!("/api/v1/nodes/{name}"))?;
        ensure!(node["spec"]["providerID"] == format!("trireme://local/{name}"), "{}", node["spec"]);
        ensure!(node["spec"]["taints"].is_null(), "{}", node["spec"]);
        ensure!(node["metadata"]["labels"]["topology.kubernetes.io/zone"] == "local-a", "no zone");
        ensure!(condition_status(&node, "NetworkUnavailable") == "False", "no route");
        Ok(text(&node["status"]["addresses"][0]["address"]).to_owned())
    })
}

fn wait_for_address(cluster: &Cluster, service: &str) -> anyhow::Result<String> {
    wait_for(cluster, &format!("an address for {service}"), |api| {
        let service = api.get(&format!("{DEFAULT}/services/{service}"))?;
        let address =
            service["status"]["loadBalancer"]["ingress"][0]["ip"].as_str().context("the address is pending")?;
        ensure!(service["metadata"]["finalizers"] == json!(["service.kubernetes.io/load-balancer-cleanup"]));
        Ok(address.to_owned())
    })
}

/// Waits until the kernel routes the address to exactly these nodes.
fn wait_for_route(address: &str, nodes: &[&str]) -> anyhow::Result<()> {
    poll::until(&format!("a route from {address} to {nodes:?}"), LONG_TIMEOUT, || {
        let route = run(Command::new("ip").args(["route", "show", address]))?;
        let fields: Vec<&str> = route.split_whitespace().collect();
        let next_hops: BTreeSet<&str> = fields.windows(2).filter(|pair| pair[0] == "via").map(|pair| pair[1]).collect();
        ensure!(next_hops == nodes.iter().copied().collect(), "{route}");
        Ok(())
    })
}

fn wait_for_events(cluster: &Cluster, name: &str, reasons: &[&str]) -> anyhow::Result<()> {
    wait_for(cluster, &format!("the Events of {name}"), |api| {
        let events = api.list(&format!("{DEFAULT}/events?fieldSelector=involvedObject.name={name}"))?;
        let found: BTreeSet<&str> = events.iter().map(|event| text(&event["reason"])).collect();
        ensure!(reasons.iter().all(|reason| found.contains(reason)), "{found:?}");
        Ok(())
    })
}

fn udp_service(endpoint: &str, port: u16) -> String {
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "udp"},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 7, "protocol": "UDP"}]},
    });
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": "udp", "labels": {"kubernetes.io/service-name": "udp"}},
        "addressType": "IPv4", "ports": [{"port": port, "protocol": "UDP"}], "endpoints": [{"addresses": [endpoint]}],
    });
    json!({"apiVersion": "v1", "kind": "List", "items": [service, slice]}).to_string()
}

/// The client is connected, so it accepts the reply only from the load balancer's address.
fn round_trip(address: &str, server: &UdpSocket) -> anyhow::Result<()> {
    let client = UdpSocket::bind("0.0.0.0:0")?;
    client.connect((address, 7))?;
    for socket in [&client, server] {
        socket.set_read_timeout(Some(Duration::from_secs(2)))?;
    }
    let mut buffer = [0; 4];
    client.send(b"ping")?;
    let (_, sender) = server.recv_from(&mut buffer)?;
    server.send_to(b"pong", sender)?;
    client.recv(&mut buffer)?;
    ensure!(&buffer == b"pong");
    Ok(())
}

fn patch(cluster: &Cluster, service: &str, patch: &Value) -> anyhow::Result<()> {
    cluster.kubectl_with(&["patch", "service", service, "--patch", &patch.to_string()], "")?.ok().map(drop)
}

fn trireme(cluster: &Cluster, arguments: &str) -> anyhow::Result<String> {
    run(Command::new(trireme_binary()?).args(arguments.split_whitespace()).arg("--state-dir").arg(cluster.state()))
}

fn run(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
