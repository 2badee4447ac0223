//! The components, and the Services that select them.

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::NAMESPACE;

/// A component, with the label, port and scheme of its counterpart in a kubeadm cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Component {
    pub(crate) name: &'static str,
    label: (&'static str, &'static str),
    pub(crate) port: u16,
    pub(crate) uses_tls: bool,
}

impl Component {
    /// kube-scheduler.
    pub const SCHEDULER: Self =
        Self { name: "scheduler", label: ("component", "kube-scheduler"), port: 10259, uses_tls: true };
    /// kube-controller-manager.
    pub const CONTROLLERS: Self =
        Self { name: "controllers", label: ("component", "kube-controller-manager"), port: 10257, uses_tls: true };
    /// kube-proxy.
    pub const PROXY: Self = Self { name: "proxy", label: ("k8s-app", "kube-proxy"), port: 10249, uses_tls: false };
    /// CoreDNS.
    pub const DNS: Self = Self { name: "dns", label: ("k8s-app", "kube-dns"), port: 9153, uses_tls: false };
    /// etcd.
    pub const STORE: Self = Self { name: "store", label: ("component", "etcd"), port: 2381, uses_tls: false };

    pub(crate) const ALL: [Self; 5] = [Self::SCHEDULER, Self::CONTROLLERS, Self::PROXY, Self::DNS, Self::STORE];

    /// The Service's port for this component's metrics, if it is a headless Service in kube-system whose selector is
    /// exactly the component's label.
    #[must_use]
    pub fn port_in(self, service: &Service) -> Option<&ServicePort> {
        let spec = service.spec.as_ref()?;
        let selector = spec.selector.iter().flatten().map(|(key, value)| (key.as_str(), value.as_str()));
        let is_selected = service.metadata.namespace.as_deref() == Some(NAMESPACE)
            && spec.cluster_ip.as_deref() == Some("None")
            && selector.eq([self.label]);
        let is_metrics_port = |port: &&ServicePort| {
            let target = port.target_port.clone().unwrap_or(IntOrString::Int(port.port));
            target == IntOrString::Int(self.port.into()) && port.protocol.as_deref().is_none_or(|name| name == "TCP")
        };
        spec.ports.as_ref().filter(|_| is_selected)?.iter().find(is_metrics_port)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_a_headless_service_for_the_metrics_port_selects_a_component() {
        let selects = |pointer: &str, value: Value| {
            let mut service = json!({
                "metadata": {"name": "coredns", "namespace": "kube-system"},
                "spec": {"clusterIP": "None", "selector": {"k8s-app": "kube-dns"},
                    "ports": [{"name": "http-metrics", "port": 9153, "targetPort": 9153, "protocol": "TCP"}]},
            });
            *service.pointer_mut(pointer).unwrap() = value;
            Component::DNS.port_in(&serde_json::from_value(service).unwrap()).is_some()
        };
        assert!(selects("/metadata/name", json!("other")));
        assert!(selects("/spec/ports/0/port", json!(80)));
        assert!(!selects("/metadata/namespace", json!("default")));
        assert!(!selects("/spec/clusterIP", json!("10.96.0.10")));
        assert!(!selects("/spec/selector", json!({})));
        assert!(!selects("/spec/selector", json!({"k8s-app": "kube-dns", "track": "canary"})));
        assert!(!selects("/spec/ports/0/targetPort", json!(53)));
        assert!(!selects("/spec/ports/0/protocol", json!("UDP")));
    }
}
