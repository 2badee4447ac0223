//! The actor that allocates the pool's addresses.
//!
//! An address is taken if it is in a Service's status, in the database, or in this actor's memory. The status survives
//! the loss of the database. The database covers the time between an allocation and its status, across restarts and
//! leaders, and memory covers that time if the database is lost meanwhile.
//!
//! A Node's address is taken too, even from a Service that had it first.

mod plan;
mod sql;

use std::collections::BTreeSet;
use std::net::IpAddr;

use actix::{Actor, ActorFutureExt as _, AtomicResponse, Handler, Message, WrapFuture as _};
use k8s_openapi::api::core::v1::{Node, Service};
use trireme_client::{Object as _, Store};
use trireme_database::DatabaseArgs;
use trireme_service::actor::{self, Address, Limits};

use self::plan::{Allocations, Pool};
use super::table::Table;
use crate::address_pool::AddressPool;
use crate::objects::ServiceExt as _;
use crate::provider::Rejected;

/// Handles one message at a time, including its SQL statements.
pub(super) struct Allocator {
    pool: Pool,
    table: Table,
    sql: &'static sql::Schema,
    services: Store<Service>,
    nodes: Store<Node>,
    allocated: Allocations,
}

/// Returns the Service's address, and allocates one if needed.
#[derive(Message)]
#[rtype(result = "anyhow::Result<Allocation>")]
pub(super) struct Allocate(pub(super) Service);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Allocation {
    pub(super) address: IpAddr,
    /// Why the Service keeps this address although its `loadBalancerIP` names another.
    pub(super) unmet_request: Option<Rejected>,
    /// The address that the Service had, and the Node that has it now.
    pub(super) ceded: Option<(IpAddr, String)>,
}

#[derive(Message)]
#[rtype(result = "anyhow::Result<()>")]
pub(super) struct Release {
    pub(super) uid: String,
}

/// Releases the addresses of all other Services, and restores the rows of these if the database has lost them.
/// Returns whether it released any.
#[derive(Message)]
#[rtype(result = "anyhow::Result<bool>")]
pub(super) struct Retain {
    pub(super) uids: BTreeSet<String>,
}

impl Allocator {
    pub(super) fn start(
        pool: AddressPool,
        args: &DatabaseArgs,
        services: Store<Service>,
        nodes: Store<Node>,
    ) -> anyhow::Result<Address<Self>> {
        let sql = if pool.is_ipv4() { &sql::IPV4 } else { &sql::IPV6 };
        let table = Table::open(args, sql.name, sql.migrations)?;
        let create = move || Self {
            pool: Pool(pool),
            table: table.clone(),
            sql,
            services: services.clone(),
            nodes: nodes.clone(),
            allocated: Allocations::new(),
        };
        Ok(actor::spawn("allocator", create, Limits::default()))
    }
}

impl Actor for Allocator {
    type Context = actix::Context<Self>;
}

impl Handler<Allocate> for Allocator {
    type Result = AtomicResponse<Self, anyhow::Result<Allocation>>;

    /// Finds the address of a Service's load balancer: the one that it has, or else a new one from the pool. The actor
    /// handles no other message meanwhile, so two Services never get the same one.
    fn handle(&mut self, Allocate(service): Allocate, _: &mut Self::Context) -> Self::Result {
        // The future cannot borrow the actor, so it gets copies.
        let Self { pool, sql, .. } = *self;
        let table = self.table.clone();
        let allocated = self.allocated.clone();
        let services = self.services.list();
        let nodes = plan::node_addresses(&self.nodes.list());
        let uid = service.uid().to_owned();

        let allocate = async move {
            // A Node's address takes precedence, even over a Service that had it first.
            let mut current = pool.current_address(&service, &services);
            let mut ceded = None;
            if let Some(address) = current
                && let Some(node) = nodes.get(&address)
            {
                ceded = Some((address, node.clone()));
                current = None;
            }

            // The Service keeps the address in its status, unless its `loadBalancerIP` names another. This needs no
            // database, so existing load balancers recover from a restart during a database outage.
            if let Some(address) = current
                && pool.matches_requested_ip(address, &service)
            {
                return Ok(Allocation { address, unmet_request: None, ceded });
            }

            let stored = table.run(async |db| sql.load(db).await).await?;
            match pool.choose(&service, &services, &nodes, &[&allocated, &stored]) {
                // The row reserves the address until the Service's status shows it, even across a restart.
                Ok(address) => {
                    table.run(async |db| sql.insert(db, service.uid(), address).await).await?;
                    Ok(Allocation { address, unmet_request: None, ceded })
                }
                // If the requested address is not available, a Service that has a working one keeps that.
                Err(rejected) => match current {
                    Some(address) => Ok(Allocation { address, unmet_request: Some(rejected), ceded }),
                    None => Err(rejected.into()),
                },
            }
        };

        AtomicResponse::new(Box::pin(allocate.into_actor(self).map(|result: anyhow::Result<Allocation>, this, _| {
            // The actor remembers the allocation too, in case the database is lost before the status is written.
            if let Ok(allocation) = &result {
                this.allocated.insert(uid, allocation.address);
            }
            result
        })))
    }
}

