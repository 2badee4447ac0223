//! The actor that routes each load balancer's address to its healthy nodes.
//!
//! The routes stay in the kernel when the process exits, so traffic flows while it restarts.

mod health;
mod kernel;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use actix::{Actor, ActorFutureExt as _, AsyncContext as _, AtomicResponse, Handler, Message, WrapFuture as _};
use anyhow::Context as _;
use trireme_service::actor::{self, Address, Limits};

pub(super) use self::health::Backend;
use self::health::Health;
use self::kernel::Routes;
use crate::address_pool::AddressPool;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Programs the routes of one pool.
pub(super) struct Router {
    pool: AddressPool,
    /// The interface on which proxy ARP is set up for the addresses.
    interface: Option<String>,
    /// Each load balancer's address and backends, by the UID of its Service.
    load_balancers: BTreeMap<String, (IpAddr, Vec<Backend>)>,
    health: Health,
    /// The routes in the kernel. An empty set of next hops means that the kernel's route is unknown.
    applied: Routes,
    is_checking: bool,
}

/// Changes a load balancer, and returns when the kernel has its route.
#[derive(Message)]
#[rtype(result = "anyhow::Result<()>")]
pub(super) enum Change {
    Set {
        uid: String,
        address: IpAddr,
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
    pub(super) addresses: BTreeSet<IpAddr>,
}

impl Router {
    pub(super) fn start(pool: AddressPool, interface: Option<String>) -> anyhow::Result<Address<Self>> {
        if let Some(interface) = &interface {
            let result =
                pool.networks().into_iter().try_for_each(|network| kernel::set_up_proxy_arp(network, interface));
            result.with_context(|| format!("failed to set up {interface}, which needs NET_ADMIN"))?;
        }
        let create = move || Self {
            pool,
            interface: interface.clone(),
            load_balancers: BTreeMap::new(),
            health: Health::default(),
            applied: Routes::new(),
            is_checking: false,
        };
        Ok(actor::spawn("router", create, Limits::default()))
    }

    fn backends(&self) -> BTreeSet<Backend> {
        self.load_balancers.values().flat_map(|(_, backends)| backends).copied().collect()
    }

    /// Syncs the kernel's routes with the load balancers and their nodes' health.
    fn apply(&mut self) -> anyhow::Result<()> {
        let desired = self.load_balancers.values().map(|(address, backends)| (*address, self.health.select(backends)));
        let desired: Routes = desired.filter(|(_, next_hops)| !next_hops.is_empty()).collect();
        kernel::update(&self.applied, &desired, self.interface.as_deref()).context("failed to update routes")?;
        for (address, nodes) in desired.iter().filter(|(address, nodes)| self.has_changed(address, nodes)) {
            tracing::info!(%address, ?nodes, "routing load balancer");
        }
        self.applied = desired;
        Ok(())
    }

    /// Whether the next hops have changed, as opposed to being rewritten periodically.
    fn has_changed(&self, address: &IpAddr, nodes: &BTreeSet<IpAddr>) -> bool {
        self.applied.get(address).is_none_or(|applied| !applied.is_empty() && applied != nodes)
    }

    /// Checks every backend, updates the routes, and schedules the next round.
    fn check(&mut self, context: &mut actix::Context<Self>) {
        let checks = health::check_all(self.backends()).into_actor(self);
        context.spawn(checks.map(|results, this, context| {
            this.health.record(results);
            this.health.retain(&this.backends());
            if let Err(error) = this.apply() {
                tracing::warn!(error = format!("{error:#}"), "failed to apply health check results; retrying");
            }
            this.is_checking = false;
            this.schedule_check(context);
        }));
    }

    /// The rounds pause while there is no load balancer and no route.
    fn schedule_check(&mut self, context: &mut actix::Context<Self>) {
        let has_work = !self.load_balancers.is_empty() || !self.applied.is_empty();
        if has_work && !self.is_checking {
            self.is_checking = true;
            context.run_later(CHECK_INTERVAL, Self::check);
        }
    }
}

impl Actor for Router {
    type Context = actix::Context<Self>;
}

impl Handler<Change> for Router {
    type Result = AtomicResponse<Self, anyhow::Result<()>>;

    fn handle(&mut self, change: Change, context: &mut Self::Context) -> Self::Result {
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
        self.schedule_check(context);
        // New backends are checked first, so that a restart does not move established connections to other nodes.
        let unchecked = self.backends().into_iter().filter(|backend| !self.health.contains(backend)).collect();
        AtomicResponse::new(Box::pin(health::check_all(unchecked).into_actor(self).map(|results, this, _| {
            this.health.record(results);
            this.apply()
        })))
    }
}

impl Handler<Retain> for Router {
    type Result = anyhow::Result<()>;

    fn handle(&mut self, Retain { uids, mut addresses }: Retain, context: &mut Self::Context) -> Self::Result {
        self.load_balancers.retain(|uid, _| uids.contains(uid));
        for (address, _) in self.load_balancers.values() {
            addresses.remove(address);
        }
        let rewritable = kernel::routed(self.pool)?.into_iter().filter(|address| !addresses.contains(address));
        self.applied =
            self.applied.keys().copied().chain(rewritable).map(|address| (address, BTreeSet::new())).collect();
        self.schedule_check(context);
        self.apply()
    }
}
