//! Assembles a load balancer from an address and a route for each family, and published ports.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Node, PortStatus, Service};
use trireme_client::Object as _;
use trireme_service::actor::Address;

use super::addresses::{self, Allocator};
use super::publisher::{self, Publisher};
use super::router::{self, Backend, Router};
use crate::address_pool::AddressPool;
use crate::objects::{NodeExt as _, ServiceExt as _, annotation};
use crate::provider::{LoadBalancer, LoadBalancers, Rejected, Warning};
use trireme_machine::inventory;

/// The port of kube-proxy's `/healthz`.
const PROXY_HEALTH_PORT: u16 = 10256;
const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// The error in the status of a port that is published for another Service.
const PORT_CONFLICT: &str = "trireme.dev/PortConflict";

/// The addresses of one family.
pub(super) struct Pool {
    pub(super) range: AddressPool,
    pub(super) allocator: Address<Allocator>,
    pub(super) router: Address<Router>,
}

pub(super) struct LocalLoadBalancers {
    pub(super) pools: Vec<Pool>,
    pub(super) publisher: Address<Publisher>,
    pub(super) instances_dir: Option<PathBuf>,
    pub(super) has_routes: bool,
}

#[async_trait::async_trait]
impl LoadBalancers for LocalLoadBalancers {
    async fn ensure(&self, service: &Service, nodes: &[Arc<Node>]) -> anyhow::Result<LoadBalancer> {
        // The Service keeps its address, so that it gets the same one when it has been corrected.
        if let Err(rejected) = check_supported(service, |family| self.pool(family).is_some()) {
            self.stop_traffic(service).await?;
            return Err(rejected.into());
        }
        let result = self.create(service, nodes).await;
        if result.as_ref().is_err_and(anyhow::Error::is::<Rejected>) {
            self.ensure_deleted(service).await?;
        }
        result
    }

    async fn update(&self, service: &Service, nodes: &[Arc<Node>]) -> anyhow::Result<()> {
        for pool in &self.pools {
            let backends = self.backends(pool, service, nodes)?;
            pool.router.send(router::Change::Backends { uid: service.uid().to_owned(), backends }).await??;
        }
        Ok(())
    }

    async fn ensure_deleted(&self, service: &Service) -> anyhow::Result<()> {
        self.stop_traffic(service).await?;
        for pool in &self.pools {
            pool.allocator.send(addresses::Release { uid: service.uid().to_owned() }).await??;
        }
        Ok(())
    }

    async fn retain(&self, services: &[Arc<Service>]) -> anyhow::Result<bool> {
        let all = services.iter().map(|service| service.uid().to_owned()).collect();
        self.publisher.send(publisher::Withdraw::AllExcept(all)).await?;
        let mut has_released = false;
        for pool in &self.pools {
            let served = || services.iter().filter(|service| pool.serves(service));
            let uids = || served().map(|service| service.uid().to_owned()).collect();
            let addresses = served().flat_map(|service| service.ingress_addresses()).collect();
            pool.router.send(router::Retain { uids: uids(), addresses }).await??;
            has_released |= pool.allocator.send(addresses::Retain { uids: uids() }).await??;
        }
        Ok(has_released)
    }
}

impl Pool {
    fn family(&self) -> &'static str {
        if self.range.is_ipv4() { "IPv4" } else { "IPv6" }
    }

    fn serves(&self, service: &Service) -> bool {
        families(service).contains(&self.family())
    }
}

impl LocalLoadBalancers {
    fn pool(&self, family: &str) -> Option<&Pool> {
        self.pools.iter().find(|pool| pool.family() == family)
    }

    async fn stop_traffic(&self, service: &Service) -> anyhow::Result<()> {
        self.publisher.send(publisher::Withdraw::Service(service.uid().to_owned())).await?;
        for pool in &self.pools {
            pool.router.send(router::Change::Remove { uid: service.uid().to_owned() }).await??;
        }
        Ok(())
    }

    async fn create(&self, service: &Service, nodes: &[Arc<Node>]) -> anyhow::Result<LoadBalancer> {
        let uid = || service.uid().to_owned();
        // The Service may have given up its second family.
        let had_address = |pool: &Pool| service.ingress_addresses().any(|address| pool.range.contains(address));
        for pool in self.pools.iter().filter(|pool| !pool.serves(service) && had_address(pool)) {
            pool.router.send(router::Change::Remove { uid: uid() }).await??;
            pool.allocator.send(addresses::Release { uid: uid() }).await??;
        }
        let (mut ingress, mut warnings) = (Vec::new(), Vec::new());
        for pool in families(service).into_iter().filter_map(|family| self.pool(family)) {
            let allocation = pool.allocator.send(addresses::Allocate(service.clone())).await??;
            let (address, backends) = (allocation.address, self.backends(pool, service, nodes)?);
            pool.router.send(router::Change::Set { uid: uid(), address, backends }).await??;
            if let Some(Rejected(message)) = allocation.unmet_request {
                warnings
                    .push(Warning { reason: "AddressUnavailable", message: format!("Keeping {address}: {message}") });
            }
            if let Some((previous, node)) = allocation.ceded {
                let message = format!("Replaced {previous} with {address}, because Node {node} has {previous}");
                warnings.push(Warning { reason: "AddressChanged", message });
            }
            let published = match ingress.is_empty() {
                true => self.publisher.send(publisher::Publish { service: service.clone(), address }).await?,
                false => publisher::PortConflicts::default(),
            };
            for (port, holder) in published.iter().filter_map(|(port, holder)| Some((port, holder.as_ref()?))) {
                let message = format!(
                    "Port {port} is not published on the host, because Service {holder} has it; it is served at {address}"
                );
                warnings.push(Warning { reason: "PortConflict", message });
            }
            ingress.push(LoadBalancerIngress {
                ip: Some(address.to_string()),
                ip_mode: Some("VIP".to_owned()),
                ports: (!published.is_empty()).then(|| port_statuses(service, &published)),
                hostname: None,
            });
        }
        Ok(LoadBalancer { ingress, warnings })
    }

