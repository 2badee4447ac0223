//! Cluster states, and the golden scripts for the transitions between them. `UPDATE_GOLDEN=1` regenerates the scripts.

use super::objects::{State, arcs, options};
use crate::family::Family;
use crate::model::{NodeView, service_ports};
use crate::plan::{base_commands, full_ruleset};
use crate::ruleset::{Ruleset, rewrite_script, update_script};
use serde::Deserialize;

const TABLE: &str = "ip kube-proxy";

#[derive(Deserialize)]
struct Case {
    steps: Vec<State>,
}

fn check(name: &str) {
    let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/golden");
    let case = std::fs::read_to_string(dir.join(format!("{name}.yaml"))).unwrap();
    let case: Case = serde_saphyr::from_str(&case).unwrap();
    let options = options("kube-proxy");
    let mut current = None::<Ruleset>;
    let mut scripts = String::new();
    for (number, step) in case.steps.iter().enumerate() {
        let node = NodeView::new("node-1", step.node.as_ref(), Family::Ipv4);
        let ports = service_ports(&arcs(&step.services), &arcs(&step.slices), &node, Family::Ipv4);
        let desired = full_ruleset(&ports, &node, &options);
        let script = match &current {
            // The fixed part has a golden script of its own.
            None if name != "base" => update_script(TABLE, &Ruleset::default(), &desired),
            None => rewrite_script(TABLE, &base_commands(&options), &desired),
            Some(current) => update_script(TABLE, current, &desired),
        };
        scripts += &format!("# step {}\n{script}\n", number + 1);
        current = Some(desired);
    }
    let file = dir.join(format!("{name}.nft"));
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&file, &scripts).unwrap();
    }
    let golden = std::fs::read_to_string(&file).unwrap_or_default();
    assert!(scripts == golden, "{name}: the scripts differ from the golden ones:\n{scripts}");
}

#[test]
fn base_table() {
    check("base");
}

#[test]
fn cluster_ip_with_changing_endpoints() {
    check("cluster-ip");
}

#[test]
fn node_ports_and_external_addresses_of_both_policies() {
    check("external");
}

#[test]
fn session_affinity() {
    check("affinity");
}

#[test]
fn services_of_other_proxies_are_ignored() {
    check("others");
}
