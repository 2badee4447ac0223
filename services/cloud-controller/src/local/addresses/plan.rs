//! Chooses a Service's address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Service};
use trireme_client::Object as _;

use crate::address_pool::AddressPool;
use crate::objects::{NodeExt as _, ServiceExt as _};
use crate::provider::Rejected;

/// Addresses by the UID of their Service.
pub(super) type Allocations = BTreeMap<String, IpAddr>;
/// The names of Nodes by their addresses.
pub(super) type NodeAddresses = BTreeMap<IpAddr, String>;

#[derive(Clone, Copy)]
pub(super) struct Pool(pub(super) AddressPool);

pub(super) fn node_addresses(nodes: &[Arc<Node>]) -> NodeAddresses {
    nodes.iter().flat_map(|node| node.ips().map(move |address| (address, node.name().to_owned()))).collect()
}

impl Pool {
    /// The Service's `loadBalancerIP`, unless that is meant for its other family.
    fn requested_ip(self, service: &Service) -> Option<&str> {
        let spec = service.spec.as_ref()?;
        let is_dual_stack = spec.ip_families.as_ref().is_some_and(|families| families.len() > 1);
        let is_other_family = |address: IpAddr| is_dual_stack && address.is_ipv4() != self.0.is_ipv4();
        spec.load_balancer_ip.as_deref().filter(|text| !text.is_empty() && !text.parse().is_ok_and(is_other_family))
    }

    /// Whether the Service's `loadBalancerIP` allows this address.
    pub(super) fn matches_requested_ip(self, address: IpAddr, service: &Service) -> bool {
        self.requested_ip(service).is_none_or(|text| text.parse() == Ok(address))
    }

    /// The address in the Service's status, if it may keep it. Of two Services that were restored with the same
    /// address, the older one does.
    pub(super) fn current_address(self, service: &Service, services: &[Arc<Service>]) -> Option<IpAddr> {
        let address = service.ingress_addresses().find(|address| self.0.is_usable(*address))?;
        let creation_order = |svc: &Service| (svc.metadata.creation_timestamp.clone(), svc.uid().to_owned());
        let mut sharing = services.iter().filter(|other| other.ingress_addresses().any(|other| other == address));
        (!sharing.any(|other| other.wants_load_balancer() && creation_order(other) < creation_order(service)))
            .then_some(address)
    }

    /// Chooses a Service's address: the one that it requests, else the one that it was allocated before, else the lowest
    /// free one of the pool.
    pub(super) fn choose(
        self,
        service: &Service,
        services: &[Arc<Service>],
        nodes: &NodeAddresses,
        allocations: &[&Allocations],
    ) -> Result<IpAddr, Rejected> {
        let pool = self.0;
        let holders = other_holders(service, services, allocations);

        let Some(requested) = self.requested_ip(service) else {
            // An earlier allocation comes first, so that a retry after a failed status update gets the same address.
            let previous = allocations.iter().filter_map(|allocations| allocations.get(service.uid()).copied());
            let mut candidates = previous.filter(|address| pool.is_usable(*address)).chain(pool.addresses());
            let free = candidates.find(|address| !holders.contains_key(address) && !nodes.contains_key(address));
            return free.ok_or_else(|| self.exhausted(nodes));
        };

        // A Service that requests an address gets that one or none. Each rejection names the obstacle.
        let Some(address) = requested.parse().ok().filter(|address| pool.is_usable(*address)) else {
            return Err(Rejected(format!("loadBalancerIP {requested:?} is not a usable address of the pool {pool}")));
        };
        if let Some(node) = nodes.get(&address) {
            return Err(Rejected(format!("loadBalancerIP {address} is in use by Node {node}")));
        }
        if let Some(uid) = holders.get(&address) {
            let holder = match services.iter().find(|other| other.uid() == *uid) {
                Some(holder) => format!("Service {}", holder.key()),
                // Its allocation has not been released yet.
                None => "a deleted Service".to_owned(),
            };
            return Err(Rejected(format!("loadBalancerIP {address} is in use by {holder}")));
        }
        Ok(address)
    }

    /// Names a Node in the pool, since the Services alone would not explain why no address is left.
    fn exhausted(self, nodes: &NodeAddresses) -> Rejected {
        let node = nodes.iter().find(|(address, _)| self.0.is_usable(**address));
        let node = node.map(|(address, name)| format!("; Node {name} has {address}"));
        Rejected(format!("the address pool {} is exhausted{}", self.0, node.unwrap_or_default()))
    }
}

/// The addresses that Services other than `service` have, by an allocation or in their status, each with its Service's UID.
fn other_holders<'a>(
    service: &Service,
    services: &'a [Arc<Service>],
    allocations: &[&'a Allocations],
) -> BTreeMap<IpAddr, &'a str> {
    let allocated = allocations.iter().copied().flatten().map(|(uid, address)| (*address, uid.as_str()));
    let in_status = services.iter().flat_map(|other| other.ingress_addresses().map(|address| (address, other.uid())));
    allocated.chain(in_status).filter(|(_, uid)| *uid != service.uid()).collect()
}

/// The rows to delete, and then to insert.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Repair {
    pub(super) delete: Vec<String>,
    pub(super) insert: Allocations,
}

