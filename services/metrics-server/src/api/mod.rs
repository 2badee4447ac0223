//! The aggregated API. Each request is authenticated, parsed, authorized, and then served from the scraper's snapshot.

mod render;
mod request;

use std::sync::Arc;

use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_aggregation::{Access, ApiGroup, FrontProxy, Handler, Request, Response, authorize};
use trireme_client::{Cacheable as _, Client, Store};
use trireme_machinery::status::Status;
use trireme_service::actor::Address;

use self::render::Metrics;
use self::request::{Query, Resource, Route};
use crate::GROUP;
use crate::objects::{Node, Pod};
use crate::scraper::{Scraper, Snapshot};

pub(crate) static API_GROUP: ApiGroup = ApiGroup {
    server: "metrics-server",
    name: GROUP,
    // Their schemas are identical.
    versions: &["v1", "v1beta1"],
    resources,
    static_discovery: false,
};

pub(crate) struct Api {
    pub(crate) client: Client,
    pub(crate) front_proxy: FrontProxy,
    pub(crate) nodes: Store<Node>,
    pub(crate) pods: Store<Pod>,
    pub(crate) scraper: Address<Scraper>,
}

impl Handler for Api {
    const SPAN: &str = "serve metrics";
    const REQUESTS_METRIC: &str = "metrics_server_api_requests_total";

    async fn handle(&self, request: Request<'_>) -> Result<Response, Status> {
        let caller = self.front_proxy.authenticate(&request)?;
        match Route::parse(&request.head)? {
            Route::Discovery(document) => {
                authorize(&self.client, &caller, &Access::Path(request.head.uri.path())).await?;
                Response::json(&document)
            }
            Route::Metrics(query) => {
                authorize(&self.client, &caller, &query.required_access()).await?;
                Response::json(&self.read(&query).await?)
            }
        }
    }
}

impl Api {
    async fn read(&self, query: &Query) -> Result<Value, Status> {
        let histories = self.scraper.send(Snapshot).await.map_err(Status::internal)?;
        let now = Timestamp::now();
        match query.resource {
            Resource::Nodes => {
                let nodes = candidates(&self.nodes, query);
                let items = nodes.iter().filter(|node| query.selects(&node.metadata)).filter_map(|node| {
                    Some(Metrics::node(&node.metadata, histories.get(&node.metadata.name)?.node()?))
                });
                render::response(query, &items.collect::<Vec<_>>(), now)
            }
            Resource::Pods => {
                let pods = candidates(&self.pods, query);
                let items = pods.iter().filter(|pod| query.selects(&pod.metadata)).filter_map(|pod| {
                    Metrics::pod(&pod.metadata, histories.get(&pod.spec.node_name)?.pod(&pod.key())?)
                });
                render::response(query, &items.collect::<Vec<_>>(), now)
            }
        }
    }
}

/// The objects that the request's path covers, sorted by namespace and name.
fn candidates<K>(store: &Store<K>, query: &Query) -> Vec<Arc<K>> {
    match (query.namespace.as_str(), &query.name) {
        (namespace, Some(name)) => store.find(namespace, name).into_iter().collect(),
        ("", None) => store.list(),
        (namespace, None) => store.in_namespace(namespace),
    }
}

fn resources() -> Value {
    json!([Resource::Nodes, Resource::Pods].map(|resource| {
        json!({
            "name": resource.plural(),
            "singularName": "",
            "namespaced": resource == Resource::Pods,
            "kind": resource.kind(),
            "verbs": ["get", "list"],
        })
    }))
}