impl Handler<Release> for Allocator {
    type Result = AtomicResponse<Self, anyhow::Result<()>>;

    fn handle(&mut self, Release { uid }: Release, _: &mut Self::Context) -> Self::Result {
        self.allocated.remove(&uid);
        let (table, sql) = (self.table.clone(), self.sql);
        let release = async move { table.run(async |db| sql.delete(db, &uid).await).await };
        AtomicResponse::new(Box::pin(release.into_actor(self)))
    }
}

impl Handler<Retain> for Allocator {
    type Result = AtomicResponse<Self, anyhow::Result<bool>>;

    fn handle(&mut self, Retain { uids }: Retain, _: &mut Self::Context) -> Self::Result {
        self.allocated.retain(|uid, _| uids.contains(uid));
        let services = self.services.list();
        for service in services.iter().filter(|service| service.wants_load_balancer()) {
            if uids.contains(service.uid())
                && let Some(address) = self.pool.current_address(service, &services)
            {
                self.allocated.entry(service.uid().to_owned()).or_insert(address);
            }
        }
        let (table, sql, allocated) = (self.table.clone(), self.sql, self.allocated.clone());
        let repair = async move |db: &sqlx::AnyPool| {
            let repair = plan::repair(&sql.load(db).await?, &allocated, &uids);
            for uid in &repair.delete {
                sql.delete(db, uid).await?;
            }
            for (uid, address) in &repair.insert {
                sql.insert(db, uid, *address).await?;
            }
            Ok(!repair.delete.is_empty())
        };
        AtomicResponse::new(Box::pin(async move { table.run(repair).await }.into_actor(self)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::from_json;

    fn start(directory: &tempfile::TempDir, pool: &str, nodes: Vec<Node>) -> Address<Allocator> {
        let url = format!("sqlite:{}", directory.path().join("cloud.db").display());
        let database = DatabaseArgs { database_url: Some(url), database_password_file: None };
        let services = Store::of(Vec::new(), Vec::<Service>::new());
        Allocator::start(pool.parse().unwrap(), &database, services, Store::of(Vec::new(), nodes)).unwrap()
    }

    #[tokio::test]
    async fn a_service_cedes_its_address_to_a_node() {
        let directory = tempfile::tempdir().unwrap();
        let addresses = json!([{"type": "Hostname", "address": "w"}, {"type": "ExternalIP", "address": "10.0.0.1"}]);
        let node = from_json(&json!({"metadata": {"name": "w"}, "status": {"addresses": addresses}}));
        let allocator = start(&directory, "10.0.0.1-2", vec![node]);
        let allocate = async |name: &str, requested_ip: &str| {
            let service = from_json(&json!({
                "metadata": {"namespace": "default", "name": name, "uid": name},
                "spec": {"type": "LoadBalancer", "loadBalancerIP": requested_ip},
                "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.1"}]}},
            }));
            allocator.send(Allocate(service)).await.unwrap().map_err(|error| error.downcast::<Rejected>().unwrap().0)
        };
        assert_eq!(allocate("a", "10.0.0.1").await.unwrap_err(), "loadBalancerIP 10.0.0.1 is in use by Node w");
        let ceded = Some(([10, 0, 0, 1].into(), "w".to_owned()));
        assert_eq!(
            allocate("a", "").await,
            Ok(Allocation { address: [10, 0, 0, 2].into(), unmet_request: None, ceded })
        );
        assert_eq!(
            allocate("b", "").await.unwrap_err(),
            "the address pool 10.0.0.1-10.0.0.2 is exhausted; Node w has 10.0.0.1"
        );
    }

    #[tokio::test]
    async fn allocations_survive_a_panic() {
        let directory = tempfile::tempdir().unwrap();
        let allocator = start(&directory, "10.0.0.0/29", Vec::new());
        let allocate = async |name: &str| {
            let metadata = json!({"namespace": "default", "name": name, "uid": name});
            let service = from_json(&json!({"metadata": metadata, "spec": {"type": "LoadBalancer"}}));
            allocator.send(Allocate(service)).await.unwrap().unwrap().address
        };
        let first = allocate("a").await;
        // No Service shows the address in its status yet, so only the database remembers it.
        allocator.inject_panic().await;
        assert_ne!(allocate("b").await, first);
        assert_eq!(allocate("a").await, first);
    }
}
