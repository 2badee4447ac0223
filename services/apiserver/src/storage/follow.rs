//! Feeds the watch cache from the store's Watch: a list, and then every revision in order.
//!
//! It watches all keys, including those outside the API server's prefix, so that a reader who waits for a revision
//! always sees it pass.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use trireme_proto::etcdserverpb::watch_request::RequestUnion;
use trireme_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use trireme_proto::mvccpb::{Event, KeyValue};
use trireme_service::Backoff;

use super::{Client, compactor};
use crate::error::Error;

/// How many revisions before the latest the initial list is taken, so that watchers can resume after this server
/// restarts.
const LOOKBACK_REVISIONS: i64 = 4000;
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// The metadata of etcd's `WithRequireLeader`.
const REQUIRE_LEADER_METADATA: &str = "hasleader";

/// A message that feeds the cache.
#[derive(Debug)]
pub(crate) enum Feed {
    /// Replaces the cache's contents with the store's state at `revision`. `target` was the latest revision at the time
    /// of the read; the cache may serve once it reaches it.
    Reset {
        /// Every object.
        items: Vec<KeyValue>,
        /// The revision of the list.
        revision: i64,
        /// The store's latest revision at the time.
        target: i64,
    },
    /// One revision.
    Revision {
        /// The revision number.
        revision: i64,
        /// All its events.
        events: Vec<Event>,
    },
    /// Everything up to this revision has been sent.
    Progress(i64),
}

// === impl Feed ===

impl Feed {
    /// The values in this message.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Bytes> {
        let (items, events) = match self {
            Self::Reset { items, .. } => (&items[..], &[][..]),
            Self::Revision { events, .. } => (&[][..], &events[..]),
            Self::Progress(_) => (&[][..], &[][..]),
        };
        items.iter().chain(events.iter().filter_map(|event| event.kv.as_ref())).map(|kv| &kv.value)
    }
}

/// Feeds the cache from the store's Watch alone, until the receiver is dropped.
pub(crate) async fn run(client: Client, root: String, feed: mpsc::Sender<Feed>) {
    let mut backoff = backoff();
    let mut last_revision = None;
    loop {
        let result = match &mut last_revision {
            None => match list(&client, &root, &feed).await {
                Ok(revisions) => {
                    last_revision = Some(revisions.revision);
                    Ok(())
                }
                Err(error) => Err(error),
            },
            Some(last) => {
                let start_revision = *last;
                let result = watch(&client, last, i64::MAX, Versions::New, &feed).await;
                if *last > start_revision {
                    backoff.reset();
                }
                result
            }
        };
        match result {
            Ok(()) => {}
            Err(Error::Stopped(_)) => return,
            Err(Error::Compacted) => {
                tracing::warn!("unseen revisions were compacted; relisting");
                last_revision = None;
            }
            Err(error) => {
                tracing::warn!(%error, "failed to watch the store; retrying");
                client.fail_over();
                sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// The backoff between attempts to read from the store.
pub(super) fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(20), Duration::from_secs(1))
}

/// The revisions of a list that was sent to the cache.
pub(super) struct ListRevisions {
    /// The revision of the list.
    pub(super) revision: i64,
    /// The newest revision when it was read.
    pub(super) target: i64,
}

/// Sends the cache a full list from a slightly earlier revision, so that the changes since then can be replayed to
/// watchers.
pub(super) async fn list(client: &Client, root: &str, feed: &mpsc::Sender<Feed>) -> Result<ListRevisions, Error> {
    let compacted = compactor::compacted_revision(client, Instant::now() + TIMEOUT).await?;
    let (_, target) = client.get(compactor::KEY, Instant::now() + TIMEOUT).await?;
    let start_revision = (target - LOOKBACK_REVISIONS).max(compacted).max(1);
    let prefix = format!("{root}/");
    let mut items = Vec::new();
    let revision = match client.scan(&prefix, start_revision, TIMEOUT, |page| items.extend(page)).await {
        Err(Error::Compacted) => {
            items.clear();
            client.scan(&prefix, 0, TIMEOUT, |page| items.extend(page)).await?
        }
        other => other?,
    };
    let target = target.max(revision);
    feed.send(Feed::Reset { items, revision, target }).await.map_err(|_| stopped_error())?;
    Ok(ListRevisions { revision, target })
}

/// The versions of a key that an event carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Versions {
    New,
    /// The previous version too.
    WithPrevious,
}

/// Sends the cache every revision after `last` from the store's Watch, up to `until`, and advances `last`.
pub(super) async fn watch(
    client: &Client,
    last: &mut i64,
    until: i64,
    versions: Versions,
    feed: &mpsc::Sender<Feed>,
) -> Result<(), Error> {
    let create = WatchCreateRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        start_revision: *last + 1,
        progress_notify: true,
        fragment: true,
        prev_kv: versions == Versions::WithPrevious,
        ..WatchCreateRequest::default()
    };
    let (requests, outgoing) = mpsc::channel(4);
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    requests.send(request).await.map_err(|_| stopped_error())?;

    // A member that is cut off from the others must end the watch. Otherwise the cache would stall until it returns.
    let mut outgoing = tonic::Request::new(tokio_stream::wrappers::ReceiverStream::new(outgoing));
    outgoing.metadata_mut().insert(REQUIRE_LEADER_METADATA, tonic::metadata::MetadataValue::from_static("true"));

    let mut member = client.member();
    let opened = tokio::time::timeout(TIMEOUT, member.watch.watch(outgoing)).await;
    let mut responses = match opened {
        Ok(Ok(responses)) => responses.into_inner(),
        Ok(Err(status)) => return Err(Error::Watch(Box::new(status))),
        Err(_) => return Err(Error::StoreTimeout("timed out opening a watch".to_owned())),
    };
    let mut pending = PendingEvents::default();
    loop {
        let response = tokio::select! {
            response = responses.message() => response,
            () = feed.closed() => return Err(stopped_error()),
        };
        match response {
            Ok(Some(response)) => {
                if response.compact_revision > 0 {
                    return Err(Error::Compacted);
                }
                if response.canceled {
                    return Err(Error::WatchCancelled(response.cancel_reason));
                }
                deliver(pending.push(response), last, feed).await?;
                if *last >= until {
                    return Ok(());
                }
            }
            Ok(None) => return Err(Error::WatchEnded),
            Err(status) => return Err(Error::Watch(Box::new(status))),
        }
    }
}

