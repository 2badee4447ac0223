//! Decides which changes need a sync, and which Nodes load balancers may use.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Node, Service};
use trireme_client::{Change, Object as _, ObjectKey, Store};

use crate::objects::{NodeExt as _, ServiceExt as _, label};

pub(super) const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";
/// The queue key for updating the nodes of all load balancers. It has no namespace, so it cannot collide with a
/// Service's.
pub(super) const NODES_KEY: &str = "nodes";
/// The queue key for deleting load balancers that have no Service.
pub(super) const ORPHANS_KEY: &str = "orphans";

const EXCLUDE_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const TO_BE_DELETED_TAINT: &str = "ToBeDeletedByClusterAutoscaler";

pub(super) fn has_finalizer(service: &Service) -> bool {
    service.metadata.finalizers.iter().flatten().any(|name| name == FINALIZER)
}

fn is_managed(service: &Service) -> bool {
    service.wants_load_balancer() || has_finalizer(service)
}

/// Whether the Service lacks an address or a port that another may release.
pub(super) fn needs_address_or_port(service: &Service) -> bool {
    let requested = service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_ref());
    let lacks_requested =
        requested.is_some() && service.ingress().iter().all(|ingress| ingress.ip.as_ref() != requested);
    let lacks_port = service.port_statuses().any(|port| port.error.is_some());
    service.is_pending() || service.wants_load_balancer() && (lacks_requested || lacks_port)
}

fn has_address(service: &Service, address: IpAddr) -> bool {
    service.wants_load_balancer() && service.ingress_addresses().any(|own| own == address)
}

/// The keys to sync after a change: the Service's own first, then those of Services that may use what it released.
pub(super) fn keys_for_service(
    change: &Change<Service>,
    services: &Store<Service>,
    nodes: &Store<Node>,
) -> Vec<ObjectKey> {
    let (own_key, may_release) = match change {
        Change::Added(service) => (is_managed(service).then(|| service.key()), false),
        Change::Updated { old, new } => {
            let lost_ingress = !old.ingress().is_empty() && old.ingress() != new.ingress();
            // A Node may have appeared between the allocation of an address and its status.
            let is_contested = old.ingress() != new.ingress()
                && nodes.list().iter().any(|node| node.ips().any(|address| has_address(new, address)));
            (
                (is_contested || needs_sync(old, new)).then(|| new.key()),
                lost_ingress || has_finalizer(old) && !has_finalizer(new),
            )
        }
        Change::Deleted(service) => {
            let is_load_balancer = service.spec.as_ref().is_some_and(|s| s.type_.as_deref() == Some("LoadBalancer"));
            (is_load_balancer.then(|| ObjectKey::cluster(ORPHANS_KEY)), is_load_balancer || has_finalizer(service))
        }
    };
    let mut keys = Vec::from_iter(own_key);
    if may_release {
        keys.extend(
            services.list().iter().filter(|service| needs_address_or_port(service)).map(|service| service.key()),
        );
    }
    keys
}

/// The controller's own finalizer and status do not count, unless another client removed them.
fn needs_sync(old: &Service, new: &Service) -> bool {
    if !new.wants_load_balancer() {
        return has_finalizer(new);
    }
    old.uid() != new.uid()
        || old.spec != new.spec
        || old.metadata.annotations != new.metadata.annotations
        || has_finalizer(old) && !has_finalizer(new)
        || !old.ingress().is_empty() && !old.ingress_addresses().eq(new.ingress_addresses())
}

/// Readiness does not matter: load balancers check their nodes' health themselves.
pub(super) fn is_eligible(node: &Node) -> bool {
    // As upstream: any value excludes the Node, except those that Go parses as false.
    let is_false = |value: &str| ["0", "f", "F", "false", "FALSE", "False"].contains(&value);
    label(node, EXCLUDE_LABEL).is_none_or(is_false) && !node.has_taint(TO_BE_DELETED_TAINT) && !node.is_deleting()
}

pub(super) fn keys_for_node(change: &Change<Node>, services: &Store<Service>) -> Vec<ObjectKey> {
    let is_relevant = match change {
        Change::Added(node) | Change::Deleted(node) => is_eligible(node),
        Change::Updated { old, new } => {
            is_eligible(old) != is_eligible(new)
                || old.provider_id() != new.provider_id()
                || !old.internal_ips().eq(new.internal_ips())
        }
    };
    let mut keys = keys_for_node_addresses(change, services);
    keys.extend(is_relevant.then(|| ObjectKey::cluster(NODES_KEY)));
    keys
}

