//! The released interface for IPv4, which converts to and from the types that serve both families. Each module here
//! extends the public module that it is named after.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use trireme_machinery::cidr::Cidr;

pub(crate) fn widen(range: Cidr) -> IpNet {
    IpNet::new_assert(range.first().into(), range.bits())
}

pub(crate) fn narrow(range: IpNet) -> Option<Cidr> {
    range.to_string().parse().ok()
}

fn narrow_address(address: IpAddr) -> Option<Ipv4Addr> {
    if let IpAddr::V4(address) = address { Some(address) } else { None }
}

pub(crate) mod plan {
    use std::collections::BTreeMap;
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use k8s_openapi::api::core::v1::Node;
    use serde_json::Value;
    use trireme_machinery::cidr::Cidr;

    use super::{narrow, narrow_address, widen};
    use crate::family::Family;
    use crate::plan::{Settings, conflist, plan_family};

    /// This node's desired IPv4 network.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Plan {
        /// This node's Pod CIDR.
        pub pod_cidr: Cidr,
        /// This node's own IP address, if it has one.
        pub node_ip: Option<Ipv4Addr>,
        /// The other nodes' Pod CIDRs, with their next hops.
        pub routes: BTreeMap<Cidr, Ipv4Addr>,
        /// Nodes whose Pod CIDR is rejected, with the reason.
        pub refused: BTreeMap<String, String>,
        /// The nftables table, as one transaction.
        pub rules: String,
    }

    /// Plans this node's IPv4 network; `None` while the node has no valid Pod CIDR.
    #[must_use]
    pub fn plan(nodes: &[Arc<Node>], settings: &Settings) -> Option<Plan> {
        let plan = plan_family(nodes, settings, Family::Ipv4, settings.cluster_cidr.map(widen))?;
        Some(Plan {
            pod_cidr: narrow(plan.pod_cidr)?,
            node_ip: plan.node_ip.and_then(narrow_address),
            routes: plan.routes.into_iter().filter_map(|(range, via)| narrow(range).zip(narrow_address(via))).collect(),
            refused: plan.refused,
            rules: plan.rules,
        })
    }

    impl Plan {
        /// The CNI configuration list: a bridge with addresses from this node's Pod CIDR, and host ports.
        #[must_use]
        pub fn conflist(&self, settings: &Settings, mtu: Option<u32>) -> Value {
            conflist(&[widen(self.pod_cidr)], settings, mtu)
        }
    }
}

pub(crate) mod policy {
    use std::collections::BTreeMap;
    use std::net::{IpAddr, Ipv4Addr};
    use std::sync::Arc;

    use trireme_client::Triggers;
    use trireme_netpol::{Namespaces, Pod, Policy};

    use crate::Error;
    use crate::policy::{Enforcer, Snapshot};

    /// A [`Snapshot`] with only IPv4 addresses.
    #[derive(Clone, Debug, Default)]
    pub struct Cluster {
        /// All NetworkPolicies.
        pub policies: Vec<Arc<Policy>>,
        /// The Pods of all nodes, by address.
        pub pods: BTreeMap<Ipv4Addr, Arc<Pod>>,
        /// The labels of all namespaces.
        pub namespaces: Namespaces,
        /// The cluster IP of the DNS Service, if its servers are not Pods.
        pub dns_service_ip: Option<Ipv4Addr>,
    }

    impl Enforcer {
        /// [`Self::enforce`] for IPv4.
        ///
        /// # Errors
        /// nft failed, and the previous rules are still in force.
        pub async fn sync(&mut self, cluster: &Cluster, triggers: &Triggers) -> Result<(), Error> {
            let Cluster { policies, pods, namespaces, dns_service_ip } = cluster.clone();
            let pods = pods.into_iter().map(|(address, pod)| (address.into(), pod)).collect();
            let dns_service_ips = dns_service_ip.into_iter().map(IpAddr::V4).collect();
            self.enforce(&Snapshot { policies, pods, namespaces, dns_service_ips }, triggers).await
        }
    }
}

pub(crate) mod system {
    use std::collections::BTreeMap;
    use std::net::Ipv4Addr;

    use trireme_machinery::cidr::Cidr;

    use super::widen;
    use crate::family::Family;
    use crate::{Error, routes, system};

    /// Enables IPv4 forwarding, and makes the rules apply to bridged packets.
    ///
    /// # Errors
    /// A sysctl cannot be set.
    pub async fn enable_forwarding() -> Result<bool, Error> {
        system::enable_family_forwarding(Family::Ipv4).await
    }

    /// Makes the agent's IPv4 routes equal to `desired`. A foreign route is never replaced; one for a desired CIDR is
    /// an error.
    ///
    /// # Errors
    /// A route cannot be listed, added or removed. The remaining routes are still updated.
    pub async fn set_routes(desired: &BTreeMap<Cidr, Ipv4Addr>) -> Result<bool, Error> {
        routes::set_direct(
            &[Family::Ipv4],
            &desired.iter().map(|(range, via)| (widen(*range), (*via).into())).collect(),
        )
    }

    /// Lists a table of the `ip` family; `None` if it does not exist.
    ///
    /// # Errors
    /// nft cannot be run.
    pub async fn rules(table: &str) -> Result<Option<String>, Error> {
        system::list_table("ip", table).await
    }

    /// Accepts these ranges in iptables' FORWARD chain if that drops by default, as Docker configures it.
    ///
    /// # Errors
    /// iptables failed.
    pub async fn accept_forwarded(ranges: &[Cidr]) -> Result<bool, Error> {
        system::accept_forwarded_ranges(Family::Ipv4, &ranges.iter().copied().map(widen).collect::<Vec<_>>()).await
    }

    /// The MTU of the interface with this address.
    ///
    /// # Errors
    /// The interfaces cannot be listed.
    pub async fn mtu_of(address: Ipv4Addr) -> Result<Option<u32>, Error> {
        routes::interface_mtu(address.into())
    }
}
