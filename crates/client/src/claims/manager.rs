//! The protocol of fenced shard leases: it renews the worker's Lease, acquires free shards and hands over others.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::time::Instant;

use super::balance::{Assignment, Shard};
use super::expiry::ExpiryTracker;
use super::holdings::{Holdings, Term};
use super::overview::Observation;
use super::protocol::{Protocol, Shared, Trigger};
use super::record::{GroupSnapshot, Heartbeat, Move, Records};
use super::settings::{Names, Settings};
use crate::error::Error;

pub(super) struct LeaseManager<R> {
    records: R,
    shared: Shared,
    group: String,
    identity: Arc<str>,
    /// Identifies the set of controllers that this worker runs.
    controller_set: Arc<str>,
    /// The incompatible worker that this one is waiting for.
    older_incompatible: Option<Arc<str>>,
    /// The lease duration.
    duration: Duration,
    /// There is only one shard, so the shard count has no record.
    single: bool,
    shards: u32,
    /// The shard count could not be established, and that has been logged.
    shard_count_failed: bool,
    /// The shards that the records assign to this worker.
    terms: BTreeMap<u32, Term>,
    /// The shards in which work was aborted, with their epochs. Writes of that work may still be in flight, and the
    /// store accepts them until the record changes, so it is rewritten before work resumes.
    aborted: BTreeMap<u32, i64>,
    /// The records have not been read since a restart, so work may have been aborted in every shard that they assign to this
    /// worker.
    restarted: bool,
    leaving: Option<Handover>,
    /// When to start rebalancing, if the shards are uneven.
    rebalance_at: Option<Instant>,
    /// The revision of the worker's own Lease, or 0 if it is missing or unknown.
    own: i64,
    /// When the last successful renewal was sent.
    renewed: Instant,
    /// When the first renewal with an unknown outcome was sent.
    unconfirmed_since: Option<Instant>,
    /// When the records were last read.
    last_read: Instant,
    snapshot: Arc<GroupSnapshot>,
    expiry_tracker: ExpiryTracker,
    /// When each free shard was first seen free.
    free: BTreeMap<u32, Instant>,
    /// The free shards whose acquisition has failed for long enough to be logged.
    stuck: BTreeSet<u32>,
}

/// A shard that is being handed over, once its running work has finished.
#[derive(Debug, Clone)]
struct Handover {
    shard: u32,
    to: Arc<str>,
    until: Instant,
}

#[async_trait::async_trait]
impl<R: Records> Protocol for LeaseManager<R> {
    async fn step(&mut self, trigger: Trigger) {
        if trigger == Trigger::Shutdown {
            return self.release().await;
        }
        // The process may have been frozen, so its view may be stale.
        self.publish();
        if trigger == Trigger::Drained {
            self.hand_over().await;
        }
        let shutdown = self.shared.shutdown.clone();
        shutdown.run_until_cancelled(self.round()).await;
    }

    fn next_trigger(&self) -> BoxFuture<'static, Trigger> {
        self.shared.trigger(self.next_round(), self.drained())
    }
}

impl<R: Records> LeaseManager<R> {
    pub(super) fn new(records: R, settings: &Settings, identity: Arc<str>, shared: Shared) -> Self {
        Self {
            records,
            shared,
            group: settings.names.group().to_owned(),
            identity,
            controller_set: settings.controller_set.clone(),
            older_incompatible: None,
            duration: settings.duration,
            single: matches!(settings.names, Names::Single(_)),
            shards: settings.shards,
            shard_count_failed: false,
            terms: BTreeMap::new(),
            aborted: BTreeMap::new(),
            restarted: false,
            leaving: None,
            rebalance_at: None,
            own: 0,
            renewed: Instant::now(),
            unconfirmed_since: None,
            last_read: Instant::now(),
            snapshot: Arc::default(),
            expiry_tracker: ExpiryTracker::new(settings.duration),
            free: BTreeMap::new(),
            stuck: BTreeSet::new(),
        }
    }

