//! The actor that routes each load balancer's address to its healthy nodes.
//!
//! The routes stay in the kernel when the process exits, so traffic flows while it restarts.

mod commands;
mod health;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use actix::{
    Actor, ActorFutureExt as _, AsyncContext as _, AtomicResponse, Handler, Message, ResponseActFuture, WrapFuture as _,
};
use anyhow::Context as _;
use trireme_machinery::cidr::Cidr;
use trireme_service::actor::{self, Address, Limits};

use self::commands::{PROTOCOL, Routes};
pub(super) use self::health::Backend;
use self::health::Health;
use super::iproute;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Programs the routes, running one `ip` process at a time.
pub(super) struct Router {
    pool: Cidr,
    /// The interface on which proxy ARP is set up for the addresses.
    interface: Option<String>,
    /// Each load balancer's address and backends, by the UID of its Service.
    load_balancers: BTreeMap<String, (Ipv4Addr, Vec<Backend>)>,
    health: Health,
    /// The routes in the kernel. An empty set of next hops means that the kernel's route is unknown.
    applied: Routes,
}

/// Changes a load balancer, and returns when the kernel has its route.
#[derive(Message)]
#[rtype(result = "anyhow::Result<()>")]
pub(super) enum Change {
    Set {
        uid: String,
        address: Ipv4Addr,
        backends: Vec<Backend>,
    },
    /// Does nothing to an unknown load balancer.
    Backends {
        uid: String,
        backends: Vec<Backend>,
    },
    Remove {
        uid: String,
    },
}

/// Removes the load balancers of all other Services and the routes to all other addresses, and rewrites the rest.
#[derive(Message)]
#[rtype(result = "anyhow::Result<()>")]
pub(super) struct Retain {
    pub(super) uids: BTreeSet<String>,
    /// After a restart, these may have a route before their load balancer is set.
    pub(super) addresses: BTreeSet<Ipv4Addr>,
}

impl Router {
    pub(super) async fn start(pool: Cidr, interface: Option<String>) -> anyhow::Result<Address<Self>> {
        if let Some(interface) = &interface {
            let setup = async {
                let rules = iproute::show(&commands::show_arp_rule()).await?;
                iproute::batch(&commands::arp_setup(pool, interface, !rules.trim().is_empty())).await
            };
            setup.await.with_context(|| format!("failed to set up {interface}, which needs NET_ADMIN"))?;
        }
        let create = move || Self {
            pool,
            interface: interface.clone(),
            load_balancers: BTreeMap::new(),
            health: Health::default(),
            applied: Routes::new(),
        };
        Ok(actor::spawn("router", create, Limits::default()))
    }

    fn backends(&self) -> BTreeSet<Backend> {
        self.load_balancers.values().flat_map(|(_, backends)| backends).copied().collect()
    }

    /// Syncs the kernel's routes with the load balancers and their nodes' health.
    fn apply(&mut self) -> ResponseActFuture<Self, anyhow::Result<()>> {
        let desired = self.load_balancers.values().map(|(address, backends)| (*address, self.health.select(backends)));
        let desired: Routes = desired.filter(|(_, next_hops)| !next_hops.is_empty()).collect();
        let commands = commands::update(&self.applied, &desired, self.interface.as_deref());
        let run = async move { iproute::batch(&commands).await };
        Box::pin(run.into_actor(self).map(|result, this, _| {
            if result.is_ok() {
                for (address, nodes) in desired.iter().filter(|(address, nodes)| this.has_changed(address, nodes)) {
                    tracing::info!(%address, ?nodes, "routing load balancer");
                }
                this.applied = desired;
            }
            result.context("failed to update routes")
        }))
    }

    /// Whether the next hops have changed, as opposed to being rewritten periodically.
    fn has_changed(&self, address: &Ipv4Addr, nodes: &BTreeSet<Ipv4Addr>) -> bool {
        self.applied.get(address).is_none_or(|applied| !applied.is_empty() && applied != nodes)
    }

    /// Checks every backend, updates the routes, and schedules the next round.
    fn check(&mut self, context: &mut actix::Context<Self>) {
        let checks = health::check_all(self.backends()).into_actor(self);
        context.spawn(checks.map(|results, this, context| {
            this.health.record(results);
            this.health.retain(&this.backends());
            context.wait(this.apply().map(|result, _, context| {
                if let Err(error) = result {
                    tracing::warn!(error = format!("{error:#}"), "failed to apply health check results; retrying");
                }
                context.run_later(CHECK_INTERVAL, Self::check);
            }));
        }));
    }
}

impl Actor for Router {
    type Context = actix::Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        self.check(context);
    }
}

impl Handler<Change> for Router {
    type Result = AtomicResponse<Self, anyhow::Result<()>>;

    fn handle(&mut self, change: Change, _: &mut Self::Context) -> Self::Result {
        match change {
            Change::Set { uid, address, backends } => {
                self.load_balancers.insert(uid, (address, backends));
            }
            Change::Backends { uid, backends } => {
                self.load_balancers.entry(uid).and_modify(|load_balancer| load_balancer.1 = backends);
            }
            Change::Remove { uid } => {
                self.load_balancers.remove(&uid);
            }
        }
        // New backends are checked first, so that a restart does not move established connections to other nodes.
        let unchecked = self.backends().into_iter().filter(|backend| !self.health.contains(backend)).collect();
        AtomicResponse::new(Box::pin(health::check_all(unchecked).into_actor(self).then(|results, this, _| {
            this.health.record(results);
            this.apply()
        })))
    }
}

impl Handler<Retain> for Router {
    type Result = AtomicResponse<Self, anyhow::Result<()>>;

    fn handle(&mut self, Retain { uids, mut addresses }: Retain, _: &mut Self::Context) -> Self::Result {
        self.load_balancers.retain(|uid, _| uids.contains(uid));
        for (address, _) in self.load_balancers.values() {
            addresses.remove(address);
        }
        let listing = iproute::routes(PROTOCOL, self.pool).into_actor(self);
        AtomicResponse::new(Box::pin(listing.then(move |routes, this, _| -> ResponseActFuture<Self, _> {
            let routes = match routes {
                Ok(routes) => routes,
                Err(error) => return Box::pin(actix::fut::err(error)),
            };
            let found = routes.iter().map(|route| route.destination.first());
            let rewritable = found.filter(|address| !addresses.contains(address));
            let unverified: Vec<Ipv4Addr> = this.applied.keys().copied().chain(rewritable).collect();
            this.applied = unverified.into_iter().map(|address| (address, BTreeSet::new())).collect();
            this.apply()
        })))
    }
}
