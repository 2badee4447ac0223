//! Dual-stack and IPv6-only clusters: two nodes on the host, and a machine that joins from another subnet.

use std::net::IpAddr;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use trireme_testkit::{Cluster, Options, poll};

use crate::{
    machines::{self, HOST_IP, Router, check_connectivity, deploy_echo_on},
    support::{LONG_TIMEOUT, http_get, without_add_ons},
};

const NODES: [&str; 3] = ["node-1", "node-2", "east"];

#[test]
fn a_dual_stack_cluster_serves_both_families() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons("--nodes=2 --ip-family=dual --no-console"))?;
    check_cluster(&cluster, &["IPv4", "IPv6"])?;
    check_added_range(&cluster)
}

/// With the add-ons, which must register their APIs in that family.
#[test]
fn an_ipv6_cluster_serves_only_that_family() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--nodes=2 --ip-family=ipv6"))?;
    check_cluster(&cluster, &["IPv6"])?;
    poll::until("a node's metrics", LONG_TIMEOUT, || cluster.kubectl("top node node-2")?.ok()).map(drop)
}

fn get(cluster: &Cluster, object: &str) -> anyhow::Result<Value> {
    Ok(serde_json::from_str(&cluster.kubectl(&format!("get {object} -o json"))?.ok()?)?)
}

/// The addresses in one field of a list's items, which must be of these families.
fn addresses(list: &Value, field: &str, families: &[&str]) -> anyhow::Result<Vec<IpAddr>> {
    let found = list.as_array().into_iter().flatten().filter_map(|item| item[field].as_str()?.parse().ok());
    let found: Vec<IpAddr> = found.collect();
    let family = |address: &IpAddr| if address.is_ipv4() { "IPv4" } else { "IPv6" };
    ensure!(found.iter().map(family).eq(families.iter().copied()), "expected {families:?} in {list}");
    Ok(found)
}

fn host(address: IpAddr) -> String {
    if address.is_ipv4() { address.to_string() } else { format!("[{address}]") }
}

fn check_cluster(cluster: &Cluster, families: &[&str]) -> anyhow::Result<()> {
    let router = Router::new()?;
    let mut machine = router.add_machine("east", 81)?;
    router.add_ipv6(&machine, 81)?;
    machine.join(&machines::run_token_command(&cluster.kubeconfig(), &format!("create --address={HOST_IP}"))?)?;
    let kubectl = |line: &str| cluster.kubectl(line);
    for node in NODES {
        deploy_echo_on(&kubectl, node)?;
        addresses(&get(cluster, &format!("node/{node}"))?["status"]["addresses"], "address", families)?;
    }
    check_connectivity(&kubectl, &NODES)?;

    let reach = |from: &str, target: String| {
        poll::until(&format!("{from} to reach {target}"), LONG_TIMEOUT, || {
            kubectl(&format!("exec on-{from} -- /echo get {target}/"))?.ok()
        })
    };
    for (from, to) in [("node-1", "east"), ("east", "node-2"), ("node-2", "node-1")] {
        let source = addresses(&get(cluster, &format!("pod/on-{from}"))?["status"]["podIPs"], "ip", families)?;
        let target = addresses(&get(cluster, &format!("pod/on-{to}"))?["status"]["podIPs"], "ip", families)?;
        for (source, target) in source.into_iter().zip(target) {
            let response = reach(from, format!("{}:8080", host(target)))?;
            ensure!(response.contains(&format!("from: {}:", host(source))), "the source was translated: {response}");
        }
    }

    let patch = json!({"spec": {"type": "LoadBalancer", "ipFamilyPolicy": "PreferDualStack"}});
    kubectl(&format!("patch service on-node-2 -p {patch}"))?.ok()?;
    let ingress = poll::until("the load balancer's addresses", LONG_TIMEOUT, || {
        addresses(&get(cluster, "service/on-node-2")?["status"]["loadBalancer"]["ingress"], "ip", families)
    })?;
    for address in ingress {
        poll::until("the load balancer to respond", LONG_TIMEOUT, || http_get(&host(address), 8080, "/"))?;
    }
    Ok(())
}

/// A Service can have an address of an added ServiceCIDR, which then cannot be deleted.
fn check_added_range(cluster: &Cluster) -> anyhow::Result<()> {
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "added"}, "spec": {
        "ipFamilies": ["IPv6"], "clusterIP": "fd00:11::7", "selector": {"run": "on-node-2"}, "ports": [{"port": 8080}],
    }});
    ensure!(cluster.apply(&service.to_string()).is_err(), "the address is in no range yet");
    let range = json!({"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": "added"},
        "spec": {"cidrs": ["fd00:11::/112"]}});
    cluster.apply(&range.to_string())?;
    cluster.kubectl("wait servicecidr/added --for=condition=Ready --timeout=60s")?.ok()?;
    cluster.apply(&service.to_string())?;
    poll::until("the Service to respond", LONG_TIMEOUT, || {
        cluster.kubectl("exec on-node-1 -- /echo get added:8080/")?.ok()
    })?;
    cluster.kubectl("delete servicecidr/added --wait=false")?.ok()?;
    cluster.kubectl("wait servicecidr/added --for=condition=Ready=False --timeout=60s")?.ok()?;
    cluster.kubectl("delete service/added")?.ok()?;
    cluster.apply(&service.to_string()).err().map(drop).context("a range that is being deleted was used")
}
