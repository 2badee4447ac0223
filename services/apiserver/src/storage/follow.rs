//! Feeds the watch cache from the store's Watch: a list, and then every revision in order.
//!
//! It watches all keys, including foreign ones, so that a reader who waits for a revision always sees it pass.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use trireme_proto::etcdserverpb::watch_request::RequestUnion;
use trireme_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use trireme_proto::mvccpb::{Event, KeyValue};

use super::{Client, compactor};
use crate::error::Error;

/// How many revisions before the newest the list begins, so that watchers can resume after a restart of this server.
const LOOK_BACK: i64 = 4000;
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// What the cache is fed.
#[derive(Debug)]
pub(crate) enum Feed {
    /// Forget everything: this is the store at `revision`. `target` is the newest revision when it was read; the cache
    /// is worth serving once it got there.
    Reset {
        /// Every object.
        items: Vec<KeyValue>,
        /// As of this revision.
        revision: i64,
        /// What the store was at.
        target: i64,
    },
    /// One revision.
    Revision {
        /// Which.
        revision: i64,
        /// All its events.
        events: Vec<Event>,
    },
    /// Everything up to this revision has passed.
    Progress(i64),
}

// === impl Feed ===

impl Feed {
    /// The values that come with it.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Bytes> {
        let (items, events) = match self {
            Self::Reset { items, .. } => (&items[..], &[][..]),
            Self::Revision { events, .. } => (&[][..], &events[..]),
            Self::Progress(_) => (&[][..], &[][..]),
        };
        items.iter().chain(events.iter().filter_map(|event| event.kv.as_ref())).map(|kv| &kv.value)
    }
}

/// Feeds for ever from the store's Watch alone. Ends when nobody takes the feed any more.
pub(crate) async fn run(client: Client, root: String, feed: mpsc::Sender<Feed>) {
    let mut pause = Pause::default();
    let mut seen = None;
    loop {
        let result = match &mut seen {
            None => match list(&client, &root, &feed).await {
                Ok(listed) => {
                    seen = Some(listed.revision);
                    Ok(())
                }
                Err(error) => Err(error),
            },
            Some(last) => {
                let before = *last;
                let result = watch(&client, last, i64::MAX, Versions::New, &feed).await;
                if *last > before {
                    pause = Pause::default();
                }
                result
            }
        };
        match result {
            Ok(()) => {}
            Err(Error::Stopped(_)) => return,
            Err(Error::Compacted) => {
                tracing::warn!("unseen revisions were compacted; relisting");
                seen = None;
            }
            Err(error) => {
                tracing::warn!(%error, "failed to watch the store; retrying");
                client.give_up();
                pause.wait().await;
            }
        }
    }
}

/// Ever longer pauses between attempts.
pub(super) struct Pause(Duration);

impl Default for Pause {
    fn default() -> Self {
        Self(FIRST_PAUSE)
    }
}

impl Pause {
    pub(super) async fn wait(&mut self) {
        sleep(self.0).await;
        self.0 = (self.0 * 2).min(LONGEST_PAUSE);
    }
}

/// A list that the cache was given.
pub(super) struct Listed {
    /// As of this revision.
    pub(super) revision: i64,
    /// The newest revision when it was read.
    pub(super) target: i64,
}

/// Gives the cache everything there is, as it was a while ago, so that what happened since can be told to watchers.
pub(super) async fn list(client: &Client, root: &str, feed: &mpsc::Sender<Feed>) -> Result<Listed, Error> {
    let compacted = compactor::compacted(client, Instant::now() + TIMEOUT).await?;
    let (_, target) = client.get(compactor::KEY, Instant::now() + TIMEOUT).await?;
    let begin = (target - LOOK_BACK).max(compacted).max(1);
    let prefix = format!("{root}/");
    let mut items = Vec::new();
    let revision = match client.scan(&prefix, begin, TIMEOUT, |page| items.extend(page)).await {
        Err(Error::Compacted) => {
            items.clear();
            client.scan(&prefix, 0, TIMEOUT, |page| items.extend(page)).await?
        }
        other => other?,
    };
    let target = target.max(revision);
    feed.send(Feed::Reset { items, revision, target }).await.map_err(|_| stopped())?;
    Ok(Listed { revision, target })
}

