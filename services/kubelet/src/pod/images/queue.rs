//! Limits the node's concurrent pulls, and tells a pull that has to wait which one is ahead of it.

use parking_lot::Mutex;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit};

/// A shorter wait is not worth an Event. Events count in seconds, so this one is also later than the pull's first.
const NOTICEABLE_WAIT: Duration = Duration::from_secs(2);

/// A Pod's pull.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Pull {
    pub(super) namespace: String,
    pub(super) image: String,
}

#[derive(Debug)]
pub(super) struct Queue {
    permits: Semaphore,
    latest: Mutex<Pull>,
}

/// The right to pull, until it is dropped.
pub(super) struct Turn<'a> {
    _permit: Result<SemaphorePermit<'a>, AcquireError>,
    pub(super) has_waited: bool,
}

impl Queue {
    pub(super) fn new(parallelism: usize) -> Self {
        Self { permits: Semaphore::new(parallelism.max(1)), latest: Mutex::default() }
    }

    /// Waits for this pull's turn. If that takes a while, `report` gets the pull that has started last.
    pub(super) async fn wait(&self, pull: Pull, report: impl FnOnce(&Pull)) -> Turn<'_> {
        // The same future is polled again, so that the pull keeps its place.
        let mut acquire = pin!(self.permits.acquire());
        let turn = match tokio::time::timeout(NOTICEABLE_WAIT, &mut acquire).await {
            Ok(permit) => Turn { _permit: permit, has_waited: false },
            Err(_) => {
                let ahead = self.latest.lock().clone();
                report(&ahead);
                Turn { _permit: acquire.await, has_waited: true }
            }
        };

        *self.latest.lock() = pull;
        turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pull(image: &str) -> Pull {
        Pull { namespace: "default".to_owned(), image: image.to_owned() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_wait_names_the_pull_ahead() {
        let queue = Queue::new(1);
        let first = queue.wait(pull("large"), |_| panic!("nothing is ahead")).await;
        assert!(!first.has_waited);

        let mut reported = None;
        let finish = async {
            tokio::time::sleep(NOTICEABLE_WAIT * 2).await;
            drop(first);
        };
        let (second, ()) = tokio::join!(queue.wait(pull("small"), |ahead| reported = Some(ahead.clone())), finish);
        assert!(second.has_waited);
        assert_eq!(reported, Some(pull("large")));
    }
}
