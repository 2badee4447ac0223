//! Accessors for the optional fields of Services and Nodes.

use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{
    LoadBalancerIngress, Node, NodeAddress, NodeCondition, PortStatus, Service, ServicePort, Taint,
};
use trireme_client::Object;

pub(crate) fn annotation<'a>(object: &'a impl Object, key: &str) -> Option<&'a str> {
    object.meta().annotations.as_ref()?.get(key).map(String::as_str)
}

pub(crate) fn label<'a>(object: &'a impl Object, key: &str) -> Option<&'a str> {
    object.meta().labels.as_ref()?.get(key).map(String::as_str)
}

pub(crate) trait ServiceExt {
    /// Whether the Service should have a load balancer of this provider. One with a class belongs to another
    /// controller.
    fn wants_load_balancer(&self) -> bool;
    fn ports(&self) -> &[ServicePort];
    fn ingress(&self) -> &[LoadBalancerIngress];

    fn is_pending(&self) -> bool {
        self.wants_load_balancer() && self.ingress().is_empty()
    }

    /// The addresses in the status.
    fn ingress_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.ingress().iter().filter_map(|ingress| ingress.ip.as_ref()?.parse().ok())
    }

    fn port_statuses(&self) -> impl Iterator<Item = &PortStatus> {
        self.ingress().iter().flat_map(|ingress| ingress.ports.iter().flatten())
    }
}

impl ServiceExt for Service {
    fn wants_load_balancer(&self) -> bool {
        let Some(spec) = &self.spec else { return false };
        spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none() && !self.is_deleting()
    }

    fn ports(&self) -> &[ServicePort] {
        self.spec.as_ref().and_then(|spec| spec.ports.as_deref()).unwrap_or_default()
    }

    fn ingress(&self) -> &[LoadBalancerIngress] {
        self.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_deref()).unwrap_or_default()
    }
}

pub(crate) trait NodeExt {
    fn name(&self) -> &str;
    fn provider_id(&self) -> Option<&str>;
    fn taints(&self) -> &[Taint];
    fn addresses(&self) -> &[NodeAddress];
    fn condition(&self, kind: &str) -> Option<&NodeCondition>;

    fn has_taint(&self, key: &str) -> bool {
        self.taints().iter().any(|taint| taint.key == key)
    }

    fn taints_without(&self, key: &str) -> Vec<Taint> {
        self.taints().iter().filter(|taint| taint.key != key).cloned().collect()
    }

    fn is_ready(&self) -> bool {
        self.condition("Ready").is_some_and(|condition| condition.status == "True")
    }

    fn internal_ips(&self) -> impl Iterator<Item = IpAddr> {
        let internal = self.addresses().iter().filter(|address| address.type_ == "InternalIP");
        internal.filter_map(|address| address.address.parse().ok())
    }

    /// Its IP addresses of all types.
    fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses().iter().filter_map(|address| address.address.parse().ok())
    }

    /// Its first InternalIP in the family of a network.
    fn internal_ip_for(&self, network: IpNet) -> Option<IpAddr> {
        self.internal_ips().find(|address| address.is_ipv4() == network.addr().is_ipv4())
    }
}

impl NodeExt for Node {
    fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    fn provider_id(&self) -> Option<&str> {
        self.spec.as_ref()?.provider_id.as_deref().filter(|id| !id.is_empty())
    }

    fn taints(&self) -> &[Taint] {
        self.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
    }

    fn addresses(&self) -> &[NodeAddress] {
        self.status.as_ref().and_then(|status| status.addresses.as_deref()).unwrap_or_default()
    }

    fn condition(&self, kind: &str) -> Option<&NodeCondition> {
        self.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
    }
}