/// Computes the changes that make the stored rows match `allocated`. The row of a live Service that this process has
/// not seen yet is preserved.
pub(super) fn repair(stored: &Allocations, allocated: &Allocations, live: &BTreeSet<String>) -> Repair {
    let in_use: BTreeSet<&IpAddr> = allocated.values().collect();
    let is_valid = |uid: &String, address| match allocated.get(uid) {
        Some(allocated) => allocated == address,
        None => live.contains(uid) && !in_use.contains(address),
    };
    let invalid = stored.iter().filter(|(uid, address)| !is_valid(uid, *address));
    let missing = allocated.iter().filter(|(uid, address)| stored.get(*uid) != Some(address));
    Repair {
        delete: invalid.map(|(uid, _)| uid.clone()).collect(),
        insert: missing.map(|(uid, address)| (uid.clone(), *address)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::from_json;

    fn pool() -> Pool {
        Pool("10.0.0.0/30".parse().unwrap())
    }

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    fn service(name: &str, requested_ip: &str, in_status: Option<u8>) -> Arc<Service> {
        let ingress = Vec::from_iter(in_status.map(|last| json!({"ip": address(last)})));
        Arc::new(from_json(&json!({
            "metadata": {"namespace": "default", "name": name, "uid": name},
            "spec": {"type": "LoadBalancer", "loadBalancerIP": requested_ip},
            "status": {"loadBalancer": {"ingress": ingress}},
        })))
    }

    fn allocations(rows: &[(&str, u8)]) -> Allocations {
        rows.iter().map(|(uid, last)| ((*uid).to_owned(), address(*last))).collect()
    }

    fn choose(requested_ip: &str, others: &[Arc<Service>], rows: &[(&str, u8)]) -> Result<IpAddr, String> {
        pool()
            .choose(&service("new", requested_ip, None), others, &NodeAddresses::new(), &[&allocations(rows)])
            .map_err(|Rejected(message)| message)
    }

    #[test]
    fn network_and_broadcast_addresses_are_not_allocated() {
        assert_eq!(choose("", &[], &[("a", 1), ("b", 2)]).unwrap_err(), "the address pool 10.0.0.0/30 is exhausted");
    }

    #[test]
    fn a_repeated_allocation_returns_the_same_address() {
        assert_eq!(choose("", &[], &[("new", 2)]), Ok(address(2)));
        assert_eq!(choose("", &[], &[("new", 77)]), Ok(address(1)), "unless the pool has changed");
    }

    #[test]
    fn an_address_in_a_status_is_never_reallocated() {
        let others = [service("old", "", Some(1))];
        assert_eq!(choose("", &others, &[]), Ok(address(2)));
        assert_eq!(choose("", &others, &[("new", 1)]), Ok(address(2)));
        assert_eq!(
            choose("10.0.0.1", &others, &[]).unwrap_err(),
            "loadBalancerIP 10.0.0.1 is in use by Service default/old"
        );
    }

    #[test]
    fn the_address_of_a_node_is_skipped_even_if_it_was_allocated() {
        let nodes = [(address(1), "w".to_owned())].into();
        for rows in [allocations(&[]), allocations(&[("new", 1)])] {
            assert_eq!(pool().choose(&service("new", "", None), &[], &nodes, &[&rows]), Ok(address(2)));
        }
    }

    #[test]
    fn a_requested_address_must_be_in_the_pool() {
        assert_eq!(choose("10.0.0.2", &[], &[]), Ok(address(2)));
        for text in ["10.0.0.3", "192.0.2.1", "fd00::1", "web"] {
            assert!(choose(text, &[], &[]).unwrap_err().contains("not a usable address"), "{text}");
        }
    }

    #[test]
    fn a_dual_stack_service_requests_the_address_of_one_family() {
        let service = from_json(&json!({"spec": {"ipFamilies": ["IPv4", "IPv6"], "loadBalancerIP": "fd00::7"}}));
        assert_eq!(pool().choose(&service, &[], &NodeAddresses::new(), &[]), Ok(address(1)));
        assert_eq!(
            Pool("fd00::/64".parse().unwrap()).choose(&service, &[], &NodeAddresses::new(), &[]).ok(),
            "fd00::7".parse().ok()
        );
    }

    #[test]
    fn only_one_of_two_services_keeps_a_shared_address() {
        let services = [service("a", "", Some(1)), service("b", "", Some(1)), service("c", "", Some(77))];
        let current = services.each_ref().map(|service| pool().current_address(service, &services));
        assert_eq!(current, [Some(address(1)), None, None]);
    }

    #[test]
    fn a_stale_database_is_repaired() {
        let stored = allocations(&[("same", 1), ("deleted", 2), ("moved", 3), ("displaced", 4), ("in-flight", 5)]);
        let allocated = allocations(&[("same", 1), ("moved", 4), ("lost", 6)]);
        let live = ["same", "moved", "displaced", "in-flight", "lost"].map(str::to_owned).into();
        let delete = ["deleted", "displaced", "moved"].map(str::to_owned).into();
        assert_eq!(
            repair(&stored, &allocated, &live),
            Repair { delete, insert: allocations(&[("moved", 4), ("lost", 6)]) }
        );
    }
}
