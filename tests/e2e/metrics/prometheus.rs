//! Real Prometheus in a Pod discovers and scrapes every component, through Services like kube-prometheus-stack's.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use trireme_testkit::{Cluster, installed, poll};

use crate::support::{LONG_TIMEOUT, WEB, http_get, items, wait_for_ready_pods, without_add_ons};

/// The chart's Services: name, selector and port. Then the number of instances, and a metric of that component alone.
const SERVICES: [(&str, [&str; 2], u16, u32, &str); 5] = [
    ("kube-scheduler", ["component", "kube-scheduler"], 10259, 1, "scheduler_pending_pods"),
    ("kube-controller-manager", ["component", "kube-controller-manager"], 10257, 2, "trireme_claims_shards_held"),
    ("kube-proxy", ["k8s-app", "kube-proxy"], 10249, 2, "kubeproxy_network_programming_duration_seconds_sum > 0"),
    ("kube-etcd", ["component", "etcd"], 2381, 3, "etcd_server_has_leader == 1"),
    ("coredns", ["k8s-app", "kube-dns"], 9153, 1, "trireme_actor_mailbox_depth{actor='dns zone'}"),
];

#[test]
fn prometheus_scrapes_every_component() -> anyhow::Result<()> {
    let binary = installed("tools/prometheus/bin/prometheus");
    ensure!(binary.exists(), "{} is missing; `cargo xtask test slow` installs it", binary.display());
    let cluster = Cluster::up(without_add_ons("--nodes 2 --controllers 2 --store-members 3"))?;
    assert!(leases(&cluster)?.is_empty(), "nothing is published without a Service");
    for (name, [key, value], port, ..) in SERVICES {
        let ports = json!([{"name": "http-metrics", "port": port, "targetPort": port}]);
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "kube-system"},
            "spec": {"clusterIP": "None", "selector": {key: value}, "ports": ports},
        });
        cluster.apply(&service.to_string())?;
    }
    cluster.apply(&include_str!("prometheus.yaml").replace("BINARY", &binary.to_string_lossy()))?;
    wait_for_ready_pods(&cluster, "app=prometheus", 1)?;
    cluster.apply(WEB)?;

    let jobs = [("apiserver", 1), ("kubelet", 2), ("cadvisor", 2)];
    let jobs = jobs.into_iter().chain(SERVICES.map(|(name, _, _, count, _)| (name, count)));
    let expected: BTreeMap<String, u32> = jobs.map(|(job, count)| (job.to_owned(), count)).collect();
    poll::until("every target to be up", LONG_TIMEOUT, || {
        for query in ["up", "up == 1"] {
            let found = instances_by_job(&cluster, query)?;
            ensure!(found == expected, "{query}: {found:?}");
        }
        for (name, _, _, count, query) in SERVICES {
            let found = instances_by_job(&cluster, query)?;
            ensure!(found.get(name) == Some(&count), "{query}: {found:?}");
            // This version of Prometheus cannot read discovery.k8s.io/v1.
            let slices = format!("get endpointslices -n kube-system -l kubernetes.io/service-name={name} -o json");
            let slices = items(&cluster, &slices)?;
            let in_slices = addresses(slices.iter(), "endpoints", "/addresses/0");
            ensure!(in_slices == endpoints(&cluster, name)?, "the slices of {name} have {in_slices:?}");
        }
        Ok(())
    })?;
    let published = leases(&cluster)?;

    for name in ["kube-proxy", "kube-etcd", "coredns"] {
        let (address, port) = endpoints(&cluster, name)?.pop_first().context("no endpoint")?;
        let error = http_get(&address, port, "/metrics").err().context("metrics were served without a token")?;
        assert!(error.to_string().contains("403"), "{name}: {error}");
    }
    check_pods_replace_a_component(&cluster)?;
    assert_eq!(leases(&cluster)?, published, "the Leases are not renewed");

    let (address, port) = endpoints(&cluster, "kube-etcd")?.pop_first().context("no endpoint")?;
    cluster.kubectl("delete service kube-etcd -n kube-system")?.ok()?;
    poll::until("the store's metrics to be withdrawn", LONG_TIMEOUT, || {
        ensure!(leases(&cluster)?.len() == published.len() - 3, "Leases remain");
        ensure!(std::net::TcpStream::connect((address.as_str(), port)).is_err(), "the port is open");
        Ok(())
    })
}

fn check_pods_replace_a_component(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.kubectl("run dns -n kube-system --image trireme.local/echo:1 --labels k8s-app=kube-dns")?.ok()?;
    poll::until("the Pod to be the only endpoint", LONG_TIMEOUT, || {
        let endpoints = cluster.kubectl("get endpoints coredns -n kube-system -o json")?.json()?;
        let subsets = endpoints["subsets"].as_array().context("no subsets")?;
        let addresses: Vec<&Value> = subsets.iter().filter_map(|s| s["addresses"].as_array()).flatten().collect();
        ensure!(matches!(addresses[..], [only] if only["targetRef"]["name"] == "dns"), "{addresses:?}");
        Ok(())
    })
}

/// How many instances of each job have a series that the query returns.
fn instances_by_job(cluster: &Cluster, query: &str) -> anyhow::Result<BTreeMap<String, u32>> {
    let query = format!("count by (job) (count by (job, instance) ({query}))");
    let query: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let path = format!("/api/v1/namespaces/default/pods/prometheus:9090/proxy/api/v1/query?query={query}");
    let response = cluster.kubectl(&format!("get --raw {path}"))?.json()?;
    let entry =
        |row: &Value| Some((row["metric"]["job"].as_str()?.to_owned(), row["value"][1].as_str()?.parse().ok()?));
    Ok(response["data"]["result"].as_array().context("no result")?.iter().filter_map(entry).collect())
}

fn endpoints(cluster: &Cluster, service: &str) -> anyhow::Result<BTreeSet<(String, u16)>> {
    let endpoints = cluster.kubectl(&format!("get endpoints {service} -n kube-system -o json"))?.json()?;
    Ok(addresses(endpoints["subsets"].as_array().into_iter().flatten(), "addresses", "/ip"))
}

/// The addresses in a field of each slice or subset, with its first port.
fn addresses<'a>(groups: impl Iterator<Item = &'a Value>, field: &str, pointer: &str) -> BTreeSet<(String, u16)> {
    let entries = groups.flat_map(|group| group[field].as_array().into_iter().flatten().map(move |e| (group, e)));
    let parse = |(group, entry): (&Value, &Value)| {
        Some((entry.pointer(pointer)?.as_str()?.to_owned(), group["ports"][0]["port"].as_u64()?.try_into().ok()?))
    };
    entries.filter_map(parse).collect()
}

fn leases(cluster: &Cluster) -> anyhow::Result<Vec<Value>> {
    items(cluster, "get leases -n kube-system -l trireme.dev/metrics -o json")
}
