//! The route controller: keeps a route to each Node's Pod CIDR, and reports it in the NetworkUnavailable condition.

mod plan;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use trireme_client::{
    Action, Api, Change, EventRecorder, EventType, Object as _, ObjectKey, Patch, PatchParams, ReconcileError,
    Reconciler, Store,
};
use trireme_machinery::cidr::Cidr;

use super::{Cluster, provider_error};
use crate::objects::NodeExt as _;
use crate::provider::{self, Route, Routes};

/// The only key: all routes are compared at once.
const KEY: &str = "routes";
/// Upstream's `--route-reconciliation-period`.
const RECONCILE_PERIOD: Duration = Duration::from_secs(10);

pub(super) fn spawn(cluster: &Cluster, provider: Arc<dyn Routes>, cluster_cidr: Cidr) {
    let reconciler = RouteController {
        api: cluster.client.api(),
        nodes: cluster.nodes.store(),
        events: cluster.event_recorder("route_controller"),
        provider,
        cluster_cidr,
    };
    let controller = cluster
        .controller("route")
        .depends_on(&cluster.nodes, move |change| match change {
            Change::Updated { old, new } if plan::route(old, cluster_cidr) == plan::route(new, cluster_cidr) => vec![],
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
    cluster_cidr: Cidr,
}

#[async_trait::async_trait]
impl Reconciler for RouteController {
    async fn reconcile(&self, _: &ObjectKey) -> Result<Action, ReconcileError> {
        let existing = self.provider.list(self.cluster_cidr).await;
        let existing = existing.context("error listing routes").map_err(provider_error)?;
        let nodes = self.nodes.list();
        let desired: Vec<Option<Route>> = nodes.iter().map(|node| plan::route(node, self.cluster_cidr)).collect();
        for route in existing.iter().filter(|route| !desired.contains(&Some(**route))) {
            provider::call("cloud.DeleteRoute", self.provider.delete(*route)).await.map_err(provider_error)?;
        }
        for (node, route) in nodes.iter().zip(desired) {
            let has_route = match route {
                Some(route) => existing.contains(&route) || self.create(node, route).await,
                None => false,
            };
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
