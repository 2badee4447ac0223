//! The route controller: keeps a route to each Node's Pod CIDR, and reports it in the NetworkUnavailable condition.

mod plan;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use trireme_client::{
    Action, Api, Change, EventRecorder, EventType, Object as _, ObjectKey, Patch, PatchParams, ReconcileError,
    Reconciler, Store,
};

use super::{Cluster, provider_error};
use crate::objects::NodeExt as _;
use crate::provider::{self, Route, Routes};

/// The only key: all routes are compared at once.
const KEY: &str = "routes";
/// Upstream's `--route-reconciliation-period`.
const RECONCILE_PERIOD: Duration = Duration::from_secs(10);

pub(super) fn spawn(cluster: &Cluster, provider: Arc<dyn Routes>, cluster_cidrs: Vec<IpNet>) {
    let reconciler = RouteController {
        api: cluster.client.api(),
        nodes: cluster.nodes.store(),
        events: cluster.event_recorder("route_controller"),
        provider,
        cluster_cidrs: cluster_cidrs.clone(),
    };
    let controller = cluster
        .controller("route")
        .depends_on(&cluster.nodes, move |change| match change {
            Change::Updated { old, new } if plan::routes(old, &cluster_cidrs) == plan::routes(new, &cluster_cidrs) => {
                vec![]
            }
            _ => vec![ObjectKey::cluster(KEY)],
        })
        .initial_key(ObjectKey::cluster(KEY))
        .skip_span_without_cause();
    cluster.tasks.spawn("route-controller", controller.run(1, Arc::new(reconciler)));
}

struct RouteController {
    api: Api<Node>,
    nodes: Store<Node>,
    events: EventRecorder,
    provider: Arc<dyn Routes>,
    cluster_cidrs: Vec<IpNet>,
}

#[async_trait::async_trait]
impl Reconciler for RouteController {
    async fn reconcile(&self, _: &ObjectKey) -> Result<Action, ReconcileError> {
        let mut existing = Vec::new();
        for cidr in &self.cluster_cidrs {
            existing.extend(self.provider.list(*cidr).await.context("error listing routes").map_err(provider_error)?);
        }
        let nodes = self.nodes.list();
        let desired: Vec<Vec<Route>> = nodes.iter().map(|node| plan::routes(node, &self.cluster_cidrs)).collect();
        for route in existing.iter().filter(|route| !desired.iter().any(|routes| routes.contains(route))) {
            provider::call("cloud.DeleteRoute", self.provider.delete(*route)).await.map_err(provider_error)?;
        }
        for (node, routes) in nodes.iter().zip(desired) {
            let mut has_route = !routes.is_empty();
            for route in routes {
                has_route &= existing.contains(&route) || self.create(node, route).await;
            }
            if let Some(condition) = plan::condition(node, has_route, Timestamp::now()) {
                let patch = Patch::Strategic(json!({"status": {"conditions": [condition]}}));
                self.api.patch_status(node.name(), &PatchParams::default(), &patch).await?;
            }
        }
        Ok(Action::RequeueAfter(RECONCILE_PERIOD))
    }
}

impl RouteController {
    /// Returns whether it succeeded. A failure is reported, and does not block the other Nodes.
    async fn create(&self, node: &Node, route: Route) -> bool {
        let started = Instant::now();
        let Err(error) = provider::call("cloud.CreateRoute", self.provider.create(route)).await else { return true };
        let message = format!(
            "Could not create route {} {} for node {} after {:?}: {error:#}",
            node.uid(),
            route.destination,
            node.name(),
            started.elapsed()
        );
        self.events.event(node, EventType::Warning, "FailedToCreateRoute", message);
        false
    }
}
