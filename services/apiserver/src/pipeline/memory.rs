//! The memory budget that all writes share.
//!
//! A request first reserves room for its body as it arrives, and then for the parsed objects. It waits only for the
//! latter, and holds none of it meanwhile, so requests cannot deadlock. Small requests reserve nothing: the limit on
//! requests in flight bounds them. Medium ones have their own pool, so that large ones cannot starve them.
//!
//! The pools count one copy of an object. A write makes a few, so they are a fraction of a 1 GiB server's memory.

use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use trireme_machinery::status::Status;

/// The part of a body that needs no reservation.
const FREE_BODY_BYTES: usize = 64 << 10;
const BODY_POOL_BYTES: usize = 128 << 20;

/// Parsed objects up to this size need no reservation.
const FREE_BYTES: usize = 256 << 10;
/// Above this size, they are reserved from the large pool.
pub(super) const MEDIUM_BYTES: usize = 1 << 20;
const MEDIUM_POOL_BYTES: usize = 32 << 20;
/// A write that needs more takes all of it.
const LARGE_POOL_BYTES: usize = 96 << 20;
/// How long a write waits for its reservation.
const MAX_WAIT: Duration = Duration::from_secs(3);

/// The room for parsed objects, released on drop.
pub(super) type Reservation = Option<OwnedSemaphorePermit>;

/// The pools, in bytes.
pub(crate) struct MemoryBudget {
    bodies: Arc<Semaphore>,
    medium: Arc<Semaphore>,
    large: Arc<Semaphore>,
    /// One permit per core.
    measuring: Arc<Semaphore>,
}

/// The room for a buffered body, released on drop.
#[derive(Debug)]
pub(crate) struct BodyReservation {
    pool: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
}

// === impl MemoryBudget ===

impl Default for MemoryBudget {
    fn default() -> Self {
        let [bodies, medium, large] =
            [BODY_POOL_BYTES, MEDIUM_POOL_BYTES, LARGE_POOL_BYTES].map(|bytes| Arc::new(Semaphore::new(bytes)));
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self { bodies, medium, large, measuring: Arc::new(Semaphore::new(cores)) }
    }
}

impl MemoryBudget {
    /// Returns an empty reservation for a body.
    pub(crate) fn for_body(&self) -> BodyReservation {
        BodyReservation { pool: self.bodies.clone(), permit: None }
    }

    /// Reserves room for parsed objects until the result is dropped, or returns 429.
    pub(super) async fn reserve(&self, bytes: usize) -> Result<Reservation, Status> {
        if bytes <= FREE_BYTES {
            return Ok(None);
        }
        let pool = if bytes <= MEDIUM_BYTES { &self.medium } else { &self.large };
        acquire(pool, bytes.min(LARGE_POOL_BYTES)).await.map(Some)
    }

    /// Waits for a core on which to measure a large write, or returns 429.
    pub(super) async fn turn_to_measure(&self) -> Result<OwnedSemaphorePermit, Status> {
        acquire(&self.measuring, 1).await
    }
}

// === impl BodyReservation ===

impl BodyReservation {
    /// Makes room for a body of this length, or returns 429.
    pub(crate) fn grow_to(&mut self, len: usize) -> Result<(), Status> {
        let held = self.permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let missing = len.saturating_sub(FREE_BODY_BYTES + held);
        if missing == 0 {
            return Ok(());
        }
        let added = self.pool.clone().try_acquire_many_owned(permits(missing)).map_err(|_| exhausted("bodies"))?;
        match &mut self.permit {
            Some(permit) => permit.merge(added),
            None => self.permit = Some(added),
        }
        Ok(())
    }

    /// Whether the body is small enough to need no room.
    pub(crate) fn is_empty(&self) -> bool {
        self.permit.is_none()
    }
}

async fn acquire(pool: &Arc<Semaphore>, count: usize) -> Result<OwnedSemaphorePermit, Status> {
    let permit = tokio::time::timeout(MAX_WAIT, pool.clone().acquire_many_owned(permits(count))).await;
    permit.ok().and_then(Result::ok).ok_or_else(|| exhausted("objects"))
}

fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

fn exhausted(pool: &'static str) -> Status {
    metrics::counter!("apiserver_memory_budget_rejections_total", "pool" => pool).increment(1);
    Status::too_many_requests("too many large requests are in progress, please try again later", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_huge_write_excludes_only_large_ones() {
        let budget = MemoryBudget::default();
        let huge = budget.reserve(usize::MAX).await.unwrap();
        let rejection = budget.reserve(MEDIUM_BYTES + 1).await.unwrap_err();
        assert_eq!((rejection.code, rejection.details.unwrap().retry_after_seconds), (429, 1));
        assert!(budget.reserve(MEDIUM_BYTES).await.unwrap().is_some());
        let (waited, ()) = tokio::join!(budget.reserve(MEDIUM_BYTES + 1), async { drop(huge) });
        assert!(waited.unwrap().is_some());
    }

    #[test]
    fn small_bodies_fit_when_the_pool_is_taken() {
        let budget = MemoryBudget::default();
        let (mut first, mut second) = (budget.for_body(), budget.for_body());
        first.grow_to(1 << 20).unwrap();
        first.grow_to(FREE_BODY_BYTES + BODY_POOL_BYTES).unwrap();
        second.grow_to(FREE_BODY_BYTES).unwrap();
        assert_eq!(second.grow_to(FREE_BODY_BYTES + 1).unwrap_err().code, 429);
        drop(first);
        second.grow_to(3 << 20).unwrap();
    }
}