    /// Continues after a manager with the same identity that panicked. The time of its last renewal is unknown, so this one
    /// is paused until it has renewed.
    pub(super) fn restarted(self) -> Self {
        let renewed = self.renewed.checked_sub(self.duration).unwrap_or(self.renewed);
        let shards = self.shared.state.borrow().shards();
        Self { restarted: true, renewed, shards, ..self }
    }

    /// The renewal interval, which is also the timeout of a call.
    fn interval(&self) -> Duration {
        self.duration / 5
    }

    /// The polling interval while there are other workers whose expiry must be noticed.
    fn poll_interval(&self) -> Duration {
        self.duration / 25
    }

    /// A worker that has not renewed for this long pauses, well before others may take its shards.
    fn renew_deadline(&self) -> Duration {
        self.duration * 2 / 3
    }

    async fn round(&mut self) {
        match self.read_records().await {
            Ok(()) if self.has_older_incompatible() => self.stand_by().await,
            // Renew only after a successful read, since others assign shards to live workers. Take over expired ones at
            // once.
            Ok(()) => {
                if self.own == 0 {
                    self.try_renew().await;
                }
                self.acquire_or_rebalance().await;
                self.try_renew().await;
            }
            Err(error) => tracing::debug!(claims = self.group, %error, "failed to list shard leases"),
        }
        self.publish();
    }

    fn next_round(&self) -> Instant {
        let now = Instant::now();
        // A worker with all shards need not watch for expiries.
        let everything = self.terms.len() == self.shards as usize;
        let pause = if everything { self.interval() } else { self.poll_interval() };
        let usual = (self.last_read + pause).max(now + pause / 4);
        let overdue = self.free.values().map(|since| *since + self.grace()).filter(|at| *at > now).min();
        [self.expiry_tracker.next_expiry(now), overdue].into_iter().flatten().fold(usual, Instant::min)
    }

    // --- workers with other controllers

    fn has_older_incompatible(&mut self) -> bool {
        let older_incompatible =
            self.snapshot.older_incompatible(&self.identity, &self.controller_set, self.own > 0).cloned();
        if let Some(worker) = older_incompatible.as_ref().filter(|_| self.older_incompatible.is_none()) {
            let why = "its --controllers differ, or sharding is disabled";
            tracing::warn!(claims = self.group, %worker, why, "waiting for a worker with other controllers to exit");
        }
        self.older_incompatible = older_incompatible;
        self.older_incompatible.is_some()
    }

    /// Holds no shards, and only watches the other workers.
    async fn stand_by(&mut self) {
        self.abort_all();
        self.publish();
        if self.own > 0
            && let Err(error) =
                with_timeout(self.interval(), self.records.delete_worker(&self.identity, self.own)).await
        {
            tracing::debug!(claims = self.group, %error, "failed to release shard leases");
        }
        self.delete_expired_workers().await;
    }

    // --- renewal

    /// Renews the worker's Lease if that is due.
    async fn try_renew(&mut self) {
        if let Err(error) = self.renew().await {
            tracing::debug!(claims = self.group, %error, "failed to renew lease");
        }
    }

    async fn renew(&mut self) -> Result<(), Error> {
        let sent = Instant::now();
        if self.own > 0 && sent.duration_since(self.renewed) < self.interval() {
            return Ok(());
        }
        let keys = self.shared.keys.borrow().clone();
        self.unconfirmed_since.get_or_insert(sent);
        self.own = with_timeout(self.interval(), self.records.renew(&self.identity, self.own, &keys)).await?;
        (self.renewed, self.unconfirmed_since) = (sent, None);
        if !self.snapshot.workers.contains_key(&self.identity) {
            let mut snapshot = GroupSnapshot::clone(&self.snapshot);
            let (revision, duration, controller_set) = (self.own, self.duration, self.controller_set.clone());
            snapshot
                .workers
                .insert(self.identity.clone(), Heartbeat { revision, duration, keys, controller_set, since: None });
            self.publish_overview(snapshot);
        }
        Ok(())
    }

    /// Whether no renewal has succeeded for too long.
    fn is_paused(&self) -> bool {
        self.renewed.elapsed() > self.renew_deadline()
    }

