//! The aggregated API. Each request is authenticated, parsed, authorized, and then served from the scraper's snapshot.

mod access;
mod discovery;
mod render;
mod request;
mod server;

use std::sync::Arc;

use http::request::Parts;
use jiff::Timestamp;
use serde_json::Value;
use trireme_client::{Client, Kept as _, Store};
use trireme_machinery::status::Status;
use trireme_service::actor::Address;
use trireme_service::tls::CertificateDer;

pub(crate) use self::access::FrontProxy;
use self::render::Metrics;
use self::request::{Query, Resource, Route};
pub(crate) use self::server::serve;
use crate::objects::{Node, Pod};
use crate::scraper::{Scraper, Snapshot};

pub(crate) struct Api {
    pub(crate) client: Client,
    pub(crate) front_proxy: FrontProxy,
    pub(crate) nodes: Store<Node>,
    pub(crate) pods: Store<Pod>,
    pub(crate) scraper: Address<Scraper>,
}

impl Api {
    async fn handle(&self, request: &Parts, chain: &[CertificateDer<'_>]) -> Result<Value, Status> {
        let caller = self.front_proxy.authenticate(chain, &request.headers)?;
        let route = Route::parse(request)?;
        access::authorize(&self.client, caller, &route, request.uri.path()).await?;
        match route {
            Route::Groups => Ok(discovery::groups()),
            Route::Group => Ok(discovery::group()),
            Route::Version(version) => Ok(discovery::resources(version)),
            Route::Metrics(query) => self.read(&query).await,
        }
    }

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