/// The versions of a key that an event carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Versions {
    New,
    /// The previous version too.
    Both,
}

/// Gives the cache every revision behind `last` as the store's Watch tells it, up to `until`; `last` moves along.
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
        prev_kv: versions == Versions::Both,
        ..WatchCreateRequest::default()
    };
    let (requests, outgoing) = mpsc::channel(4);
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    requests.send(request).await.map_err(|_| stopped())?;
    let outgoing = tokio_stream::wrappers::ReceiverStream::new(outgoing);
    let mut member = client.member();
    let opened = tokio::time::timeout(TIMEOUT, member.watch.watch(outgoing)).await;
    let mut answers = match opened {
        Ok(Ok(answers)) => answers.into_inner(),
        Ok(Err(status)) => return Err(Error::Watch(Box::new(status))),
        Err(_) => return Err(Error::StoreTimeout("no watch".to_owned())),
    };
    let mut pending = Pending::default();
    loop {
        let answer = tokio::select! {
            answer = answers.message() => answer,
            () = feed.closed() => return Err(stopped()),
        };
        match answer {
            Ok(Some(answer)) => {
                if answer.compact_revision > 0 {
                    return Err(Error::Compacted);
                }
                if answer.canceled {
                    return Err(Error::WatchCancelled(answer.cancel_reason));
                }
                hand_on(pending.take(answer), last, feed).await?;
                if *last >= until {
                    return Ok(());
                }
            }
            Ok(None) => return Err(Error::WatchEnded),
            Err(status) => return Err(Error::Watch(Box::new(status))),
        }
    }
}

/// Gives these steps to the cache. `last` moves only behind what was taken: whoever drops this begins again right there.
async fn hand_on(steps: Vec<Feed>, last: &mut i64, feed: &mpsc::Sender<Feed>) -> Result<(), Error> {
    for step in steps {
        let reached = match &step {
            Feed::Revision { revision, .. } | Feed::Progress(revision) => *revision,
            Feed::Reset { .. } => *last,
        };
        feed.send(step).await.map_err(|_| stopped())?;
        *last = reached;
    }
    Ok(())
}

/// Events that wait for the rest of their revision: a response may come in fragments.
#[derive(Default)]
struct Pending(BTreeMap<i64, Vec<Event>>);

impl Pending {
    fn take(&mut self, answer: WatchResponse) -> Vec<Feed> {
        let (fragment, head) = (answer.fragment, answer.header.as_ref().map_or(0, |header| header.revision));
        let progress = answer.events.is_empty() && !answer.created && !fragment && self.0.is_empty();
        for event in answer.events {
            let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            self.0.entry(revision).or_default().push(event);
        }
        if fragment {
            return Vec::new();
        }
        if progress {
            return vec![Feed::Progress(head)];
        }
        std::mem::take(&mut self.0).into_iter().map(|(revision, events)| Feed::Revision { revision, events }).collect()
    }
}

pub(super) fn stopped() -> Error {
    Error::Stopped("the watch cache")
}

/// The key of an event as text; None for keys that are none of ours.
pub(crate) fn key_of(kv: &KeyValue) -> Option<&str> {
    std::str::from_utf8(&kv.key).ok()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn what_the_cache_did_not_take_is_not_counted() {
        let (feed, mut fed) = mpsc::channel(1);
        let step = |revision| Feed::Revision { revision, events: Vec::new() };
        let mut last = 4;
        // The feed has room for one: the second step waits, and its waiting is given up.
        let dropped = hand_on(vec![step(5), step(6), Feed::Progress(7)], &mut last, &feed).now_or_never();
        assert!(dropped.is_none());
        assert_eq!(last, 5);
        assert!(matches!(fed.recv().await, Some(Feed::Revision { revision: 5, .. })));
        hand_on(vec![step(last + 1)], &mut last, &feed).await.unwrap();
        assert!(matches!(fed.recv().await, Some(Feed::Revision { revision: 6, .. })));
    }
}
