//! The local provider, for nodes that share a host (`trireme up`) or a network (Compose).
//!
//! A load balancer is an address from a pool and a kernel route from that address to the healthy nodes. Packets arrive
//! unchanged, and the service proxy of the node forwards them to a Pod.
//!
//! | actor | owns |
//! |---|---|
//! | `addresses` | which Service has which address of a pool, and its table |
//! | `router` | the health of the nodes, and a pool's routes to them |
//! | `publisher` | which load balancer each `--publish` port forwards to |
//! | `instances` | which instances exist, and the table `cloud_instances` |

mod addresses;
mod instances;
mod load_balancers;
mod machines;
mod pod_routes;
mod publisher;
mod router;
mod table;

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Service};
use trireme_client::{Store, Tasks};

use self::addresses::Allocator;
use self::instances::Inventory;
use self::load_balancers::{LocalLoadBalancers, Pool};
use self::pod_routes::PodRoutes;
use self::publisher::Publisher;
use self::router::Router;
use crate::config::LocalArgs;
use crate::provider::Provider;

/// Starts the actors that the flags enable. It does not wait for the database.
pub(crate) async fn start(
    args: &LocalArgs,
    services: Store<Service>,
    nodes: Store<Node>,
    tasks: &Tasks,
) -> anyhow::Result<Provider> {
    let mut provider = Provider { routes: Some(Arc::new(PodRoutes)), ..Provider::default() };
    if let Some(directory) = &args.instances_dir {
        provider.instances = Some(Arc::new(Inventory::start(directory, args)?));
    }
    if let Some(socket) = &args.agent_socket {
        provider.machines = Some(Arc::new(machines::AgentSocket(socket.clone())));
    }
    if !args.load_balancer_pool.is_empty() {
        let start = |&range| {
            let allocator = Allocator::start(range, &args.database, services.clone(), nodes.clone())?;
            anyhow::Ok(Pool { range, allocator, router: Router::start(range, args.load_balancer_interface.clone())? })
        };
        let pools = args.load_balancer_pool.iter().map(start).collect::<anyhow::Result<_>>()?;
        provider.load_balancers = Some(Arc::new(LocalLoadBalancers {
            pools,
            publisher: Publisher::start(&args.publish, services, tasks).await?,
            instances_dir: args.instances_dir.clone(),
            has_routes: args.load_balancer_routes,
        }));
    }
    Ok(provider)
}
