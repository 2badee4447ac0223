//! The audit webhook, which receives an `EventList`. Failed calls are retried a limited number of times.

use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::backend::{Destination, Item, count_dropped};
use super::queue::Queue;
use crate::webhooks::{RemoteWebhook, RetryPolicy};

/// The timeout of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of all attempts together.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(3600);

/// The maximum number of batches in flight. Further events wait in the queue while it has room.
const MAX_IN_FLIGHT: usize = 1024;

/// Sends batches concurrently until the queue closes.
pub(super) async fn run(remote: RemoteWebhook, initial_backoff: Duration, mut queue: Queue) {
    let retry = RetryPolicy { attempt_timeout: ATTEMPT_TIMEOUT, initial_backoff, retry_all_errors: true };
    let mut in_flight = JoinSet::new();
    while let Some(batch) = queue.next().await {
        while in_flight.try_join_next().is_some() {}
        while in_flight.len() >= MAX_IN_FLIGHT && in_flight.join_next().await.is_some() {}
        in_flight.spawn(send(remote.clone(), retry, batch));
    }
    while in_flight.join_next().await.is_some() {}
}

async fn send(remote: RemoteWebhook, retry: RetryPolicy, batch: Vec<Item>) {
    let (events, waiters): (Vec<_>, Vec<_>) = batch.into_iter().map(|item| (item.text, item.done)).unzip();
    let outcome = remote.call(event_list(&events), Instant::now() + TOTAL_TIMEOUT, &retry).await;
    if let Err(error) = &outcome {
        count_dropped(Destination::Webhook, events.len());
        tracing::error!(reason = %error.reason, events = events.len(), "failed to send audit events");
    }
    for done in waiters.into_iter().flatten() {
        // The receiver is gone if the request stopped waiting.
        let _ = done.send(outcome.is_ok());
    }
}

fn event_list(events: &[Vec<u8>]) -> Bytes {
    let head = br#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":["#;
    [&head[..], &events.join(&b',')[..], &b"]}"[..]].concat().into()
}
