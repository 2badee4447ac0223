//! The replicas that Nodes and Leases show to exist, but that no API server has a stream of.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::meta;
use trireme_service::actor::report::Replica;
use trireme_testing::simulation::NODE_LABEL;

use crate::controllers::identity::is_expired;
use crate::types::Stored;

/// The services whose replicas each renew a Lease, and the group of those Leases.
const LEASE_GROUPS: [(&str, &str); 3] = [
    ("controllers", "trireme-controllers"),
    ("scheduler", "trireme-scheduler-0"),
    ("cloud-controller", "trireme-cloud-controller-0"),
];

/// The kubelet of each real Node that is not listed.
pub(super) fn kubelets(nodes: &[Arc<Stored>], listed: &[Replica]) -> Vec<Replica> {
    let listed: BTreeSet<_> = listed.iter().map(Replica::key).collect();
    let mut missing = Vec::new();
    for node in nodes {
        if node.label(NODE_LABEL).is_none() && !listed.contains(&("kubelet", &*node.name)) {
            missing.push(Replica::unread("kubelet", &node.name, "its Node exists, but it is not connected"));
        }
    }
    missing
}

/// One entry for each service that has more live Leases than listed replicas. A Lease does not have its replica's name.
pub(super) fn workers(leases: &[Value], listed: &[Replica], now: Timestamp) -> Vec<Replica> {
    let mut missing = Vec::new();
    for (service, group) in LEASE_GROUPS {
        let live = leases.iter().filter(|lease| is_live_worker(lease, group, now)).count();
        let listed = listed.iter().filter(|replica| replica.service == service).count();
        if live > listed {
            let reason = format!("replicas with a live Lease: {live}; of those not connected: {}", live - listed);
            missing.push(Replica::unread(service, "(unknown)", reason));
        }
    }
    missing
}

fn is_live_worker(lease: &Value, group: &str, now: Timestamp) -> bool {
    meta::label(lease, "trireme.dev/claims") == Some(group)
        && meta::label(lease, "trireme.dev/lease") == Some("worker")
        && lease["spec"]["leaseDurationSeconds"].as_i64().is_some_and(|seconds| !is_expired(lease, now, seconds))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_live_worker_that_is_not_listed_is_reported() {
        let lease = |renewed: &str| {
            json!({
                "metadata": {"labels": {"trireme.dev/claims": "trireme-controllers", "trireme.dev/lease": "worker"}},
                "spec": {"leaseDurationSeconds": 15, "renewTime": format!("2026-01-01T00:{renewed}.000000Z")},
            })
        };
        let leases = [lease("00:00"), lease("00:58"), lease("00:59")];
        let now = "2026-01-01T00:01:00Z".parse().unwrap();
        let listed = ["a", "b"].map(|name| Replica::unread("controllers", name, "frozen"));

        assert!(workers(&leases, &listed, now).is_empty());
        let missing = workers(&leases, &listed[..1], now);
        assert_eq!(Vec::from_iter(missing.iter().map(Replica::key)), [("controllers", "(unknown)")]);
    }
}
