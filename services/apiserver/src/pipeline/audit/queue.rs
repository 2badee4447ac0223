//! Buffers audit events and releases them in rate-limited batches.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::backend::Item;
use trireme_service::rate_limit::TokenBucket;

/// The receiving side of a [`Backend`](super::backend::Backend).
pub(super) struct Queue {
    pub(super) items: mpsc::Receiver<Item>,
    /// The maximum batch size.
    pub(super) max_batch: usize,
    /// How long to wait for a batch to fill. With `None`, whatever is queued forms a batch.
    pub(super) max_wait: Option<Duration>,
    /// Each batch takes one token.
    pub(super) throttle: Option<TokenBucket>,
    /// Closes the queue when cancelled.
    pub(super) shutdown: CancellationToken,
}

// === impl Queue ===

impl Queue {
    /// Returns the next batch, or `None` once the queue is closed and drained.
    pub(super) async fn next(&mut self) -> Option<Vec<Item>> {
        let mut batch = Vec::new();
        while batch.is_empty() {
            let is_open = self.fill(&mut batch).await;
            if !is_open && batch.is_empty() {
                return None;
            }
        }
        if let Some(throttle) = &self.throttle {
            throttle.take().await;
        }
        Some(batch)
    }

    /// Returns whether more events may follow.
    async fn fill(&mut self, batch: &mut Vec<Item>) -> bool {
        let Some(wait) = self.max_wait else { return self.receive(batch, self.max_batch).await > 0 };
        let deadline = Instant::now() + wait;
        while batch.len() < self.max_batch {
            let limit = self.max_batch - batch.len();
            match timeout_at(deadline, self.receive(batch, limit)).await {
                Ok(0) => return false,
                Ok(_) => {}
                Err(_) => break,
            }
        }
        true
    }

    async fn receive(&mut self, batch: &mut Vec<Item>, limit: usize) -> usize {
        tokio::select! {
            received = self.items.recv_many(batch, limit) => received,
            () = self.shutdown.cancelled() => {
                // Queued events are still delivered.
                self.items.close();
                self.items.recv_many(batch, limit).await
            }
        }
    }
}
