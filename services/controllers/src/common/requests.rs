//! Runs the requests of one reconciliation concurrently.

use futures::{StreamExt as _, stream};

/// The maximum number in flight: as many as a ReplicaSet makes in one reconciliation.
const MAX_IN_FLIGHT: usize = 500;

/// Runs every request, and returns the error of the first one that failed.
pub(crate) async fn run_all<E>(requests: Vec<impl Future<Output = Result<(), E>>>) -> Result<(), E> {
    let results: Vec<_> = stream::iter(requests).buffered(MAX_IN_FLIGHT).collect().await;
    results.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn requests_in_flight_are_limited_and_a_failure_skips_none() {
        let (started, finished) = (&Cell::new(0), &Cell::new(0));
        let request = |n: usize| async move {
            started.set(started.get() + 1);
            assert!(started.get() - finished.get() <= MAX_IN_FLIGHT);
            tokio::task::yield_now().await;
            finished.set(finished.get() + 1);
            if n % 700 == 699 { Err(n) } else { Ok(()) }
        };
        assert_eq!(run_all((0..2000).map(request).collect()).await, Err(699));
        assert_eq!(finished.get(), 2000);
    }
}
