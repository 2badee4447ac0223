//! Routes to Pod CIDRs in this host's routing table, for a control plane on a host that is not a node.

use trireme_machinery::cidr::Cidr;

use super::iproute;
use crate::provider::{Route, Routes};

const PROTOCOL: u8 = 119;
/// Lets the routes of a network agent on the same host coexist with these, and take precedence.
const METRIC: u32 = 1000;

pub(super) struct PodRoutes;

#[async_trait::async_trait]
impl Routes for PodRoutes {
    async fn list(&self, within: Cidr) -> anyhow::Result<Vec<Route>> {
        let routes = iproute::routes(PROTOCOL, within).await?.into_iter();
        Ok(routes.filter_map(|route| Some(Route { destination: route.destination, gateway: route.gateway? })).collect())
    }

    async fn create(&self, Route { destination, gateway }: Route) -> anyhow::Result<()> {
        iproute::batch(&[format!("route replace {destination} via {gateway} proto {PROTOCOL} metric {METRIC}")]).await
    }

    async fn delete(&self, Route { destination, gateway }: Route) -> anyhow::Result<()> {
        iproute::batch(&[format!("route flush exact {destination} via {gateway} proto {PROTOCOL}")]).await
    }
}