    /// Publishes the held shards to this process. There are none while it is paused.
    fn publish(&mut self) {
        if self.is_paused() && !self.terms.is_empty() {
            tracing::warn!(claims = self.group, "failed to renew lease; pausing reconciliation");
            self.abort_all();
        }
        if self.shared.state.borrow().is(self.shards, &self.terms) {
            return;
        }
        let held = self.terms.len();
        tracing::info!(claims = self.group, shards = self.shards, held, "holding shard leases");
        metrics::gauge!("trireme_claims_shards_held", "claims" => self.group.clone()).set(held as f64);
        self.shared.state.send_replace(Arc::new(Holdings::of(self.shards, self.terms.clone())));
    }

    fn abort_all(&mut self) {
        let terms = std::mem::take(&mut self.terms).into_iter();
        self.aborted.extend(terms.map(|(shard, term)| (shard, term.epoch())));
        self.leaving = None;
    }

    // --- reading the records

    /// Reads all records and adopts them as the current state.
    async fn read_records(&mut self) -> Result<(), Error> {
        let mut sent_at = Instant::now();
        self.last_read = sent_at;
        let mut snapshot = with_timeout(self.interval(), self.records.list()).await?;
        if snapshot.shards.is_none() && !self.single {
            // The first writer wins, which the next read shows.
            let created = with_timeout(self.interval(), self.records.set_shard_count(self.shards)).await;
            sent_at = Instant::now();
            snapshot = with_timeout(self.interval(), self.records.list()).await?;
            let failure = created.err().filter(|_| snapshot.shards.is_none());
            if let Some(error) = failure.as_ref().filter(|_| !self.shard_count_failed) {
                tracing::warn!(claims = self.group, %error, "failed to create shards; reconciliation cannot start");
            }
            self.shard_count_failed = failure.is_some();
        }
        let received_at = Instant::now();
        self.expiry_tracker.read(&snapshot.workers, sent_at, received_at);
        let own = snapshot.workers.get(&self.identity).map_or(0, |heartbeat| heartbeat.revision);
        if own > self.own
            && let Some(sent) = self.unconfirmed_since.take()
        {
            // The renewal succeeded, although its response was lost.
            self.renewed = sent;
        }
        // 0 means that another worker has expired this one.
        self.own = own;
        let shards = if self.single { 1 } else { snapshot.shards.unwrap_or(self.shards) };
        if shards != self.shards {
            if !self.terms.is_empty() {
                let before = self.shards;
                tracing::warn!(
                    claims = self.group,
                    before,
                    shards,
                    "the number of shards changed; restarting reconciliation"
                );
            }
            // The shards cover different keys now, so every record is rewritten.
            self.abort_all();
            self.shards = shards;
        }
        snapshot.claims.retain(|shard, _| *shard < shards);
        let mine = |(shard, epoch): (u32, i64)| {
            snapshot.claims.get(&shard).is_some_and(|record| record.holder == self.identity && record.epoch == epoch)
        };
        let lost: Vec<u32> =
            self.terms.iter().filter(|(shard, term)| !mine((**shard, term.epoch()))).map(|(shard, _)| *shard).collect();
        for shard in lost {
            self.terms.remove(&shard);
            self.moved("lost");
            tracing::warn!(claims = self.group, shard, "lost shard lease; pausing its reconciliation");
        }
        if std::mem::take(&mut self.restarted) {
            let own = snapshot.claims.iter().filter(|(_, record)| record.holder == self.identity);
            self.aborted.extend(own.map(|(shard, record)| (*shard, record.epoch)));
        }
        for (shard, record) in &snapshot.claims {
            let is_new = !self.terms.contains_key(shard) && self.aborted.get(shard) != Some(&record.epoch);
            if record.holder == self.identity && is_new {
                self.gained(*shard, record.epoch);
            }
        }
        let stays =
            |leaving: &Handover| self.terms.contains_key(&leaving.shard) && snapshot.workers.contains_key(&leaving.to);
        if let Some(leaving) = self.leaving.take_if(|leaving| !stays(leaving))
            && let Some(term) = self.terms.remove(&leaving.shard)
        {
            // The handover is off. Its queued keys were dropped and its writes may be unseen, so work restarts as after
            // a pause.
            self.aborted.insert(leaving.shard, term.epoch());
        }
        self.publish_overview(snapshot);
        Ok(())
    }

