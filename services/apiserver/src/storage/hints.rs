//! Feeds the watch cache from the bus, and fills gaps from the store.
//!
//! The bus is unreliable; [`Sequence`] detects lost, late, duplicated and stale messages. While the leader's heartbeats
//! are missing, the feed falls back to the store's Watch.

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use trireme_bus::{Bus, Hint, Missing, Position, Sequence, Subscriber, Verdict};
use trireme_proto::store::v1::ReadIndexResponse;

use super::Client;
use super::follow::{self, Feed, TIMEOUT, stopped_error};
use crate::error::Error;

/// The follower's dependencies.
pub(crate) struct Follower {
    /// The store.
    pub(crate) client: Client,
    /// The bus.
    pub(crate) bus: Bus,
    /// The prefix of all keys.
    pub(crate) root: String,
    /// The channel to the cache.
    pub(crate) feed: mpsc::Sender<Feed>,
    /// The newest revision that a reader has to see.
    pub(crate) required_revision: watch::Receiver<i64>,
}

/// Why following stopped.
enum StopReason {
    /// The store compacted revisions that were not seen yet, or was restored, so everything must be relisted.
    Relist,
    /// The store is a stock etcd, which publishes nothing.
    StockEtcd,
}

// === impl Follower ===

impl Follower {
    /// Feeds the cache until the receiver is dropped.
    pub(crate) async fn run(mut self) {
        let mut backoff = follow::backoff();
        loop {
            match self.follow().await {
                Ok(StopReason::Relist) => backoff.reset(),
                Ok(StopReason::StockEtcd) => return follow::run(self.client, self.root, self.feed).await,
                Err(Error::Stopped(_)) => return,
                Err(Error::Compacted) => {
                    tracing::warn!("unseen revisions were compacted; relisting");
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to watch the store; retrying");
                    self.client.fail_over();
                    sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    async fn follow(&mut self) -> Result<StopReason, Error> {
        let Some(store) = self.query_store().await? else { return Ok(StopReason::StockEtcd) };
        let mut hints = self.bus.subscribe(store.cluster_id).await?;
        let revisions = follow::list(&self.client, &self.root, &self.feed).await?;
        let mut sequence = Sequence::new(store.cluster_id, store.incarnation, revisions.revision, Instant::now());
        self.catch_up(&mut sequence, revisions.target).await?;
        loop {
            let deadline = sequence.deadline();
            let hint = tokio::select! {
                hint = hints.next() => hint,
                () = sleep_until(deadline.unwrap_or_else(|| Instant::now() + TIMEOUT)) => {
                    match sequence.due(Instant::now()) {
                        Some(Missing::Gap { to, .. }) => self.catch_up(&mut sequence, to).await?,
                        Some(Missing::Silent) => if let Some(reason) = self.watch_store(&mut sequence, &mut hints).await? {
                            return Ok(reason);
                        },
                        None => {}
                    }
                    continue;
                }
                changed = self.required_revision.changed() => {
                    changed.map_err(|_| stopped_error())?;
                    let expected = *self.required_revision.borrow_and_update();
                    sequence.expect(expected, Instant::now());
                    continue;
                }
                () = self.feed.closed() => return Err(stopped_error()),
            };
            if self.handle_hint(&mut sequence, hint).await? {
                return Ok(StopReason::Relist);
            }
        }
    }

    /// Processes a hint. Returns whether the store was restored.
    async fn handle_hint(&self, sequence: &mut Sequence, hint: Hint) -> Result<bool, Error> {
        let message = match hint {
            Hint::Interrupted => return Ok(false),
            Hint::Head(head) => {
                return match sequence.head(&head, Instant::now()) {
                    Verdict::OtherIncarnation => self.was_restored(sequence).await,
                    _ => Ok(false),
                };
            }
            Hint::Revision { message, .. } => message,
        };
        loop {
            match sequence.message(&Position::from(&message), Instant::now()) {
                Verdict::Deliver => {
                    let update = Feed::Revision { revision: message.revision, events: message.events };
                    self.feed.send(update).await.map_err(|_| stopped_error())?;
                    return Ok(false);
                }
                Verdict::Gap { to, .. } => {
                    metrics::counter!("apiserver_bus_gaps_total").increment(1);
                    self.catch_up(sequence, to).await?;
                }
                Verdict::OtherIncarnation => return self.was_restored(sequence).await,
                Verdict::Known | Verdict::StaleTerm | Verdict::OtherCluster => return Ok(false),
            }
        }
    }

    /// Reads the missing revisions up to `to` from the store.
    async fn catch_up(&self, sequence: &mut Sequence, to: i64) -> Result<(), Error> {
        let mut last = sequence.revision();
        let mut backoff = follow::backoff();
        while last < to {
            match follow::watch(&self.client, &mut last, to, follow::Versions::New, &self.feed).await {
                Ok(()) => {}
                Err(error @ (Error::Compacted | Error::Stopped(_))) => return Err(error),
                Err(error) => {
                    tracing::debug!(%error, "failed to read missed revisions from the store");
                    self.client.fail_over();
                    sleep(backoff.next_delay()).await;
                }
            }
            sequence.advance(last);
        }
        Ok(())
    }

    /// Follows the store's Watch until head hints from the leader resume.
    async fn watch_store(&self, sequence: &mut Sequence, hints: &mut Subscriber) -> Result<Option<StopReason>, Error> {
        tracing::debug!("no heartbeat on the bus; watching the store directly");
        let mut last = sequence.revision();
        let mut backoff = follow::backoff();
        loop {
            // A dropped watch has counted only the revisions it delivered.
            let failure = {
                let store_watch = follow::watch(&self.client, &mut last, i64::MAX, follow::Versions::New, &self.feed);
                tokio::pin!(store_watch);
                loop {
                    tokio::select! {
                        result = &mut store_watch => break result.err(),
                        hint = hints.next() => match hint {
                            Hint::Head(head) => {
                                let is_other_incarnation = sequence.head(&head, Instant::now()) == Verdict::OtherIncarnation;
                                if is_other_incarnation && self.was_restored(sequence).await? {
                                    return Ok(Some(StopReason::Relist));
                                }
                            }
                            Hint::Revision { .. } | Hint::Interrupted => {}
                        },
                    }
                    if !sequence.is_head_overdue(Instant::now()) {
                        break None;
                    }
                }
            };
            sequence.advance(last);
            match failure {
                None => return Ok(None),
                Some(error @ (Error::Compacted | Error::Stopped(_))) => return Err(error),
                Some(error) => {
                    tracing::debug!(%error, "the store watch failed");
                    self.client.fail_over();
                    sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    async fn was_restored(&self, sequence: &Sequence) -> Result<bool, Error> {
        Ok(self.query_store().await?.is_none_or(|store| store.incarnation != sequence.incarnation()))
    }

    /// Queries the store's identity. Returns `None` for a stock etcd.
    async fn query_store(&self) -> Result<Option<ReadIndexResponse>, Error> {
        self.client.read_index(Instant::now() + TIMEOUT).await
    }
}
