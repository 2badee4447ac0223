//! API Priority and Fairness.
//!
//! FlowSchemas assign each request to a priority level and a flow. Each level has a share of the server's seats and
//! divides it fairly among its flows. A request takes its seats before authorization and returns them when it finishes.
//! If none are free it is queued, and it is rejected when the queue is full or the wait is too long.
//!
//! Invariants: requests read the schemas as one immutable list, which only the [`controller`] replaces; a level's lock
//! is never held across an await; a cancelled request leaves no seat or queue entry behind.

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
pub(crate) use debug::DebugEndpoints;
pub(crate) use schema::{Schema, Seats};
pub(crate) use watches::WatchGuard;

use crate::cache::Cache;
use crate::types::{Request, RequestInfo, UserInfo};
use debug::LevelStatus;
use estimate::StorageStats;
use queue::Cost;
use watches::WatchTracker;

/// Assigns seats to requests. Clones share the same state.
#[derive(Clone)]
pub(crate) struct FlowControl {
    inner: Arc<Inner>,
}

struct Inner {
    /// In matching order.
    schemas: ArcSwap<Vec<Arc<Schema>>>,
    levels: ArcSwap<Vec<LevelStatus>>,
    watches: Arc<WatchTracker>,
    /// Whether the configuration objects have been processed at least once.
    configured: AtomicBool,
}

/// A classified request: its flow and its cost.
#[derive(Debug, Clone)]
pub(crate) struct Flow {
    pub(crate) schema: Arc<Schema>,
    cost: Cost,
    /// The deadline for waiting in a queue.
    deadline: Instant,
}

// === impl FlowControl ===

impl FlowControl {
    fn new(schemas: Vec<Arc<Schema>>) -> Self {
        let inner = Inner {
            schemas: ArcSwap::from_pointee(schemas),
            levels: ArcSwap::from_pointee(Vec::new()),
            watches: Arc::default(),
            configured: false.into(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Whether the configuration comes from the objects, as opposed to the initial one.
    pub(crate) fn is_configured(&self) -> bool {
        self.inner.configured.load(Ordering::Relaxed)
    }

    /// Classifies a request, which may wait no longer than `deadline`. Returns `None` only if there are no schemas,
    /// which never happens.
    pub(crate) fn classify(
        &self,
        request: &Request,
        user: &UserInfo,
        cache: &Cache,
        deadline: Instant,
    ) -> Option<Flow> {
        let schema = self.matching_schema(user, &request.info)?;
        let cost = estimate::cost(
            request,
            schema.max_seats,
            || storage_stats(cache, &request.info),
            || self.inner.watches.interested_watch_count(&request.info),
        );
        Some(Flow { schema, cost, deadline })
    }

    /// Counts a watch for as long as the returned guard lives.
    pub(crate) fn register_watch(&self, request: &Request) -> Option<WatchGuard> {
        self.inner.watches.register(request)
    }

    /// The first schema that matches the request. A catch-all schema matches the rest.
    fn matching_schema(&self, user: &UserInfo, info: &RequestInfo) -> Option<Arc<Schema>> {
        let schemas = self.inner.schemas.load();
        let found = schemas.iter().find(|schema| schema.matches(user, info));
        found.or_else(|| schemas.iter().find(|schema| schema.name == "catch-all")).cloned()
    }
}

// === impl Flow ===

impl Flow {
    /// Waits for the request's seats. The error is the Retry-After in seconds.
    pub(crate) async fn acquire_seats(&self, user: &UserInfo, info: &RequestInfo) -> Result<Seats, i32> {
        self.schema.clone().acquire_seats(user, info, self.cost, self.deadline).await
    }
}

/// Storage statistics for the requested resource.
fn storage_stats(cache: &Cache, info: &RequestInfo) -> Option<StorageStats> {
    let kind = cache.kinds().by_resource(&info.group, &info.version, &info.resource)?;
    let (snapshot, _) = cache.snapshot(&kind.storage)?;
    Some(StorageStats { objects: snapshot.items.len(), bytes: snapshot.items.bytes() })
}
