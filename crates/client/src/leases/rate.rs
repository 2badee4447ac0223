//! A worker's rate of reconciliations, which it reports in its Lease.

use k8s_openapi::api::coordination::v1::Lease;
use parking_lot::Mutex;
use tokio::time::Instant;

const ANNOTATION: &str = "trireme.dev/reconciles-per-second";

/// Counts since the last report.
#[derive(Debug, Default)]
pub(super) struct Rate(Mutex<(u64, Option<Instant>)>);

impl Rate {
    pub(super) fn count(&self) {
        self.0.lock().0 += 1;
    }

    /// It is rounded up, so that 0 means idle.
    pub(super) fn report(&self, lease: &mut Lease) {
        let (count, since) = std::mem::replace(&mut *self.0.lock(), (0, Some(Instant::now())));
        let rate = since.map_or(0, |since| (u128::from(count) * 1000).div_ceil(since.elapsed().as_millis().max(1)));
        lease.metadata.annotations.get_or_insert_default().insert(ANNOTATION.to_owned(), rate.to_string());
    }

    pub(super) fn reported(lease: &Lease) -> Option<u64> {
        lease.metadata.annotations.as_ref()?.get(ANNOTATION)?.parse().ok()
    }
}
