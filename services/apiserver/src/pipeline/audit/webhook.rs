//! The audit webhook, which receives an `EventList`. Failed calls are retried a limited number of times.

use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::backend::{Destination, Item, lost};
use super::queue::Queue;
use crate::webhooks::{Remote, RetryPolicy};

/// The timeout of one attempt.
const ONCE: Duration = Duration::from_secs(30);
/// The timeout of all attempts together.
const ALL: Duration = Duration::from_secs(3600);

/// The maximum number of batches in flight. Further events wait in the queue while it has room.
const MOST: usize = 1024;

/// Sends batches concurrently until the queue closes.
pub(super) async fn run(remote: Remote, pause: Duration, mut queue: Queue) {
    let patience = RetryPolicy { once: ONCE, pause, always: true };
    let mut sent = JoinSet::new();
    while let Some(batch) = queue.next().await {
        while sent.try_join_next().is_some() {}
        while sent.len() >= MOST && sent.join_next().await.is_some() {}
        sent.spawn(send(remote.clone(), patience, batch));
    }
    while sent.join_next().await.is_some() {}
}

async fn send(remote: Remote, patience: RetryPolicy, batch: Vec<Item>) {
    let (events, waiting): (Vec<_>, Vec<_>) = batch.into_iter().map(|item| (item.text, item.done)).unzip();
    let outcome = remote.ask(list(&events), Instant::now() + ALL, &patience).await;
    if let Err(why) = &outcome {
        lost(Destination::Webhook, events.len());
        tracing::error!(%why, events = events.len(), "failed to send audit events");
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
