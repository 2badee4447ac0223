//! The audit webhook, which receives an `EventList`. Failed calls are retried a limited number of times.

use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::backend::{Destination, Item, lost};
use super::queue::Queue;
use crate::webhooks::{Remote, RetryPolicy};

/// The timeout of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of all attempts together.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(3600);

/// The maximum number of batches in flight. Further events wait in the queue while it has room.
const MAX_IN_FLIGHT: usize = 1024;

/// Sends batches concurrently until the queue closes.
pub(super) async fn run(remote: Remote, pause: Duration, mut queue: Queue) {
    let retry = RetryPolicy { once: ATTEMPT_TIMEOUT, pause, always: true };
    let mut sent = JoinSet::new();
    while let Some(batch) = queue.next().await {
        while sent.try_join_next().is_some() {}
        while sent.len() >= MAX_IN_FLIGHT && sent.join_next().await.is_some() {}
        sent.spawn(send(remote.clone(), retry, batch));
    }
    while sent.join_next().await.is_some() {}
}

async fn send(remote: Remote, retry: RetryPolicy, batch: Vec<Item>) {
    let (events, waiting): (Vec<_>, Vec<_>) = batch.into_iter().map(|item| (item.text, item.done)).unzip();
    let outcome = remote.call(list(&events), Instant::now() + TOTAL_TIMEOUT, &retry).await;
    if let Err(reason) = &outcome {
        lost(Destination::Webhook, events.len());
        tracing::error!(%reason, events = events.len(), "failed to send audit events");
    }
    for done in waiting.into_iter().flatten() {
        // The receiver is gone if the request stopped waiting.
        let _ = done.send(outcome.is_ok());
    }
}

fn list(events: &[Vec<u8>]) -> Bytes {
    let head = br#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":["#;
    [&head[..], &events.join(&b',')[..], &b"]}"[..]].concat().into()
}
