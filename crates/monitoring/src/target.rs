//! The Lease that advertises where an instance serves its metrics.

use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::{Component, LABEL, NAMESPACE};

/// An instance of a component that Prometheus can scrape.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// The component.
    pub component: Component,
    /// Where it serves its metrics.
    pub address: SocketAddr,
    /// The name of its Node, if it belongs to one.
    pub node: Option<String>,
}

impl Target {
    /// The target that a Lease advertises, if it is a valid one.
    #[must_use]
    pub fn from_lease(lease: &Lease) -> Option<Self> {
        let name = lease.metadata.labels.as_ref()?.get(LABEL)?;
        let component = Component::ALL.into_iter().find(|component| component.name == name)?;
        let address: SocketAddr = lease.spec.as_ref()?.holder_identity.as_ref()?.parse().ok()?;
        let node = lease.metadata.owner_references.iter().flatten().find(|owner| owner.kind == "Node");
        let target = Self { component, address, node: node.map(|node| node.name.clone()) };
        // Admission limits the names of a proxy's Leases, so it cannot pose as another component.
        let has_name = lease.metadata.name.as_ref() == Some(&target.lease_name());
        (has_name && is_routable(address.ip()) && address.port() != 0).then_some(target)
    }

    /// A restarted instance has the same name, so it replaces its Lease.
    pub(crate) fn lease_name(&self) -> String {
        let from_address = || format!("{}-{}", self.address.ip(), self.address.port()).replace(':', "-");
        format!("trireme-{}-{}.metrics", self.component.name, self.node.clone().unwrap_or_else(from_address))
    }

    pub(crate) fn lease(&self, owner: Option<OwnerReference>) -> Lease {
        Lease {
            metadata: ObjectMeta {
                name: Some(self.lease_name()),
                namespace: Some(NAMESPACE.to_owned()),
                labels: Some([(LABEL.to_owned(), self.component.name.to_owned())].into()),
                owner_references: owner.map(|owner| vec![owner]),
                ..ObjectMeta::default()
            },
            spec: Some(LeaseSpec { holder_identity: Some(self.address.to_string()), ..LeaseSpec::default() }),
        }
    }
}

/// Whether the API server accepts the address in an endpoint.
fn is_routable(address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.to_ipv4_mapped().is_some(),
    };
    !(address.is_unspecified() || address.is_loopback() || address.is_multicast() || is_link_local)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_advertises_only_a_routable_address_of_its_own_component() {
        let target =
            |address: &str| Target { component: Component::DNS, address: address.parse().unwrap(), node: None };
        for valid in ["192.0.2.1:9153", "[2001:db8::1]:9153"].map(target) {
            assert_eq!(Target::from_lease(&valid.lease(None)), Some(valid));
        }
        for invalid in ["127.0.0.1:9153", "0.0.0.0:9153", "[fe80::1]:9153", "192.0.2.1:0"].map(target) {
            assert_eq!(Target::from_lease(&invalid.lease(None)), None);
        }
        let mut lease = target("192.0.2.1:9153").lease(None);
        lease.metadata.labels = Some([(LABEL.to_owned(), "scheduler".to_owned())].into());
        assert_eq!(Target::from_lease(&lease), None);
    }
}
