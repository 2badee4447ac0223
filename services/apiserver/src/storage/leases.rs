//! Store leases for values that expire. Values written within a short period share one lease.

use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout_at};
use trireme_proto::etcdserverpb::LeaseGrantRequest;

use super::Client;
use crate::error::Error;

/// The maximum number of values that share a lease.
const MAX_VALUES_PER_LEASE: u32 = 1000;

/// Provides store leases with a fixed TTL.
pub(crate) struct Leases {
    ttl: Duration,
    /// The maximum time for which a lease is reused.
    reuse_period: Duration,
    current: Mutex<CurrentLease>,
}

#[derive(Default)]
struct CurrentLease {
    id: i64,
    values: u32,
    reuse_until: Option<Instant>,
}

// === impl Leases ===

impl Leases {
    /// Provides leases that live at least `ttl`. A lease is reused for `reuse_period`, but for at most a twentieth of
    /// its TTL.
    pub(crate) fn new(ttl: Duration, reuse_period: Duration) -> Self {
        Self { ttl, reuse_period: reuse_period.min(ttl / 20), current: Mutex::default() }
    }

    /// Locks the current lease. The lock holder may be requesting a new one from the store, so callers wait only until
    /// their own deadline.
    async fn lock(&self, deadline: Instant) -> Result<MutexGuard<'_, CurrentLease>, Error> {
        let guard = timeout_at(deadline, self.current.lock()).await;
        guard.map_err(|_| Error::StoreTimeout("timed out waiting for a store lease".to_owned()))
    }

    /// Returns a lease for one more value.
    pub(crate) async fn acquire(&self, client: &Client, deadline: Instant) -> Result<i64, Error> {
        let mut current = self.lock(deadline).await?;
        let now = Instant::now();
        if current.values < MAX_VALUES_PER_LEASE && current.reuse_until.is_some_and(|reuse_until| now < reuse_until) {
            current.values += 1;
            return Ok(current.id);
        }
        // Extend the TTL by the reuse period.
        let request = LeaseGrantRequest { ttl: (self.ttl + self.reuse_period).as_secs().max(1) as i64, id: 0 };
        let granted =
            client.call(deadline, |mut member| async move { member.lease.lease_grant(request).await }).await?.response;
        *current = CurrentLease { id: granted.id, values: 1, reuse_until: Some(now + self.reuse_period) };
        Ok(granted.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Like upstream's `getReuseDurationSecondsLocked`.
    #[test]
    fn lease_is_reused_for_part_of_its_ttl() {
        let reuse_period =
            |ttl, max| Leases::new(Duration::from_secs(ttl), Duration::from_secs(max)).reuse_period.as_secs();
        assert_eq!((reuse_period(3600, 60), reuse_period(600, 60), reuse_period(3600, 10)), (60, 30, 10));
    }

    #[tokio::test]
    async fn waiting_for_a_slow_grant_honors_the_deadline() {
        let leases = Leases::new(Duration::from_secs(3600), Duration::from_secs(60));
        let guard = leases.lock(Instant::now()).await.unwrap();
        let waiting = leases.lock(Instant::now() + Duration::from_millis(20));
        let result = tokio::time::timeout(Duration::from_secs(20), waiting).await.unwrap();
        assert!(matches!(result, Err(Error::StoreTimeout(_))));
        drop(guard);
        drop(leases.lock(Instant::now()).await.unwrap());
    }
}
