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

use super::client::{Access, Client};

/// The number of connections that are opened concurrently.
const AT_ONCE: usize = 32;
/// The timeout for an event to reach the last watcher.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A set of watchers, closed on drop.
pub(super) struct Audience {
    size: usize,
    heard: Arc<Heard>,
    _listening: JoinSet<()>,
}

#[derive(Default)]
struct Heard {
    /// The total over all watchers. Each event is one line.
    events: AtomicUsize,
    /// Notified when all watchers may have received the same number of events.
    evenly: Notify,
}

// === impl Audience ===

impl Audience {
    /// Opens `size` watches of `path`. Each starts with an event for every existing object.
    pub(super) async fn gather(access: &Access, path: &str, size: usize) -> anyhow::Result<Self> {
        let watch = format!("{path}?watch=1&resourceVersion=0");
        let watching = stream::iter(0..size).map(|_| async {
            let client = access.connect().await?;
            let events = client.open(Method::GET, &watch, Bytes::new()).await?;
            anyhow::Ok((client, events))
        });
        let watching: Vec<_> = watching.buffer_unordered(AT_ONCE).try_collect().await?;
        let heard = Arc::<Heard>::default();
        let mut listening = JoinSet::new();
        for (client, events) in watching {
            listening.spawn(listen(client, events, heard.clone(), size));
        }
        Ok(Self { size, heard, _listening: listening })
    }

    /// Waits until each watcher has received this many events in total.
    pub(super) async fn has_heard(&self, events: usize) -> anyhow::Result<()> {
        let wanted = events * self.size;
        let all = async {
            while self.heard.events.load(Ordering::Relaxed) < wanted {
                self.heard.evenly.notified().await;
            }
        };
        let heard = timeout(TIMEOUT, all).await;
        heard.with_context(|| format!("of {wanted} events {} came", self.heard.events.load(Ordering::Relaxed)))
    }
}

/// Counts events until the watch ends.
async fn listen(_client: Client, mut events: Incoming, heard: Arc<Heard>, size: usize) {
    while let Some(Ok(frame)) = events.frame().await {
        // An event is triggered only after all watchers have the previous one, so its line ends at a frame boundary.
        let is_whole = frame.data_ref().is_some_and(|data| data.ends_with(b"\n"));
        if is_whole && (heard.events.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(size) {
            heard.evenly.notify_one();
        }
    }
}
