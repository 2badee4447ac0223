//! Buffers audit events and releases them in rate-limited batches.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::backend::Item;
use crate::rate_limit::TokenBucket;

/// The receiving side of a [`Backend`](super::backend::Backend).
pub(super) struct Queue {
    pub(super) items: mpsc::Receiver<Item>,
    /// The maximum batch size.
    pub(super) max_batch: usize,
    /// How long to wait for a batch to fill. With `None`, whatever is queued forms a batch.
    pub(super) wait: Option<Duration>,
    /// Each batch takes one token.
    pub(super) throttle: Option<TokenBucket>,
    /// Closes the queue when cancelled.
    pub(super) end: CancellationToken,
}

// === impl Queue ===

impl Queue {
    /// Returns the next batch, or `None` once the queue is closed and drained.
    pub(super) async fn next(&mut self) -> Option<Vec<Item>> {
        let mut batch = Vec::new();
        while batch.is_empty() {
            let goes_on = self.fill(&mut batch).await;
            if !goes_on && batch.is_empty() {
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
        let Some(wait) = self.wait else { return self.receive(batch, self.max_batch).await > 0 };
        let until = Instant::now() + wait;
        while batch.len() < self.max_batch {
            let room = self.max_batch - batch.len();
            match timeout_at(until, self.receive(batch, room)).await {
                Ok(0) => return false,
                Ok(_) => {}
                Err(_) => break,
            }
        }
        true
    }

    async fn receive(&mut self, batch: &mut Vec<Item>, room: usize) -> usize {
        tokio::select! {
            taken = self.items.recv_many(batch, room) => taken,
            () = self.end.cancelled() => {
                // Queued events are still delivered.
                self.items.close();
                self.items.recv_many(batch, room).await
            }
        }
    }
}
