//! API Priority and Fairness.
//!
//! FlowSchemas assign each request to a priority level and a flow. Each level has a share of the server's seats and divides
//! it fairly among its flows. A request takes its seats before authorization and returns them when it finishes. If none are
//! free it is queued, and it is rejected when the queue is full or the wait is too long.
//!
//! Invariants: requests read the schemas as one immutable list, which only the [`controller`] replaces; a level's lock is never
//! held across an await; a cancelled request leaves no seat or queue entry behind.

pub(crate) mod bootstrap;
mod borrowing;
mod controller;
mod debug;
mod deck;
mod demand;
mod estimate;
mod level;
mod levels;
mod queue;
mod queues;
mod retry;
mod rules;
mod schema;
#[cfg(test)]
mod simulation;
mod specs;
mod watches;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use tokio::time::Instant;

pub(crate) use controller::Controller;
pub(crate) use debug::Pages;
pub(crate) use schema::{Schema, Seats};
pub(crate) use watches::Watching;

use crate::cache::Cache;
use crate::contract::{Request, RequestInfo, UserInfo};
use debug::Shown;
use estimate::Stock;
use queue::Cost;
use watches::Watches;

/// Where requests get their seats. Clones share them.
#[derive(Clone)]
pub(crate) struct FlowControl {
    inner: Arc<Inner>,
}

struct Inner {
    /// In the order in which they are asked.
    schemas: ArcSwap<Vec<Arc<Schema>>>,
    levels: ArcSwap<Vec<Shown>>,
    watches: Arc<Watches>,
    /// Whether the objects were looked at once.
    digested: AtomicBool,
}

/// What is known of a request that is to be served: whose part of the server it uses, and how much.
#[derive(Debug, Clone)]
pub(crate) struct Flow {
    pub(crate) schema: Arc<Schema>,
    cost: Cost,
    /// Until when it may wait.
    until: Instant,
}

// === impl FlowControl ===

impl FlowControl {
    fn new(schemas: Vec<Arc<Schema>>) -> Self {
        let inner = Inner {
            schemas: ArcSwap::from_pointee(schemas),
            levels: ArcSwap::from_pointee(Vec::new()),
            watches: Arc::default(),
            digested: false.into(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Whether the configuration is that of the objects, and not the one that the server begins with.
    pub(crate) fn is_digested(&self) -> bool {
        self.inner.digested.load(Ordering::Relaxed)
    }

    /// The flow of a request, which may wait `until` then. None only if there are no schemas, which never is.
    pub(crate) fn flow(&self, request: &Request, user: &UserInfo, cache: &Cache, until: Instant) -> Option<Flow> {
        let schema = self.schema(user, &request.info)?;
        let cost = estimate::cost(
            request,
            schema.most_of_one,
            || stock(cache, &request.info),
            || self.inner.watches.concerned(&request.info),
        );
        Some(Flow { schema, cost, until })
    }

    /// Counts a watch for as long as the answer lives.
    pub(crate) fn watching(&self, request: &Request) -> Option<Watching> {
        self.inner.watches.begin(request)
    }

    /// The first schema that is for the request. One is for those that no other wants.
    fn schema(&self, user: &UserInfo, info: &RequestInfo) -> Option<Arc<Schema>> {
        let schemas = self.inner.schemas.load();
        let found = schemas.iter().find(|schema| schema.matches(user, info));
        found.or_else(|| schemas.iter().find(|schema| schema.name == "catch-all")).cloned()
    }
}

// === impl Flow ===

impl Flow {
    /// The seats of the request, once there are some. The error is after how many seconds it may be tried again.
    pub(crate) async fn sit(&self, user: &UserInfo, info: &RequestInfo) -> Result<Seats, i32> {
        self.schema.clone().sit(user, info, self.cost, self.until).await
    }
}

/// What there is of the resource that is asked for.
fn stock(cache: &Cache, info: &RequestInfo) -> Option<Stock> {
    let kind = cache.kinds().by_resource(&info.group, &info.version, &info.resource)?;
    let (snapshot, _) = cache.snapshot(&kind.storage)?;
    Some(Stock { objects: snapshot.items.len(), bytes: snapshot.items.bytes() })
}
