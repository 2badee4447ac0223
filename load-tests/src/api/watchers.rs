//! Clients that watch the same object over separate connections, as the nodes' proxies watch a Service.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::Context as _;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::{sync::Notify, task::JoinSet, time::timeout};

use crate::harness::client::{Client, Connector};

/// The number of connections that are opened concurrently.
const CONCURRENCY: usize = 32;
/// The timeout for an event to reach the last watcher.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A set of watchers, closed on drop.
pub(super) struct Watchers {
    size: usize,
    received: Arc<Received>,
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct Received {
    /// The total over all watchers. Each event is one line.
    events: AtomicUsize,
    /// Notified when all watchers may have received the same number of events.
    all_received: Notify,
}

// === impl Watchers ===

impl Watchers {
    /// Opens `size` watches of `path`. Each starts with an event for every existing object.
    pub(super) async fn start_all(connector: &Connector, path: &str, size: usize) -> anyhow::Result<Self> {
        let watch = format!("{path}?watch=1&resourceVersion=0");
        let watches = stream::iter(0..size).map(|_| async {
            let client = connector.connect().await?;
            let events = client.open(Method::GET, &watch, Bytes::new()).await?;
            anyhow::Ok((client, events))
        });
        let watches: Vec<_> = watches.buffer_unordered(CONCURRENCY).try_collect().await?;
        let received = Arc::<Received>::default();
        let mut tasks = JoinSet::new();
        for (client, events) in watches {
            tasks.spawn(listen(client, events, received.clone(), size));
        }
        Ok(Self { size, received, _tasks: tasks })
    }

    /// Waits until each watcher has received this many events in total.
    pub(super) async fn wait_for_events(&self, events: usize) -> anyhow::Result<()> {
        let expected = events * self.size;
        let all = async {
            while self.received.events.load(Ordering::Relaxed) < expected {
                self.received.all_received.notified().await;
            }
        };
        let received = timeout(TIMEOUT, all).await;
        received.with_context(|| {
            format!("expected {expected} events, received {}", self.received.events.load(Ordering::Relaxed))
        })
    }
}

/// Counts events until the watch ends.
async fn listen(_client: Client, mut events: Incoming, received: Arc<Received>, size: usize) {
    while let Some(Ok(frame)) = events.frame().await {
        // An event is triggered only after all watchers have the previous one, so its line ends at a frame boundary.
        let is_complete = frame.data_ref().is_some_and(|data| data.ends_with(b"\n"));
        if is_complete && (received.events.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(size) {
            received.all_received.notify_one();
        }
    }
}
