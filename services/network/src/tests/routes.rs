//! Route ownership: the agent adds, changes and removes its own routes, and leaves others alone whatever their CIDR.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use crate::Error;
use crate::family::Family;
use crate::routes::set_direct;
use trireme_testkit::netns::Namespace;

use super::topology::{NEIGHBOUR, NODE_2, TestNetwork};

fn set(node: &Namespace, desired: &[(&str, Ipv4Addr)]) -> Result<bool, Error> {
    let desired: BTreeMap<_, _> = desired.iter().map(|(range, via)| (range.parse().unwrap(), (*via).into())).collect();
    node.run(move || set_direct(&[Family::Ipv4], &desired))
}

#[test]
fn a_foreign_route_is_never_replaced() {
    let network = TestNetwork::new();
    let node = &network.nodes[0];
    let routes = || node.ip(&["route", "show"]).unwrap();
    node.ip(&["route", "add", "default", "via", &NEIGHBOUR.to_string()]).unwrap();
    node.ip(&["route", "add", "10.244.1.0/24", "via", &NEIGHBOUR.to_string()]).unwrap();

    let error = set(node, &[("0.0.0.0/0", NODE_2), ("10.244.1.0/24", NODE_2), ("10.244.2.0/24", NODE_2)]).unwrap_err();
    assert!(error.to_string().contains("File exists"), "{error}");
    let after = routes();
    assert!(after.contains(&format!("default via {NEIGHBOUR}")), "{after}");
    assert!(after.contains(&format!("10.244.1.0/24 via {NEIGHBOUR}")), "{after}");
    assert!(after.contains(&format!("10.244.2.0/24 via {NODE_2}")), "the route without a conflict is added: {after}");

    // A node changes its address, and is then removed.
    assert!(set(node, &[("10.244.2.0/24", NEIGHBOUR)]).unwrap());
    assert!(routes().contains(&format!("10.244.2.0/24 via {NEIGHBOUR}")), "{}", routes());
    assert!(!set(node, &[("10.244.2.0/24", NEIGHBOUR)]).unwrap());
    assert!(set(node, &[]).unwrap());
    let after = routes();
    assert!(
        !after.contains("10.244.2.0/24") && after.contains("default via") && after.contains("10.244.1.0/24"),
        "{after}"
    );
}
