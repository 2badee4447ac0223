//! Random nodes and Pods from a small vocabulary, so that selectors, terms and domains often coincide.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use crate::model::{HOSTNAME, LabelMap};
use crate::testing::{self, PodBuilder};

pub(super) const NODES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
pub(super) const NAMESPACES: [&str; 3] = ["default", "default", "other"];
pub(super) const ZONE: &str = "topology.kubernetes.io/zone";
const APPS: [&str; 2] = ["web", "db"];
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub(super) fn pick<T: Clone>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())].clone()
}

/// Generates one or two values with a probability of one in `one_in`, and otherwise none.
fn up_to_two(rng: &mut StdRng, one_in: u32, mut create: impl FnMut(&mut StdRng) -> Value) -> Value {
    let count = if rng.random_ratio(1, one_in) { rng.random_range(1..=2) } else { 0 };
    (0..count).map(|_| create(rng)).collect()
}

pub(super) fn namespace_labels(rng: &mut StdRng) -> LabelMap {
    [("team".to_owned(), pick(rng, &["x", "y"]).to_owned())].into()
}

pub(super) fn node(rng: &mut StdRng, name: &str) -> Arc<Node> {
    let mut node = testing::node(name).allocatable(pick(rng, &["2", "4", "8"]), "8Gi");
    for (key, values) in [(ZONE, &["x", "y", "z", ""][..]), ("rack", &["1", "2"])] {
        if rng.random_ratio(5, 6) {
            node = node.label(key, pick(rng, values));
        }
    }
    let taints = up_to_two(rng, 4, |rng| json!({"key": "k", "effect": pick(rng, &["NoSchedule", "PreferNoSchedule"])}));
    let images = up_to_two(rng, 2, |rng| json!({"names": [pick(rng, &["img:1", "img:2"])], "sizeBytes": 900 << 20}));
    node.set(&["spec", "taints"], taints).set(&["status", "images"], images).build()
}

pub(super) fn template(rng: &mut StdRng) -> PodBuilder {
    let container = json!({"name": "c", "image": pick(rng, &["img:1", "img:2"])});
    let rack = |rng: &mut StdRng| json!({"matchExpressions": [{"key": "rack", "operator": "In", "values": [pick(rng, &["1", "2"])]}]});
    let weighted = |rng: &mut StdRng| json!({"weight": pick(rng, &[1, 10]), "podAffinityTerm": term(rng)});
    let mut affinity = json!({
        "nodeAffinity": {PREFERRED: up_to_two(rng, 6, |rng| json!({"weight": 5, "preference": rack(rng)}))},
        "podAffinity": {REQUIRED: up_to_two(rng, 5, term), PREFERRED: up_to_two(rng, 4, weighted)},
        "podAntiAffinity": {REQUIRED: up_to_two(rng, 5, term), PREFERRED: up_to_two(rng, 4, weighted)},
    });
    if rng.random_ratio(1, 6) {
        affinity["nodeAffinity"][REQUIRED] = json!({"nodeSelectorTerms": [rack(rng)]});
    }
    let pod = testing::pod("template")
        .set(&["metadata", "namespace"], pick(rng, &NAMESPACES).into())
        .set(&["spec", "containers"], json!([container]))
        .set(&["spec", "affinity"], affinity)
        .set(&["spec", "topologySpreadConstraints"], up_to_two(rng, 2, constraint))
        .set(&["spec", "tolerations"], up_to_two(rng, 4, |_| json!({"key": "k", "operator": "Exists"})))
        .label("app", pick(rng, &APPS))
        .label("tier", pick(rng, &["1", "2"]))
        .cpu(pick(rng, &["100m", "1"]))
        .priority(pick(rng, &[0, 1]));
    match rng.random_range(0..8) {
        0 => pod.port(json!({"containerPort": 80, "hostPort": 80})),
        1 => pod.set(&["spec", "nodeSelector"], json!({"rack": "1"})),
        _ => pod,
    }
}

fn selector(rng: &mut StdRng) -> Value {
    let app = pick(rng, &APPS);
    match rng.random_range(0..8) {
        0 => json!({}),
        1 => json!({"matchExpressions": [{"key": "app", "operator": "NotIn", "values": [app]}]}),
        2 => json!({"matchLabels": {"app": app, "tier": "1"}}),
        _ => json!({"matchLabels": {"app": app}}),
    }
}

fn topology_key(rng: &mut StdRng) -> &'static str {
    pick(rng, &[HOSTNAME, ZONE, "rack"])
}

fn term(rng: &mut StdRng) -> Value {
    let mut term = json!({"labelSelector": selector(rng), "topologyKey": topology_key(rng)});
    match rng.random_range(0..6) {
        0 => term["namespaces"] = json!(NAMESPACES),
        1 => term["namespaceSelector"] = json!({}),
        2 => term["namespaceSelector"] = json!({"matchLabels": {"team": "x"}}),
        _ => {}
    }
    term
}

fn constraint(rng: &mut StdRng) -> Value {
    json!({
        "maxSkew": pick(rng, &[1, 2]),
        "minDomains": pick(rng, &[1, 1, 4]),
        "topologyKey": topology_key(rng),
        "labelSelector": selector(rng),
        "whenUnsatisfiable": pick(rng, &["DoNotSchedule", "ScheduleAnyway"]),
        "nodeAffinityPolicy": pick(rng, &["Honor", "Ignore"]),
        "nodeTaintsPolicy": pick(rng, &["Honor", "Ignore"]),
    })
}
