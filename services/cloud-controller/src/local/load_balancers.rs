//! Assembles a load balancer from an address, a route and published ports.

use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Node, PortStatus, Service};
use trireme_client::Object as _;
use trireme_service::actor::Address;

use super::addresses::{self, Allocator};
use super::publisher::{self, Publisher};
use super::router::{self, Backend, Router};
use crate::inventory;
use crate::objects::{NodeExt as _, ServiceExt as _, annotation};
use crate::provider::{LoadBalancer, LoadBalancers, Rejected, Warning};

/// The port of kube-proxy's `/healthz`.
const PROXY_HEALTH_PORT: u16 = 10256;
const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// The error in the status of a port that is published for another Service.
const PORT_CONFLICT: &str = "trireme.dev/PortConflict";

pub(super) struct LocalLoadBalancers {
    pub(super) allocator: Address<Allocator>,
    pub(super) router: Address<Router>,
    pub(super) publisher: Address<Publisher>,
    pub(super) instances_dir: Option<PathBuf>,
    pub(super) has_routes: bool,
}

#[async_trait::async_trait]
impl LoadBalancers for LocalLoadBalancers {
    async fn ensure(&self, service: &Service, nodes: &[Arc<Node>]) -> anyhow::Result<LoadBalancer> {
        // The Service keeps its address, so that it gets the same one when it has been corrected.
        if let Err(rejected) = check_supported(service) {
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
        let backends = self.backends(service, nodes)?;
        self.router.send(router::Change::Backends { uid: service.uid().to_owned(), backends }).await?
    }

    async fn ensure_deleted(&self, service: &Service) -> anyhow::Result<()> {
        self.stop_traffic(service).await?;
        self.allocator.send(addresses::Release { uid: service.uid().to_owned() }).await?
    }

    async fn retain(&self, services: &[Arc<Service>]) -> anyhow::Result<bool> {
        let uids = || services.iter().map(|service| service.uid().to_owned()).collect();
        let addresses = services.iter().flat_map(|service| service.ingress_addresses()).collect();
        self.publisher.send(publisher::Withdraw::AllExcept(uids())).await?;
        self.router.send(router::Retain { uids: uids(), addresses }).await??;
        self.allocator.send(addresses::Retain { uids: uids() }).await?
    }
}

impl LocalLoadBalancers {
    async fn stop_traffic(&self, service: &Service) -> anyhow::Result<()> {
        let uid = service.uid().to_owned();
        self.publisher.send(publisher::Withdraw::Service(uid.clone())).await?;
        self.router.send(router::Change::Remove { uid }).await?
    }

    async fn create(&self, service: &Service, nodes: &[Arc<Node>]) -> anyhow::Result<LoadBalancer> {
        let allocation = self.allocator.send(addresses::Allocate(service.clone())).await??;
        let (address, backends) = (allocation.address, self.backends(service, nodes)?);
        self.router.send(router::Change::Set { uid: service.uid().to_owned(), address, backends }).await??;
        let published = self.publisher.send(publisher::Publish { service: service.clone(), address }).await?;

        let mut warnings = Vec::new();
        if let Some(Rejected(message)) = allocation.unmet_request {
            warnings.push(Warning { reason: "AddressUnavailable", message: format!("Keeping {address}: {message}") });
        }
        for (port, holder) in published.iter().filter_map(|(port, holder)| Some((port, holder.as_ref()?))) {
            let message = format!(
                "Port {port} is not published on the host, because Service {holder} has it; it is served at {address}"
            );
            warnings.push(Warning { reason: "PortConflict", message });
        }
        let ingress = LoadBalancerIngress {
            ip: Some(address.to_string()),
            ip_mode: Some("VIP".to_owned()),
            ports: (!published.is_empty()).then(|| port_statuses(service, &published)),
            hostname: None,
        };
        Ok(LoadBalancer { ingress: vec![ingress], warnings })
    }

    /// The Nodes to route to. With an inventory, only this provider's instances are used.
    fn backends(&self, service: &Service, nodes: &[Arc<Node>]) -> anyhow::Result<Vec<Backend>> {
        let instances = self.instances_dir.as_deref().map(inventory::read).transpose()?;
        let health_check_node_port = service.spec.as_ref().and_then(|spec| spec.health_check_node_port);
        let health_check_node_port = health_check_node_port.and_then(|port| u16::try_from(port).ok());
        let backend = |node: &Arc<Node>| {
            let proxy_port = match &instances {
                Some(instances) => instances.get(node.name())?.proxy_health_port,
                None => PROXY_HEALTH_PORT,
            };
            Some(Backend(SocketAddrV4::new(node.internal_ip()?, health_check_node_port.unwrap_or(proxy_port))))
        };
        Ok(nodes.iter().filter(|_| self.has_routes).filter_map(backend).collect())
    }
}

fn check_supported(service: &Service) -> Result<(), Rejected> {
    let spec = service.spec.clone().unwrap_or_default();
    if spec.ip_families.is_some_and(|families| !families.iter().any(|family| family == "IPv4")) {
        return Err(Rejected("only IPv4 is supported".to_owned()));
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
        let check = |service| check_supported(&from_json(&service)).map_err(|Rejected(message)| message);
        let annotated = json!({"annotations": {SOURCE_RANGES_ANNOTATION: "10.0.0.0/8"}});
        assert!(check(json!({"metadata": annotated})).unwrap_err().contains("spec.loadBalancerSourceRanges"));
        assert_eq!(check(json!({"metadata": annotated, "spec": {"loadBalancerSourceRanges": ["10.0.0.0/8"]}})), Ok(()));
        assert!(check(json!({"spec": {"ipFamilies": ["IPv6"]}})).unwrap_err().contains("IPv4"));
        assert_eq!(check(json!({"spec": {"ipFamilies": ["IPv6", "IPv4"]}})), Ok(()));
    }
}