    fn publish_overview(&mut self, snapshot: GroupSnapshot) {
        self.snapshot = Arc::new(snapshot);
        let last_renewed = |worker: &Arc<str>| Some((worker.clone(), self.expiry_tracker.last_renewed(worker)?));
        self.shared.overview.send_replace(Arc::new(Observation {
            shards: self.shards,
            last_renewed: self.snapshot.workers.keys().filter_map(last_renewed).collect(),
            snapshot: self.snapshot.clone(),
        }));
    }

    fn gained(&mut self, shard: u32, epoch: i64) {
        self.aborted.remove(&shard);
        self.terms.insert(shard, Term::new(epoch));
        self.moved("gained");
        tracing::debug!(claims = self.group, shard, epoch, "acquired shard lease");
    }

    fn moved(&self, how: &'static str) {
        metrics::counter!("trireme_claims_moves_total", "claims" => self.group.clone(), "how" => how).increment(1);
    }

    // --- acquiring and rebalancing

    async fn acquire_or_rebalance(&mut self) {
        let counted = self.single || self.snapshot.shards.is_some();
        if !counted || self.own == 0 || self.is_paused() {
            // A worker without a Lease can hold no shards.
            return;
        }
        let is_mine = |(shard, epoch): &(&u32, &i64)| {
            self.snapshot
                .claims
                .get(shard)
                .is_some_and(|record| record.holder == self.identity && record.epoch == **epoch)
        };
        let again: Vec<u32> = self.aborted.iter().filter(is_mine).map(|(shard, _)| *shard).collect();
        if !again.is_empty() {
            return self.take(again).await;
        }
        self.delete_expired_workers().await;
        let (workers, assignment) = self.assignment();
        let now = Instant::now();
        let free = (0..self.shards).filter(|shard| self.snapshot.holder(*shard).is_none());
        self.free = free.map(|shard| (shard, self.free.get(&shard).copied().unwrap_or(now))).collect();
        self.stuck.retain(|shard| self.free.contains_key(shard));
        if !self.free.is_empty() {
            let shares = assignment.assign_free();
            let mine = shares.iter().filter(|(_, to)| workers[*to] == self.identity).map(|(shard, _)| *shard);
            let overdue = self.free.iter().filter(|(_, since)| now.duration_since(**since) >= self.grace());
            let mut wanted: Vec<u32> = mine.chain(overdue.map(|(shard, _)| *shard)).collect();
            wanted.sort_unstable();
            wanted.dedup();
            self.take(wanted).await;
        } else if self.leaving.is_none() {
            self.rebalance(&workers, &assignment);
        }
    }

    /// Starts a handover if another worker should have a shard. Workers count their keys at different times, so the
    /// imbalance must persist for a while. After that, shards move until the load is even.
    fn rebalance(&mut self, workers: &[Arc<str>], assignment: &Assignment) {
        let Some(transfer) = assignment.next_transfer() else {
            self.rebalance_at = None;
            return;
        };
        let now = Instant::now();
        let since = self.rebalance_at.get_or_insert(now + self.duration * 2);
        if transfer.urgent {
            *since = now.min(*since);
        }
        if now >= *since && workers[transfer.from] == self.identity {
            self.leave(transfer.shard, workers[transfer.to].clone());
        }
    }

    /// How long a free shard is reserved for its intended holder before any worker may take it.
    fn grace(&self) -> Duration {
        self.poll_interval() * 3 / 2
    }

    /// Deletes the Leases of expired workers.
    async fn delete_expired_workers(&mut self) {
        let expired = |worker: &&Arc<str>| **worker != self.identity && self.expiry_tracker.is_expired(worker);
        let expired: Vec<Arc<str>> = self.snapshot.workers.keys().filter(expired).cloned().collect();
        for worker in expired {
            let revision = self.snapshot.workers.get(&worker).map_or(0, |heartbeat| heartbeat.revision);
            match with_timeout(self.interval(), self.records.delete_worker(&worker, revision)).await {
                Ok(()) => {
                    tracing::info!(claims = self.group, %worker, "a worker's lease expired; its shards are free");
                    let mut snapshot = GroupSnapshot::clone(&self.snapshot);
                    // Preserve its key counts.
                    for shard in 0..self.shards {
                        let keys = snapshot.keys(shard);
                        if let Some(record) = snapshot.claims.get_mut(&shard).filter(|record| record.holder == worker) {
                            record.keys = keys;
                        }
                    }
                    snapshot.workers.remove(&worker);
                    self.publish_overview(snapshot);
                }
                Err(error) => tracing::debug!(claims = self.group, %worker, %error, "the worker's lease was renewed"),
            }
        }
    }