    /// The Nodes to route a pool's address to. With an inventory, only this provider's instances are used.
    fn backends(&self, pool: &Pool, service: &Service, nodes: &[Arc<Node>]) -> anyhow::Result<Vec<Backend>> {
        let instances = self.instances_dir.as_deref().map(inventory::read).transpose()?;
        let health_check_node_port = service.spec.as_ref().and_then(|spec| spec.health_check_node_port);
        let health_check_node_port = health_check_node_port.and_then(|port| u16::try_from(port).ok());
        let backend = |node: &Arc<Node>| {
            let proxy = match &instances {
                Some(instances) => {
                    instances.get(node.name()).map(|entry| (entry.address, entry.proxy_health_port).into())?
                }
                None => SocketAddr::new(node.internal_ips().next()?, PROXY_HEALTH_PORT),
            };
            let next_hop = node.internal_ip_for(pool.range.first().into())?;
            Some(Backend { next_hop, check: health_check_node_port.map_or(proxy, |port| (next_hop, port).into()) })
        };
        Ok(nodes.iter().filter(|_| self.has_routes).filter_map(backend).collect())
    }
}

/// The Service's families, the primary one first.
fn families(service: &Service) -> Vec<&str> {
    let families = service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref());
    families.map_or_else(|| vec!["IPv4"], |families| families.iter().map(String::as_str).collect())
}

fn check_supported(service: &Service, has_pool: impl Fn(&str) -> bool) -> Result<(), Rejected> {
    let (spec, families) = (service.spec.clone().unwrap_or_default(), families(service));
    if !families.iter().any(|family| has_pool(family)) {
        return Err(Rejected(format!("there is no pool of {} addresses", families.join(" or "))));
    }
    let requested = spec.load_balancer_ip.and_then(|text| text.parse::<std::net::IpAddr>().ok());
    if let Some(address) =
        requested.filter(|address| families.len() > 1 && !has_pool(if address.is_ipv4() { "IPv4" } else { "IPv6" }))
    {
        return Err(Rejected(format!("there is no pool for loadBalancerIP {address}")));
    }
    // The service proxies enforce the ranges, and they read only the field.
    let has_ranges = spec.load_balancer_source_ranges.is_some_and(|ranges| !ranges.is_empty());
    if !has_ranges && annotation(service, SOURCE_RANGES_ANNOTATION).is_some_and(|value| !value.trim().is_empty()) {
        return Err(Rejected(format!(
            "the annotation {SOURCE_RANGES_ANNOTATION} is not supported; use spec.loadBalancerSourceRanges"
        )));
    }
    Ok(())
}

fn port_statuses(service: &Service, published: &publisher::PortConflicts) -> Vec<PortStatus> {
    let has_conflict = |port: i32| {
        published.iter().any(|(published_port, holder)| i32::from(*published_port) == port && holder.is_some())
    };
    let statuses = service.ports().iter().map(|port| {
        let protocol = port.protocol.clone().unwrap_or_else(|| "TCP".to_owned());
        let error = (protocol == "TCP" && has_conflict(port.port)).then(|| PORT_CONFLICT.to_owned());
        PortStatus { port: port.port, protocol, error }
    });
    statuses.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::from_json;

    #[test]
    fn rejects_unsupported_services() {
        let check = |service| {
            check_supported(&from_json(&service), |family| family == "IPv4").map_err(|Rejected(message)| message)
        };
        let annotated = json!({"annotations": {SOURCE_RANGES_ANNOTATION: "10.0.0.0/8"}});
        assert!(check(json!({"metadata": annotated})).unwrap_err().contains("spec.loadBalancerSourceRanges"));
        assert_eq!(check(json!({"metadata": annotated, "spec": {"loadBalancerSourceRanges": ["10.0.0.0/8"]}})), Ok(()));
        assert!(check(json!({"spec": {"ipFamilies": ["IPv6"]}})).unwrap_err().contains("no pool of IPv6"));
        assert_eq!(check(json!({"spec": {"ipFamilies": ["IPv6", "IPv4"]}})), Ok(()));
    }
}