/// Sends these messages to the cache. `last` advances only past delivered ones, so a cancelled caller resumes exactly
/// there.
async fn deliver(messages: Vec<Feed>, last: &mut i64, feed: &mpsc::Sender<Feed>) -> Result<(), Error> {
    for message in messages {
        let reached = match &message {
            Feed::Revision { revision, .. } | Feed::Progress(revision) => *revision,
            Feed::Reset { .. } => *last,
        };
        feed.send(message).await.map_err(|_| stopped_error())?;
        // The watch must not resume at an earlier revision if a lagging member reports its progress.
        *last = reached.max(*last);
    }
    Ok(())
}

/// Events that wait for the rest of their revision: a response may come in fragments.
#[derive(Default)]
struct PendingEvents(BTreeMap<i64, Vec<Event>>);

impl PendingEvents {
    fn push(&mut self, response: WatchResponse) -> Vec<Feed> {
        let (fragment, head) = (response.fragment, response.header.as_ref().map_or(0, |header| header.revision));
        let is_progress = response.events.is_empty() && !response.created && !fragment && self.0.is_empty();
        for event in response.events {
            let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            self.0.entry(revision).or_default().push(event);
        }
        if fragment {
            return Vec::new();
        }
        if is_progress {
            return vec![Feed::Progress(head)];
        }
        std::mem::take(&mut self.0).into_iter().map(|(revision, events)| Feed::Revision { revision, events }).collect()
    }
}

pub(super) fn stopped_error() -> Error {
    Error::Stopped("the watch cache")
}

/// Returns a key as text, or `None` if it is not UTF-8 and so cannot be an API server key.
pub(crate) fn key_of(kv: &KeyValue) -> Option<&str> {
    std::str::from_utf8(&kv.key).ok()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn undelivered_revisions_do_not_advance_the_feed() {
        let (feed, mut received) = mpsc::channel(1);
        let message = |revision| Feed::Revision { revision, events: Vec::new() };
        let mut last = 4;
        // The channel holds one message, so the second send blocks and is cancelled.
        let dropped = deliver(vec![message(5), message(6), Feed::Progress(7)], &mut last, &feed).now_or_never();
        assert!(dropped.is_none());
        assert_eq!(last, 5);
        assert!(matches!(received.recv().await, Some(Feed::Revision { revision: 5, .. })));
        deliver(vec![message(last + 1)], &mut last, &feed).await.unwrap();
        assert!(matches!(received.recv().await, Some(Feed::Revision { revision: 6, .. })));
    }

    #[tokio::test]
    async fn progress_of_a_lagging_member_does_not_rewind_the_feed() {
        let (feed, _received) = mpsc::channel(1);
        let mut last = 4;
        deliver(vec![Feed::Progress(2)], &mut last, &feed).await.unwrap();
        assert_eq!(last, 4);
    }
}