    /// The planner's input, and the identities of its workers.
    fn assignment(&self) -> (Vec<Arc<str>>, Assignment) {
        let workers: Vec<Arc<str>> = self.snapshot.workers.keys().cloned().collect();
        let healthy = |worker: &Arc<str>| self.expiry_tracker.since_renewal(worker) < self.duration / 2;
        let index = |holder: &Arc<str>| workers.binary_search(holder).ok();
        let shard =
            |shard| Shard { holder: self.snapshot.holder(shard).and_then(index), keys: self.snapshot.keys(shard) };
        let assignment = Assignment {
            workers: workers.iter().map(healthy).collect(),
            shards: (0..self.shards).map(shard).collect(),
        };
        (workers, assignment)
    }

    async fn take(&mut self, shards: Vec<u32>) {
        let this = &*self;
        let take = |shard: u32| async move {
            let (before, keys) = (this.snapshot.claims.get(&shard).cloned(), this.snapshot.keys(shard));
            let vacant = before.as_ref().is_none_or(|before| before.holder != this.identity);
            let to = Move { shard, shards: this.shards, before, to: this.identity.clone(), keys, vacant };
            (shard, with_timeout(this.interval(), this.records.assign(&to)).await)
        };
        for (shard, taken) in join_all(shards.into_iter().map(take)).await {
            match taken {
                Ok(epoch) => {
                    self.free.remove(&shard);
                    self.gained(shard, epoch);
                }
                Err(error) => {
                    let stuck = self.free.get(&shard).is_some_and(|since| since.elapsed() > self.duration);
                    if stuck && self.stuck.insert(shard) {
                        tracing::warn!(claims = self.group, shard, %error, "failed to acquire a free shard");
                    } else {
                        tracing::debug!(claims = self.group, shard, %error, "another worker acquired the shard first");
                    }
                }
            }
        }
    }

    // --- handover and release

    /// Starts a handover: no new work begins in the shard.
    fn leave(&mut self, shard: u32, to: Arc<str>) {
        let Some(term) = self.terms.get_mut(&shard) else { return };
        term.leave();
        self.leaving = Some(Handover { shard, to, until: Instant::now() + self.interval() });
    }

    /// Waits until the work in the shards being handed over has finished, or times out.
    fn drained(&self) -> impl Future<Output = ()> + Send + use<R> {
        let leaving = self.leaving.as_ref().and_then(|leaving| Some((leaving.until, self.terms.get(&leaving.shard)?)));
        let ended = leaving.map(|(until, term)| tokio::time::timeout_at(until, term.ended()));
        async move {
            match ended {
                Some(ended) => drop(ended.await),
                None => std::future::pending().await,
            }
        }
    }

    async fn hand_over(&mut self) {
        let Some(Handover { shard, to, .. }) = self.leaving.take() else { return };
        let Some(before) = self.snapshot.claims.get(&shard).cloned() else { return };
        if let Some(term) = self.terms.remove(&shard) {
            self.aborted.insert(shard, term.epoch());
        }
        // Cancel any work that is still running there.
        self.publish();
        let keys = self.snapshot.keys(shard);
        let to = Move { shard, shards: self.shards, before: Some(before), to, keys, vacant: false };
        match with_timeout(self.interval(), self.records.assign(&to)).await {
            Ok(_) => {
                self.moved("given");
                tracing::debug!(claims = self.group, shard, to = %to.to, "handed over shard lease");
            }
            // The next read shows who holds it.
            Err(error) => tracing::debug!(claims = self.group, shard, %error, "failed to hand over shard lease"),
        }
    }