/// The Services that have an address which the Node has gained, and those that may use one which it has lost.
fn keys_for_node_addresses(change: &Change<Node>, services: &Store<Service>) -> Vec<ObjectKey> {
    let (old, new): (BTreeSet<IpAddr>, BTreeSet<IpAddr>) = match change {
        Change::Added(node) => (BTreeSet::new(), node.ips().collect()),
        Change::Updated { old, new } => (old.ips().collect(), new.ips().collect()),
        Change::Deleted(node) => (node.ips().collect(), BTreeSet::new()),
    };
    if old == new {
        return Vec::new();
    }
    let is_affected = |service: &Service| {
        new.difference(&old).any(|address| has_address(service, *address))
            || !old.is_subset(&new) && needs_address_or_port(service)
    };
    services.list().iter().filter(|service| is_affected(service)).map(|service| service.key()).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::from_json;

    fn service(name: &str, finalizers: &[&str], spec: Value, address: Option<&str>) -> Service {
        let ingress = Vec::from_iter(address.map(|address| json!({"ip": address})));
        from_json(&json!({
            "metadata": {"namespace": "default", "name": name, "uid": name, "finalizers": finalizers},
            "spec": spec,
            "status": {"loadBalancer": {"ingress": ingress}},
        }))
    }

    fn load_balancer() -> Value {
        json!({"type": "LoadBalancer"})
    }

    /// It is excluded from load balancers, which does not free its address.
    fn node(address: &str) -> Node {
        let status = json!({"addresses": [{"type": "InternalIP", "address": address}]});
        from_json(&json!({"metadata": {"name": "w", "labels": {EXCLUDE_LABEL: ""}}, "status": status}))
    }

    fn others() -> Store<Service> {
        let pending = service("pending", &[FINALIZER], load_balancer(), None);
        Store::of(Vec::new(), [pending, service("served", &[FINALIZER], load_balancer(), Some("10.0.0.9"))])
    }

    fn key_names(change: &Change<Service>) -> Vec<String> {
        let nodes = Store::of(Vec::new(), [node("10.0.0.7")]);
        keys_for_service(change, &others(), &nodes).into_iter().map(|key| key.name).collect()
    }

    fn updated(old: &Service, new: &Service) -> Vec<String> {
        key_names(&Change::Updated { old: Arc::new(old.clone()), new: Arc::new(new.clone()) })
    }

    #[test]
    fn other_types_and_classes_are_ignored() {
        let added = |spec| key_names(&Change::Added(Arc::new(service("a", &[], spec, None))));
        assert_eq!(added(load_balancer()), ["a"]);
        assert!(added(json!({"type": "NodePort"})).is_empty());
        assert!(added(json!({"type": "LoadBalancer", "loadBalancerClass": "example.com/lb"})).is_empty());
    }

    #[test]
    fn the_controllers_own_writes_cause_no_sync_but_their_removal_does() {
        let created = service("a", &[], load_balancer(), None);
        let with_finalizer = service("a", &[FINALIZER], load_balancer(), None);
        let provisioned = service("a", &[FINALIZER], load_balancer(), Some("10.0.0.1"));
        assert!(updated(&created, &with_finalizer).is_empty());
        assert!(updated(&with_finalizer, &provisioned).is_empty());
        assert_eq!(updated(&provisioned, &with_finalizer)[0], "a");
        assert_eq!(updated(&with_finalizer, &created)[0], "a");
    }

    #[test]
    fn a_release_requeues_the_waiting_services_afterwards() {
        let provisioned = service("a", &[FINALIZER], load_balancer(), Some("10.0.0.1"));
        let retyped = service("a", &[FINALIZER], json!({"type": "ClusterIP"}), None);
        let cleaned = service("a", &[], json!({"type": "ClusterIP"}), None);
        assert_eq!(updated(&provisioned, &retyped), ["a", "pending"]);
        assert_eq!(updated(&retyped, &cleaned), ["pending"]);
        assert_eq!(key_names(&Change::Deleted(Arc::new(provisioned))), [ORPHANS_KEY, "pending"]);
    }

    #[test]
    fn a_service_is_synced_when_a_node_takes_or_frees_an_address() {
        let names = |change| Vec::from_iter(keys_for_node(&change, &others()).into_iter().map(|key| key.name));
        let [elsewhere, conflicting] = ["10.0.0.8", "10.0.0.9"].map(|address| Arc::new(node(address)));
        assert!(names(Change::Added(elsewhere.clone())).is_empty());
        assert!(names(Change::Updated { old: conflicting.clone(), new: conflicting.clone() }).is_empty());
        assert_eq!(names(Change::Added(conflicting.clone())), ["served"]);
        assert_eq!(names(Change::Deleted(conflicting.clone())), ["pending"]);
        assert!(names(Change::Updated { old: elsewhere, new: conflicting }).contains(&"served".to_owned()));

        let [pending, late] =
            [None, Some("10.0.0.7")].map(|address| service("a", &[FINALIZER], load_balancer(), address));
        assert_eq!(updated(&pending, &late), ["a"]);
    }

    #[test]
    fn excluded_and_terminating_nodes_are_not_eligible() {
        let eligible = |node: Value| is_eligible(&from_json(&node));
        assert!(eligible(json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}})));
        assert!(eligible(json!({"metadata": {"labels": {EXCLUDE_LABEL: "false"}}})));
        assert!(!eligible(json!({"metadata": {"labels": {EXCLUDE_LABEL: ""}}})));
        assert!(!eligible(json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})));
        assert!(!eligible(json!({"spec": {"taints": [{"key": TO_BE_DELETED_TAINT, "effect": "NoSchedule"}]}})));
    }
}
