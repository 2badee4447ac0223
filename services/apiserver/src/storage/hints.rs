//! Feeds the watch cache from the bus, and fills gaps from the store.
//!
//! The bus is unreliable; [`Sequence`] detects lost, late, duplicated and stale messages. While the leader's heartbeats
//! are missing, the feed falls back to the store's Watch.

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use trireme_bus::{Bus, Head, Hint, Missing, Position, Sequence, Subscriber, Verdict};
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

/// What to do after a hint, or after a time without the bus.
#[derive(PartialEq, Eq)]
enum Next {
    /// Wait for the next hint.
    Continue,
    /// The store was restored, so its revisions no longer continue those in the cache.
    Relist,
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

    /// Fills the cache with a list from the store, and then feeds it every later revision in order, until it must relist.
    async fn follow(&mut self) -> Result<StopReason, Error> {
        let Some(store) = self.query_store().await? else { return Ok(StopReason::StockEtcd) };

        // Subscribe before the list, so that the revisions that are written during the list arrive on the bus.
        let mut hints = self.bus.subscribe(store.cluster_id).await?;

        // The list is from a slightly earlier revision, so that watches can resume from there. Replay the rest.
        let revisions = follow::list(&self.client, &self.root, &self.feed).await?;
        let mut sequence = Sequence::new(store.cluster_id, store.incarnation, revisions.revision, Instant::now());
        self.catch_up(&mut sequence, revisions.target).await?;

        loop {
            let deadline = sequence.deadline().unwrap_or_else(|| Instant::now() + TIMEOUT);
            let next = tokio::select! {
                hint = hints.next() => self.handle_hint(&mut sequence, hint).await?,

                () = sleep_until(deadline) => match sequence.due(Instant::now()) {
                    // The store is known to have revisions whose messages have not arrived in time.
                    Some(Missing::Gap { to, .. }) => {
                        self.catch_up(&mut sequence, to).await?;
                        Next::Continue
                    }
                    // The leader's heads have stopped, so a lost message would go unnoticed.
                    Some(Missing::HeadOverdue) => self.watch_store(&mut sequence, &mut hints).await?,
                    None => Next::Continue,
                },

                // A reader waits for this revision. If the bus does not deliver it soon, it becomes a gap.
                changed = self.required_revision.changed() => {
                    changed.map_err(|_| stopped_error())?;
                    sequence.expect(*self.required_revision.borrow_and_update(), Instant::now());
                    Next::Continue
                }

                () = self.feed.closed() => return Err(stopped_error()),
            };

            if next == Next::Relist {
                return Ok(StopReason::Relist);
            }
        }
    }

    /// Handles one message of the bus, and passes it to the cache if it has the next revision.
    async fn handle_hint(&self, sequence: &mut Sequence, hint: Hint) -> Result<Next, Error> {
        let message = match hint {
            Hint::Revision { message, .. } => message,
            Hint::Head(head) => return self.handle_head(sequence, &head).await,
            // Messages may have been lost. The next revision or head shows which.
            Hint::Interrupted => return Ok(Next::Continue),
        };

        loop {
            match sequence.message(&Position::from(&message), Instant::now()) {
                Verdict::Deliver => {
                    let update = Feed::Revision { revision: message.revision, events: message.events };
                    self.feed.send(update).await.map_err(|_| stopped_error())?;
                    return Ok(Next::Continue);
                }
                // Earlier revisions are missing, or the message was sent without its events. Read those from the
                // store, and then classify the message again.
                Verdict::Gap { to, .. } => {
                    metrics::counter!("apiserver_bus_gaps_total").increment(1);
                    self.catch_up(sequence, to).await?;
                }
                Verdict::OtherIncarnation => return self.check_restored(sequence).await,
                // It is a duplicate, or comes from a replaced leader or from another cluster on the same bus.
                Verdict::Duplicate | Verdict::StaleTerm | Verdict::OtherCluster => return Ok(Next::Continue),
            }
        }
    }

    /// Records a head, with which the leader announces its latest revision.
    async fn handle_head(&self, sequence: &mut Sequence, head: &Head) -> Result<Next, Error> {
        match sequence.head(head, Instant::now()) {
            Verdict::OtherIncarnation => self.check_restored(sequence).await,
            _ => Ok(Next::Continue),
        }
    }

    /// Feeds the cache the revisions up to `to` that the bus has not delivered, from a temporary watch of the store.
    async fn catch_up(&self, sequence: &mut Sequence, to: i64) -> Result<(), Error> {
        let mut last = sequence.revision();
        let mut backoff = follow::backoff();

        while last < to {
            match follow::watch(&self.client, &mut last, to, follow::Versions::New, &self.feed).await {
                Ok(()) => {}
                // No retry helps: the store no longer has those revisions, or the cache has stopped.
                Err(error @ (Error::Compacted | Error::Stopped(_))) => return Err(error),
                // This member of the store may be unavailable, so the next attempt uses another.
                Err(error) => {
                    tracing::debug!(%error, "failed to read missed revisions from the store");
                    self.client.fail_over();
                    sleep(backoff.next_delay()).await;
                }
            }

            // Even a watch that has failed may have delivered some revisions.
            sequence.advance(last);
        }
        Ok(())
    }

    /// Feeds the cache from the store's Watch while the bus is silent, until the leader's heads arrive on it again.
    async fn watch_store(&self, sequence: &mut Sequence, hints: &mut Subscriber) -> Result<Next, Error> {
        tracing::debug!("no heartbeat on the bus; watching the store directly");
        let mut last = sequence.revision();
        let mut backoff = follow::backoff();

        loop {
            // The watch is dropped at the end of this block. `last` then counts only the revisions that it delivered.
            let result = {
                let store_watch = follow::watch(&self.client, &mut last, i64::MAX, follow::Versions::New, &self.feed);
                tokio::pin!(store_watch);
                loop {
                    let hint = tokio::select! {
                        result = &mut store_watch => break result,
                        hint = hints.next() => hint,
                    };

                    // Only heads matter meanwhile, because the watch delivers the revisions.
                    if let Hint::Head(head) = hint
                        && self.handle_head(sequence, &head).await? == Next::Relist
                    {
                        return Ok(Next::Relist);
                    }
                    if !sequence.is_head_overdue(Instant::now()) {
                        break Ok(()); // The bus works again.
                    }
                }
            };
            sequence.advance(last);

            match result {
                Ok(()) => return Ok(Next::Continue),
                // No retry helps: the store no longer has the next revision, or the cache has stopped.
                Err(error @ (Error::Compacted | Error::Stopped(_))) => return Err(error),
                // This member of the store may be unavailable, so the next watch uses another.
                Err(error) => {
                    tracing::debug!(%error, "the store watch failed");
                    self.client.fail_over();
                    sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    /// Follows up on a message from another incarnation of the store. It may only be late, so the store itself decides.
    async fn check_restored(&self, sequence: &Sequence) -> Result<Next, Error> {
        match self.query_store().await? {
            Some(store) if store.incarnation == sequence.incarnation() => Ok(Next::Continue),
            _ => Ok(Next::Relist),
        }
    }

    /// Queries the store's identity. Returns `None` for a stock etcd.
    async fn query_store(&self) -> Result<Option<ReadIndexResponse>, Error> {
        self.client.read_index(Instant::now() + TIMEOUT).await
    }
}
