//! Routes to Pod CIDRs in this host's routing table, for a control plane on a host that is not a node.

use ipnet::IpNet;
use trireme_netlink::Netlink;

use crate::provider::{Route, Routes};

const PROTOCOL: u8 = 119;
/// Lets the routes of a network agent on the same host coexist with these, and take precedence. Each is 1000 above its
/// family's default.
const METRIC_IPV4: u32 = 1000;
const METRIC_IPV6: u32 = 2024;

pub(super) struct PodRoutes;

fn kernel_route(Route { destination, gateway }: Route) -> trireme_netlink::Route {
    let mut route = trireme_netlink::Route::new(destination, [gateway]).with_protocol(PROTOCOL);
    route.metric = Some(if gateway.is_ipv4() { METRIC_IPV4 } else { METRIC_IPV6 });
    route
}

#[async_trait::async_trait]
impl Routes for PodRoutes {
    async fn list(&self, within: IpNet) -> anyhow::Result<Vec<Route>> {
        let routes = Netlink::open()?.routes()?.into_iter();
        let own = routes.filter(|route| route.protocol == PROTOCOL && within.contains(&route.destination));
        Ok(own
            .filter_map(|route| Some(Route { destination: route.destination, gateway: *route.gateways.first()? }))
            .collect())
    }

    async fn create(&self, route: Route) -> anyhow::Result<()> {
        Ok(Netlink::open()?.replace_route(&kernel_route(route))?)
    }

    async fn delete(&self, route: Route) -> anyhow::Result<()> {
        Ok(Netlink::open()?.delete_route(&kernel_route(route))?)
    }
}
