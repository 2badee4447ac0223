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
    shared: Duration,
    current: Mutex<Current>,
}

#[derive(Default)]
struct Current {
    id: i64,
    used: u32,
    until: Option<Instant>,
}

// === impl Leases ===

impl Leases {
    /// Provides leases that live at least `ttl`. A lease is reused for `shared`, but for at most a twentieth of its
    /// TTL.
    pub(crate) fn new(ttl: Duration, shared: Duration) -> Self {
        Self { ttl, shared: shared.min(ttl / 20), current: Mutex::default() }
    }

    /// Locks the current lease. The lock holder may be requesting a new one from the store, so callers wait only until
    /// their own deadline.
    async fn hold(&self, deadline: Instant) -> Result<MutexGuard<'_, Current>, Error> {
        let held = timeout_at(deadline, self.current.lock()).await;
        held.map_err(|_| Error::StoreTimeout("timed out waiting for a store lease".to_owned()))
    }

    /// Returns a lease for one more value.
    pub(crate) async fn take(&self, client: &Client, deadline: Instant) -> Result<i64, Error> {
        let mut current = self.hold(deadline).await?;
        let now = Instant::now();
        if current.used < MAX_VALUES_PER_LEASE && current.until.is_some_and(|until| now < until) {
            current.used += 1;
            return Ok(current.id);
        }
        // Extend the TTL by the reuse period.
        let request = LeaseGrantRequest { ttl: (self.ttl + self.shared).as_secs().max(1) as i64, id: 0 };
        let granted =
            client.call(deadline, |mut member| async move { member.lease.lease_grant(request).await }).await?.response;
        *current = Current { id: granted.id, used: 1, until: Some(now + self.shared) };
        Ok(granted.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Like upstream's `getReuseDurationSecondsLocked`.
    #[test]
    fn lease_is_reused_for_part_of_its_ttl() {
        let shared = |ttl, max| Leases::new(Duration::from_secs(ttl), Duration::from_secs(max)).shared.as_secs();
        assert_eq!((shared(3600, 60), shared(600, 60), shared(3600, 10)), (60, 30, 10));
    }

    #[tokio::test]
    async fn waiting_for_a_slow_grant_honors_the_deadline() {
        let leases = Leases::new(Duration::from_secs(3600), Duration::from_secs(60));
        let slow = leases.hold(Instant::now()).await.unwrap();
        let waiting = leases.hold(Instant::now() + Duration::from_millis(20));
        let waited = tokio::time::timeout(Duration::from_secs(20), waiting).await.unwrap();
        assert!(matches!(waited, Err(Error::StoreTimeout(_))));
        drop(slow);
        drop(leases.hold(Instant::now()).await.unwrap());
    }
}
