//! Compares the incremental plan with the full one, over random changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use trireme_client::Change;

use super::{NodePortAddresses, Plan, RuleOptions, build_routing, full_ruleset, iptables};
use crate::catalog::Catalog;
use crate::conntrack::UdpEndpoints;
use crate::family::Family;
use crate::model::{NodeView, service_ports};
use crate::ruleset::{Ruleset, update_script};
use crate::{Mode, health_check};

/// Few names and addresses, so that Services share chains and endpoints, and compete for frontends.
const SERVICES: u8 = 5;

fn pick(rng: &mut StdRng, choices: Value) -> Value {
    choices.as_array().unwrap().choose(rng).unwrap().clone()
}

fn service(rng: &mut StdRng, number: u8) -> Value {
    json!({
        "metadata": {"namespace": "default", "name": format!("s{number}")},
        "spec": {
            "clusterIP": pick(rng, json!([format!("10.96.0.{number}"), format!("10.96.1.{number}"), "None"])),
            "ports": [
                {"name": "a", "port": 80, "nodePort": pick(rng, json!([0, 30000, 30001]))},
                {"name": "b", "port": 53 + number, "protocol": "UDP"},
            ],
            "externalIPs": pick(rng, json!([[], ["203.0.113.1"]])),
            "sessionAffinity": pick(rng, json!(["None", "None", "ClientIP"])),
            "externalTrafficPolicy": pick(rng, json!(["Cluster", "Local"])),
            "internalTrafficPolicy": pick(rng, json!(["Cluster", "Local"])),
            "healthCheckNodePort": pick(rng, json!([0, 31000, 31001])),
            "loadBalancerSourceRanges": pick(rng, json!([[], ["192.0.2.0/24"]])),
        },
        "status": {"loadBalancer": {"ingress": pick(rng, json!([[], [{"ip": "203.0.113.2"}]]))}},
    })
}

fn slice(rng: &mut StdRng, number: u8) -> Value {
    let endpoint = |rng: &mut StdRng| {
        json!({
            "addresses": [format!("10.244.0.{}", rng.random_range(0..6))],
            "nodeName": pick(rng, json!(["here", "there"])),
            "conditions": {"ready": rng.random_bool(0.8), "serving": true, "terminating": rng.random_bool(0.3)},
        })
    };
    let labels = json!({"kubernetes.io/service-name": format!("s{}", rng.random_range(0..SERVICES))});
    json!({
        "metadata": {"namespace": "default", "name": format!("e{number}"), "labels": labels},
        "addressType": "IPv4",
        "ports": [{"name": "a", "port": 8080}, {"name": "b", "port": 5353, "protocol": "UDP"}],
        "endpoints": (0..rng.random_range(0..4)).map(|_| endpoint(rng)).collect::<Vec<_>>(),
    })
}

/// Writes or deletes an object. As in a watch, a deletion may carry a state that was never reported.
fn random_change<K>(
    rng: &mut StdRng,
    objects: &mut BTreeMap<u8, Arc<K>>,
    generate: fn(&mut StdRng, u8) -> Value,
) -> Change<K>
where
    K: serde::de::DeserializeOwned,
{
    let number = rng.random_range(0..SERVICES);
    let new: Arc<K> = Arc::new(serde_json::from_str(&generate(rng, number).to_string()).unwrap());
    if rng.random_bool(0.2) && objects.remove(&number).is_some() {
        return Change::Deleted(new);
    }
    match objects.insert(number, new.clone()) {
        Some(old) => Change::Updated { old, new },
        None => Change::Added(new),
    }
}

fn options() -> RuleOptions {
    RuleOptions {
        family: Family::Ipv4,
        table: "t".to_owned(),
        masquerade_mark: 0x4000,
        masquerade_all: false,
        cluster_cidrs: vec!["10.244.0.0/16".parse().unwrap()],
        node_ports: NodePortAddresses::Primary,
    }
}

#[test]
fn a_conflicting_address_routes_to_one_service() {
    let (mut services, mut slices) = (Vec::new(), Vec::new());
    for (number, endpoints) in [(1, 3), (2, 1)] {
        let name = format!("s{number}");
        let spec =
            json!({"clusterIP": format!("10.96.0.{number}"), "ports": [{"port": 80}], "externalIPs": ["203.0.113.1"]});
        let service = json!({"metadata": {"namespace": "default", "name": name}, "spec": spec});
        services.push(Arc::new(serde_json::from_str::<Service>(&service.to_string()).unwrap()));
        let slice = json!({
            "metadata": {"namespace": "default", "name": name, "labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4",
            "ports": [{"name": "", "port": 8080}],
            "endpoints": (0..endpoints).map(|n| json!({"addresses": [format!("10.244.{number}.{n}")]})).collect::<Vec<_>>(),
        });
        slices.push(Arc::new(serde_json::from_str::<EndpointSlice>(&slice.to_string()).unwrap()));
    }
    let node = NodeView::default();
    let rules = full_ruleset(&service_ports(&services, &slices, &node, Family::Ipv4), &node, &options());
    let contested = rules.elements["tcp-endpoints"].iter().filter(|(key, _)| key.starts_with("203.0.113.1 "));
    assert_eq!(contested.map(|(_, endpoint)| endpoint).collect::<Vec<_>>(), ["10.244.2.0 . 8080"]);
}

#[test]
fn the_incremental_plan_equals_the_full_plan() {
    let options = options();
    for seed in 0..20 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (mut services, mut slices) = (BTreeMap::new(), BTreeMap::new());
        let (catalog, mut incremental) = (Catalog::default(), Plan::default());
        let mut node = NodeView { name: "here".to_owned(), ..NodeView::default() };
        let (mut rules, mut udp, mut checks) = (Ruleset::default(), BTreeMap::new(), BTreeMap::new());
        for step in 0..50 {
            for _ in 0..rng.random_range(0..4) {
                match rng.random_range(0..10) {
                    0 => node.addresses = vec![[192, 168, 0, rng.random_range(1..3)].into()],
                    1..5 => catalog.record_service(random_change::<Service>(rng, &mut services, service)),
                    _ => catalog.record_slice(random_change::<EndpointSlice>(rng, &mut slices, slice)),
                }
            }
            incremental.update(&catalog, &catalog.take_changed(), false, node.clone(), Mode::Nftables, &options);
            let (services, slices): (Vec<_>, Vec<_>) =
                (services.values().cloned().collect(), slices.values().cloned().collect());
            let ports = service_ports(&services, &slices, &node, Family::Ipv4);
            let context = format!("seed {seed}, step {step}");

            let previous = std::mem::replace(&mut rules, full_ruleset(&ports, &node, &options));
            let (before, after) = incremental.take_rule_changes();
            assert_eq!(update_script("t", &before, &after), update_script("t", &previous, &rules), "{context}");
            assert_eq!((&incremental.ruleset(), incremental.port_count()), (&rules, ports.len()), "{context}");
            let chains = |routing| iptables::render(&routing, &options);
            assert_eq!(
                chains(incremental.routing(&options)),
                chains(build_routing(&ports, &node, &options)),
                "{context}"
            );

            incremental.take_health_check_changes().apply(&mut checks);
            assert_eq!(checks, health_check::plan(&services, &ports, &node, &options), "{context}");

            let previous = std::mem::replace(&mut udp, UdpEndpoints::new(&ports, &node).addresses);
            let mut changed = udp.clone();
            changed.retain(|address, endpoints| !endpoints.is_empty() && previous.get(address) != Some(endpoints));
            assert_eq!(incremental.take_udp_changes().addresses, changed, "{context}");
        }
    }
}
