//! The interfaces of a cloud provider. Every call must be idempotent, because it may be repeated, even by a former
//! leader.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Node, Service};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use tracing::Instrument as _;
use trireme_telemetry::{Kind, SpanExt as _, span};

/// The counter of failed calls.
pub(crate) const ERRORS_METRIC: &str = "trireme_cloud_provider_errors_total";

/// What a provider supports. A controller runs only if its interface is present.
#[derive(Default)]
pub(crate) struct Provider {
    pub(crate) load_balancers: Option<Arc<dyn LoadBalancers>>,
    pub(crate) instances: Option<Arc<dyn Instances>>,
    pub(crate) machines: Option<Arc<dyn Machines>>,
    pub(crate) routes: Option<Arc<dyn Routes>>,
}

/// Runs a provider call in a span of its own, and counts its failure.
pub(crate) async fn call<T>(name: &'static str, call: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let span = span(name).kind(Kind::Client).start();
    call.instrument(span.clone()).await.inspect_err(|error| {
        span.fail(format!("{error:#}"));
        metrics::counter!(ERRORS_METRIC).increment(1);
    })
}

/// Load balancers, identified by their Service's UID.
#[async_trait]
pub(crate) trait LoadBalancers: Send + Sync {
    /// Creates the Service's load balancer, or updates it. Fails with [`Rejected`] if the Service cannot have one.
    async fn ensure(&self, service: &Service, nodes: &[Arc<Node>]) -> anyhow::Result<LoadBalancer>;
    /// Replaces the nodes of an existing load balancer.
    async fn update(&self, service: &Service, nodes: &[Arc<Node>]) -> anyhow::Result<()>;
    async fn ensure_deleted(&self, service: &Service) -> anyhow::Result<()>;
    /// Deletes all load balancers except those of these Services, and returns whether it deleted any. Such orphans
    /// remain when a finalizer is removed manually.
    async fn retain(&self, services: &[Arc<Service>]) -> anyhow::Result<bool>;
}

/// A working load balancer.
#[derive(Debug)]
pub(crate) struct LoadBalancer {
    pub(crate) ingress: Vec<LoadBalancerIngress>,
    /// The parts of the Service's spec that could not be fulfilled.
    pub(crate) warnings: Vec<Warning>,
}

/// The content of a Warning Event.
#[derive(Debug)]
pub(crate) struct Warning {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

/// The Service has no load balancer, and gets none until it or another Service changes.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Rejected(pub(crate) String);

/// The machines that Nodes run on.
#[async_trait]
pub(crate) trait Instances: Send + Sync {
    async fn lookup(&self, node: &Node) -> anyhow::Result<Instance>;
}

/// The state of a Node's machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Instance {
    /// It is powered on, whether or not it is reachable.
    Running(InstanceMetadata),
    /// It is shut down, and may start again.
    Stopped,
    /// It no longer exists.
    Removed,
    /// The Node does not belong to this provider.
    Unmanaged,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InstanceMetadata {
    pub(crate) provider_id: String,
    pub(crate) instance_type: String,
    pub(crate) region: String,
    pub(crate) zone: String,
    pub(crate) address: IpAddr,
}

/// The instances of node pools, identified by their Node's name.
#[async_trait]
pub(crate) trait Machines: Send + Sync {
    /// The instances, and whether the creation of each has finished.
    async fn list(&self) -> anyhow::Result<BTreeMap<String, bool>>;
    async fn create(&self, request: &InstanceRequest) -> anyhow::Result<()>;
    /// Returns once the instance's Pods have stopped.
    async fn delete(&self, name: &str) -> anyhow::Result<()>;
}

#[derive(Debug)]
pub(crate) struct InstanceRequest {
    pub(crate) name: String,
    /// What it offers to Pods.
    pub(crate) resources: BTreeMap<String, Quantity>,
}

/// Routes to the Nodes' Pod CIDRs.
#[async_trait]
pub(crate) trait Routes: Send + Sync {
    /// The routes that this provider created within a range.
    async fn list(&self, within: IpNet) -> anyhow::Result<Vec<Route>>;
    async fn create(&self, route: Route) -> anyhow::Result<()>;
    async fn delete(&self, route: Route) -> anyhow::Result<()>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) destination: IpNet,
    pub(crate) gateway: IpAddr,
}