    /// Stops the work and deletes the worker's Lease, which releases all its shards.
    async fn release(&mut self) {
        self.terms.values_mut().for_each(|term| term.leave());
        self.publish();
        let limit = Duration::from_secs(1);
        let ended = join_all(self.terms.values().map(Term::ended));
        if tokio::time::timeout(limit, ended).await.is_err() {
            tracing::debug!(claims = self.group, "timed out waiting for a shard's reconciliations to finish");
        }
        self.terms.clear();
        self.publish();
        if let Err(error) = with_timeout(limit, self.records.delete_worker(&self.identity, 0)).await {
            tracing::debug!(claims = self.group, %error, "failed to release shard leases");
        }
    }
}

/// Runs a call with a timeout.
async fn with_timeout<T>(limit: Duration, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let (sent_at, limit) = (Instant::now(), limit.max(Duration::from_millis(500)));
    match tokio::time::timeout(limit, call).await {
        // A response that arrived while the process was frozen is stale.
        Ok(response) if sent_at.elapsed() <= limit * 2 => response,
        _ => Err(Error::disconnected("request timed out")),
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::super::ShardLease;
    use super::super::record::Keys;
    use super::*;

    const DURATION: Duration = Duration::from_secs(10);

    /// Records with one worker, whose shard writes fail.
    struct FailingRecords;

    impl Records for FailingRecords {
        async fn list(&self) -> Result<GroupSnapshot, Error> {
            let workers = BTreeMap::from([("w_1".into(), Heartbeat { revision: 1, ..Heartbeat::default() })]);
            Ok(GroupSnapshot { shards: Some(2), workers, ..GroupSnapshot::default() })
        }

        async fn set_shard_count(&self, _: u32) -> Result<(), Error> {
            Ok(())
        }

        async fn renew(&self, _: &Arc<str>, _: i64, _: &Arc<Keys>) -> Result<i64, Error> {
            Ok(1)
        }

        async fn delete_worker(&self, _: &Arc<str>, _: i64) -> Result<(), Error> {
            Ok(())
        }

        async fn assign(&self, _: &Move) -> Result<i64, Error> {
            Err(Error::disconnected("it cannot be written"))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_free_shard_is_logged() {
        let (settings, identity) = (Settings::sharded("test", 2, "").duration(DURATION), Arc::<str>::from("w_1"));
        let (_claim, shared) = ShardLease::new(&settings.names, identity.clone(), 2, &CancellationToken::new());
        let mut manager = LeaseManager::new(FailingRecords, &settings, identity, shared);
        let started = Instant::now();
        while started.elapsed() < DURATION * 2 {
            manager.round().await;
            let logged = if started.elapsed() > DURATION { vec![0, 1] } else { vec![] };
            assert_eq!(manager.stuck.iter().copied().collect::<Vec<u32>>(), logged, "after {:?}", started.elapsed());
            tokio::time::advance(manager.poll_interval()).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rebalances_only_if_the_imbalance_persists() {
        let (settings, identity) = (Settings::sharded("test", 8, "").duration(DURATION), Arc::<str>::from("w_1"));
        let (_claim, shared) = ShardLease::new(&settings.names, identity.clone(), 8, &CancellationToken::new());
        let mut manager = LeaseManager::new(FailingRecords, &settings, identity.clone(), shared);
        (0..4).for_each(|shard| manager.gained(shard, 1));
        let workers = [identity, "w_2".into()];
        // Each worker has four shards, and the first one's have `own` keys.
        let assignment = |own: u64| {
            let shard = |at: usize| Shard { holder: Some(at / 4), keys: if at < 4 { own } else { 10 } };
            Assignment { workers: vec![true; 2], shards: (0..8).map(shard).collect() }
        };
        for (keys, pause) in [(20, DURATION), (10, DURATION), (20, DURATION * 2)] {
            manager.rebalance(&workers, &assignment(keys));
            assert!(manager.leaving.is_none(), "the other may have counted earlier");
            tokio::time::advance(pause).await;
        }
        manager.rebalance(&workers, &assignment(20));
        assert!(manager.leaving.is_some());
    }
}
