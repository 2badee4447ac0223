//! The actor that copies the change feed to the database.
//!
//! It reads the cursor from the database for every page, so a commit with an unknown outcome needs no special handling.

use std::time::{Duration, Instant};

use actix::{
    Actor, ActorFutureExt as _, AsyncContext as _, AtomicResponse, Context, Handler, Message, WrapFuture as _,
};
use tokio::sync::watch;
use trireme_service::actor::{self, Address, Limits};
use trireme_service::health::Flag;

use crate::db::{Batch, Cursor, Db, Position, now_micros};
use crate::error::Error;
use crate::feed::Feed;
use crate::resync::resync;
use crate::writer::{Append, Writer};

/// Changes accumulate for this long, so that they are committed in large batches. Queries do not wait for it.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval after a sync that found no changes, unless the timeline is watched.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How often the cursor is committed when only heartbeats move it, in microseconds.
const IDLE_COMMIT_INTERVAL_MICROS: i64 = 10_000_000;

/// The source and destination of a sync.
#[derive(Clone)]
pub(crate) struct Pipeline {
    pub(crate) feed: Feed,
    pub(crate) db: Db,
    pub(crate) writer: Address<Writer>,
    /// The `seq` of the latest row, for the watches of the timeline.
    pub(crate) latest: watch::Sender<i64>,
}

/// The readiness checks that a sync determines.
#[derive(Clone)]
pub(crate) struct ReadinessChecks {
    pub(crate) database: Flag,
    pub(crate) feed: Flag,
}

pub(crate) struct Follower {
    pipeline: Pipeline,
    checks: ReadinessChecks,
    /// When the latest sync began, and whether it succeeded.
    last_sync: Option<(Instant, bool)>,
}

/// Records every write that was acknowledged before this instant. Returns whether that succeeded.
#[derive(Message)]
#[rtype(result = "bool")]
pub(crate) struct SyncUntil(pub(crate) Instant);

impl Follower {
    pub(crate) fn start(pipeline: Pipeline, checks: ReadinessChecks) -> Address<Self> {
        let factory = move || Self { pipeline: pipeline.clone(), checks: checks.clone(), last_sync: None };
        actor::spawn("follower", factory, Limits::default())
    }

    fn poll(&mut self, context: &mut Context<Self>) {
        context.wait(self.sync().map(|recorded, this: &mut Self, context: &mut Context<Self>| {
            let is_idle = recorded == Some(0) && this.pipeline.latest.is_closed();
            context.run_later(if is_idle { IDLE_POLL_INTERVAL } else { POLL_INTERVAL }, Self::poll);
        }));
    }

    /// Returns the number of changes that were read, or `None` after an error.
    fn sync(&self) -> impl actix::ActorFuture<Self, Output = Option<usize>> + use<> {
        let (pipeline, started) = (self.pipeline.clone(), Instant::now());
        async move { pipeline.sync().await }.into_actor(self).map(move |result, this, _| {
            this.report(&result);
            this.last_sync = Some((started, result.is_ok()));
            result.ok()
        })
    }

    fn report(&self, result: &Result<usize, Error>) {
        let was_healthy = self.last_sync.is_none_or(|(_, succeeded)| succeeded);
        let Err(error) = result else {
            if !was_healthy {
                tracing::info!("recording has resumed");
            }
            self.checks.database.pass();
            self.checks.feed.pass();
            metrics::gauge!("recorder_last_sync_timestamp_seconds").set(jiff::Timestamp::now().as_second() as f64);
            return;
        };
        metrics::counter!("recorder_errors_total").increment(1);
        if was_healthy {
            tracing::warn!(%error, "failed to record changes; retrying");
        }
        let check = if matches!(error, Error::Feed(_)) { &self.checks.feed } else { &self.checks.database };
        check.fail(error.to_string());
    }
}

impl Actor for Follower {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.poll(context);
    }
}

impl Handler<SyncUntil> for Follower {
    type Result = AtomicResponse<Self, bool>;

    fn handle(&mut self, SyncUntil(requested_at): SyncUntil, _: &mut Context<Self>) -> Self::Result {
        // Requests that queued up behind one sync share the next.
        match self.last_sync.filter(|(started, _)| *started >= requested_at) {
            Some((_, succeeded)) => AtomicResponse::new(Box::pin(actix::fut::ready(succeeded))),
            None => AtomicResponse::new(Box::pin(self.sync().map(|recorded, _, _| recorded.is_some()))),
        }
    }
}

impl Pipeline {
    /// Copies pages until the database has caught up with the store.
    async fn sync(&self) -> Result<usize, Error> {
        let mut changes = 0;
        loop {
            match self.step(&mut changes).await {
                Ok(false) => return Ok(changes),
                Ok(true) | Err(Error::CursorMoved) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Copies one page, and counts its changes. Returns whether there are more.
    async fn step(&self, changes: &mut usize) -> Result<bool, Error> {
        let cursor = self.db.cursor().await?;
        let page = match self.feed.changes(&cursor.position.store, cursor.position.revision).await {
            Err(error) if error.is_gone() => return resync(self, cursor).await.map(|()| true),
            page => page?,
        };
        let more = page.more;
        *changes += page.items.len();
        let is_idle =
            page.items.is_empty() && !more && now_micros() - cursor.committed_micros < IDLE_COMMIT_INTERVAL_MICROS;
        if !is_idle {
            let time_micros = page.time_micros.max(cursor.position.time_micros);
            let position = Some(Position { store: page.store, revision: page.revision, time_micros });
            self.append(cursor, Batch { entries: page.items, position, gap: None }).await?;
        }
        Ok(more)
    }

    pub(crate) async fn append(&self, cursor: Cursor, batch: Batch) -> Result<Cursor, Error> {
        let cursor = self.writer.send(Append { cursor, batch }).await??;
        self.latest.send_if_modified(|latest| std::mem::replace(latest, cursor.next_seq - 1) != *latest);
        Ok(cursor)
    }
}
