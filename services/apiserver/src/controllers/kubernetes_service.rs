//! Maintains the Service `default/kubernetes`, its Endpoints and its EndpointSlice.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use trireme_kinds::Kind;
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::ensure::ensure;
use super::identity;
use super::{BootstrapController, ControllerContext};
use crate::allocator::Allocator;
use crate::config::EndpointReconciler;
use crate::error::Error;
use crate::types::Objects;

const NAMESPACE: &str = "default";
const NAME: &str = "kubernetes";

/// The controller that maintains the kubernetes Service.
pub(crate) struct KubernetesService {
    objects: Arc<dyn Objects>,
    services: Arc<Kind>,
    endpoints: Arc<Kind>,
    slices: Arc<Kind>,
    leases: Arc<Kind>,
    /// The first address of the default range.
    cluster_ip: IpAddr,
    advertised: (IpAddr, u16),
    /// Whether this server is one of the endpoints.
    reconciles_endpoints: bool,
    /// Cancelled when this server should remove itself from the endpoints.
    shutdown_requested: CancellationToken,
}

impl KubernetesService {
    /// Creates the controller, which keeps the Service pointing to the live replicas.
    pub(crate) fn new(deps: &ControllerContext, allocator: &Allocator) -> Result<Self, Error> {
        let range = allocator
            .ranges()
            .first()
            .ok_or_else(|| Error::InvalidFlag("--service-cluster-ip-range is empty".into()))?;
        Ok(Self {
            objects: deps.objects.clone(),
            services: deps.kind("", "services")?,
            endpoints: deps.kind("", "endpoints")?,
            slices: deps.kind("discovery.k8s.io", "endpointslices")?,
            leases: deps.kind("coordination.k8s.io", "leases")?,
            cluster_ip: range.nth(1),
            advertised: (deps.advertise_address, deps.port),
            reconciles_endpoints: deps.config.endpoint_reconciler_type == EndpointReconciler::Lease,
            shutdown_requested: deps.shutdown_requested.clone(),
        })
    }

    async fn ensure_service(&self) -> Result<(), Status> {
        let object = json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {
                "namespace": NAMESPACE,
                "name": NAME,
                "labels": {"component": "apiserver", "provider": "kubernetes"},
            },
            "spec": {
                "type": "ClusterIP",
                "clusterIP": self.cluster_ip.to_string(),
                "clusterIPs": [self.cluster_ip.to_string()],
                "ipFamilies": [if self.cluster_ip.is_ipv4() { "IPv4" } else { "IPv6" }],
                "ipFamilyPolicy": "SingleStack",
                "sessionAffinity": "None",
                "ports": [{"name": "https", "port": 443, "protocol": "TCP", "targetPort": self.advertised.1}],
            },
        });
        let desired_ports = &object["spec"]["ports"];
        let reconcile = |value: &mut Value| {
            let ports_match = value["spec"]["ports"].as_array().is_some_and(|ports| {
                ports.len() == 1
                    && ["name", "port", "protocol", "targetPort"]
                        .iter()
                        .all(|key| ports[0][key] == desired_ports[0][key])
            });
            if !ports_match {
                value["spec"]["ports"] = desired_ports.clone();
            }
        };
        ensure(self.objects.as_ref(), self.health_check_name(), &self.services, &object, reconcile).await
    }

    async fn ensure_endpoints(&self, addresses: &BTreeSet<IpAddr>) -> Result<(), Status> {
        let entries: Vec<Value> = addresses.iter().map(|address| json!({"ip": address.to_string()})).collect();
        let ports = json!([{"name": "https", "port": self.advertised.1, "protocol": "TCP"}]);
        let subsets = if entries.is_empty() { json!([]) } else { json!([{"addresses": entries, "ports": ports}]) };
        let object = json!({
            "apiVersion": "v1",
            "kind": "Endpoints",
            "metadata": {
                "namespace": NAMESPACE,
                "name": NAME,
                "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"},
            },
            "subsets": subsets,
        });
        let reconcile = |value: &mut Value| {
            meta::set_label(value, "endpointslice.kubernetes.io/skip-mirror", "true");
            value["subsets"] = subsets.clone();
        };
        ensure(self.objects.as_ref(), self.health_check_name(), &self.endpoints, &object, reconcile).await
    }

    async fn ensure_slice(&self, addresses: &BTreeSet<IpAddr>) -> Result<(), Status> {
        let is_ipv4 = self.advertised.0.is_ipv4();
        let endpoints: Vec<Value> = addresses
            .iter()
            .filter(|address| address.is_ipv4() == is_ipv4)
            .map(|address| json!({"addresses": [address.to_string()], "conditions": {"ready": true}}))
            .collect();
        let ports = json!([{"name": "https", "port": self.advertised.1, "protocol": "TCP"}]);
        let object = json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"namespace": NAMESPACE, "name": NAME, "labels": {"kubernetes.io/service-name": NAME}},
            "addressType": if is_ipv4 { "IPv4" } else { "IPv6" },
            "endpoints": endpoints,
            "ports": ports,
        });
        let reconcile = |value: &mut Value| {
            meta::set_label(value, "kubernetes.io/service-name", NAME);
            value["endpoints"] = json!(endpoints);
            value["ports"] = ports.clone();
        };
        ensure(self.objects.as_ref(), self.health_check_name(), &self.slices, &object, reconcile).await
    }
}

#[async_trait]
impl BootstrapController for KubernetesService {
    fn health_check_name(&self) -> &'static str {
        "poststarthook/bootstrap-controller"
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(if identity::has_peers(self.objects.reader(), &self.leases) { 2 } else { 10 })
    }

    /// A client that reached this server does not need the Service, and upstream writes its endpoints only once it is
    /// ready.
    fn blocks_readiness(&self) -> bool {
        false
    }

    async fn run(&self) -> Result<(), Status> {
        self.ensure_service().await?;
        if !self.reconciles_endpoints {
            return Ok(());
        }
        let mut live_replicas = identity::live_replicas(self.objects.reader(), &self.leases, Timestamp::now());
        live_replicas.retain(|replica| *replica != self.advertised);
        if !self.shutdown_requested.is_cancelled() {
            live_replicas.push(self.advertised);
        }
        let addresses: BTreeSet<IpAddr> = live_replicas.into_iter().map(|(address, _)| address).collect();
        self.ensure_endpoints(&addresses).await?;
        self.ensure_slice(&addresses).await
    }
}
