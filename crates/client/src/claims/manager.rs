//! The protocol of fenced shard leases: it renews the worker's Lease, acquires free shards and hands over others.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::time::Instant;

use super::balance::{Shard, Situation};
use super::holdings::{Holdings, Term};
use super::observe::ExpiryTracker;
use super::overview::Picture;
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
    sort: Arc<str>,
    /// The incompatible worker that this one is waiting for.
    senior: Option<Arc<str>>,
    /// The lease duration.
    duration: Duration,
    /// There is only one shard, so the shard count has no record.
    single: bool,
    shards: u32,
    /// The shard count could not be established, and that has been logged.
    undivided: bool,
    /// The shards that the records assign to this worker.
    terms: BTreeMap<u32, Term>,
    /// The shards in which work was aborted, with their epochs. Writes of that work may still be in flight, and the
    /// store accepts them until the record changes, so it is rewritten before work resumes.
    cut_off: BTreeMap<u32, i64>,
    /// The records have not been read since a restart, so work may have been aborted in every shard that they assign to this
    /// worker.
    restarted: bool,
    leaving: Option<Handover>,
    /// When to start rebalancing, if the shards are uneven.
    uneven: Option<Instant>,
    /// The revision of the worker's own Lease, or 0 if it is missing or unknown.
    own: i64,
    /// When the last successful renewal was sent.
    renewed: Instant,
    /// When the first renewal with an unknown outcome was sent.
    unsure: Option<Instant>,
    /// When the records were last read.
    looked: Instant,
    sight: Arc<GroupSnapshot>,
    silences: ExpiryTracker,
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
            return self.give_back().await;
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
        self.shared.trigger(self.next_round(), self.vacated())
    }
}

impl<R: Records> LeaseManager<R> {
    pub(super) fn new(records: R, settings: &Settings, identity: Arc<str>, shared: Shared) -> Self {
        Self {
            records,
            shared,
            group: settings.names.group().to_owned(),
            identity,
            sort: settings.sort.clone(),
            senior: None,
            duration: settings.duration,
            single: matches!(settings.names, Names::Single(_)),
            shards: settings.shards,
            undivided: false,
            terms: BTreeMap::new(),
            cut_off: BTreeMap::new(),
            restarted: false,
            leaving: None,
            uneven: None,
            own: 0,
            renewed: Instant::now(),
            unsure: None,
            looked: Instant::now(),
            sight: Arc::default(),
            silences: ExpiryTracker::new(settings.duration),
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
    fn pace(&self) -> Duration {
        self.duration / 25
    }

    /// A worker that has not renewed for this long pauses, well before others may take its shards.
    fn renew_deadline(&self) -> Duration {
        self.duration * 2 / 3
    }

    async fn round(&mut self) {
        match self.look().await {
            Ok(()) if self.has_senior() => self.stand_back().await,
            // Renew only after a successful read, since others assign shards to live workers. Take over expired ones at
            // once.
            Ok(()) => {
                if self.own == 0 {
                    self.live().await;
                }
                self.act().await;
                self.live().await;
            }
            Err(error) => tracing::debug!(claims = self.group, %error, "failed to list shard leases"),
        }
        self.publish();
    }

    fn next_round(&self) -> Instant {
        let now = Instant::now();
        // A worker with all shards need not watch for expiries.
        let everything = self.terms.len() == self.shards as usize;
        let pause = if everything { self.interval() } else { self.pace() };
        let usual = (self.looked + pause).max(now + pause / 4);
        let overdue = self.free.values().map(|since| *since + self.grace()).filter(|at| *at > now).min();
        [self.silences.next_gone(now), overdue].into_iter().flatten().fold(usual, Instant::min)
    }

    // --- workers with other controllers

    fn has_senior(&mut self) -> bool {
        let senior = self.sight.senior(&self.identity, &self.sort, self.own > 0).cloned();
        if let Some(worker) = senior.as_ref().filter(|_| self.senior.is_none()) {
            let why = "its --controllers differ, or sharding is disabled";
            tracing::warn!(claims = self.group, %worker, why, "waiting for a worker with other controllers to exit");
        }
        self.senior = senior;
        self.senior.is_some()
    }

    /// Holds no shards, and only watches the other workers.
    async fn stand_back(&mut self) {
        self.cut_off_all();
        self.publish();
        if self.own > 0
            && let Err(error) = within(self.interval(), self.records.bury(&self.identity, self.own)).await
        {
            tracing::debug!(claims = self.group, %error, "failed to release shard leases");
        }
        self.bury().await;
    }

    // --- renewal

    /// Renews the worker's Lease if that is due.
    async fn live(&mut self) {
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
        self.unsure.get_or_insert(sent);
        self.own = within(self.interval(), self.records.live(&self.identity, self.own, &keys)).await?;
        (self.renewed, self.unsure) = (sent, None);
        if !self.sight.workers.contains_key(&self.identity) {
            let mut sight = GroupSnapshot::clone(&self.sight);
            let (revision, duration, sort) = (self.own, self.duration, self.sort.clone());
            sight.workers.insert(self.identity.clone(), Heartbeat { revision, duration, keys, sort, since: None });
            self.show(sight);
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
            self.cut_off_all();
        }
        if self.shared.state.borrow().is(self.shards, &self.terms) {
            return;
        }
        let held = self.terms.len();
        tracing::info!(claims = self.group, shards = self.shards, held, "holding shard leases");
        metrics::gauge!("trireme_claims_shards_held", "claims" => self.group.clone()).set(held as f64);
        self.shared.state.send_replace(Arc::new(Holdings::of(self.shards, self.terms.clone())));
    }

    fn cut_off_all(&mut self) {
        let terms = std::mem::take(&mut self.terms).into_iter();
        self.cut_off.extend(terms.map(|(shard, term)| (shard, term.epoch())));
        self.leaving = None;
    }

    // --- reading the records

    /// Reads all records and adopts them as the current state.
    async fn look(&mut self) -> Result<(), Error> {
        let mut asked = Instant::now();
        self.looked = asked;
        let mut sight = within(self.interval(), self.records.look()).await?;
        if sight.shards.is_none() && !self.single {
            // The first writer wins, which the next read shows.
            let divided = within(self.interval(), self.records.divide(self.shards)).await;
            asked = Instant::now();
            sight = within(self.interval(), self.records.look()).await?;
            let failure = divided.err().filter(|_| sight.shards.is_none());
            if let Some(error) = failure.as_ref().filter(|_| !self.undivided) {
                tracing::warn!(claims = self.group, %error, "failed to create shards; reconciliation cannot start");
            }
            self.undivided = failure.is_some();
        }
        let answered = Instant::now();
        self.silences.read(&sight.workers, asked, answered);
        let own = sight.workers.get(&self.identity).map_or(0, |sign| sign.revision);
        if own > self.own
            && let Some(sent) = self.unsure.take()
        {
            // The renewal succeeded, although its response was lost.
            self.renewed = sent;
        }
        // 0 means that another worker has expired this one.
        self.own = own;
        let shards = if self.single { 1 } else { sight.shards.unwrap_or(self.shards) };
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
            self.cut_off_all();
            self.shards = shards;
        }
        sight.claims.retain(|shard, _| *shard < shards);
        let mine = |(shard, epoch): (u32, i64)| {
            sight.claims.get(&shard).is_some_and(|claim| claim.holder == self.identity && claim.epoch == epoch)
        };
        let lost: Vec<u32> =
            self.terms.iter().filter(|(shard, term)| !mine((**shard, term.epoch()))).map(|(shard, _)| *shard).collect();
        for shard in lost {
            self.terms.remove(&shard);
            self.moved("lost");
            tracing::warn!(claims = self.group, shard, "lost shard lease; pausing its reconciliation");
        }
        if std::mem::take(&mut self.restarted) {
            let own = sight.claims.iter().filter(|(_, claim)| claim.holder == self.identity);
            self.cut_off.extend(own.map(|(shard, claim)| (*shard, claim.epoch)));
        }
        for (shard, claim) in &sight.claims {
            let is_new = !self.terms.contains_key(shard) && self.cut_off.get(shard) != Some(&claim.epoch);
            if claim.holder == self.identity && is_new {
                self.gained(*shard, claim.epoch);
            }
        }
        let stays =
            |leaving: &Handover| self.terms.contains_key(&leaving.shard) && sight.workers.contains_key(&leaving.to);
        if let Some(leaving) = self.leaving.take_if(|leaving| !stays(leaving))
            && let Some(term) = self.terms.remove(&leaving.shard)
        {
            // The handover is off. Its queued keys were dropped and its writes may be unseen, so work restarts as after
            // a pause.
            self.cut_off.insert(leaving.shard, term.epoch());
        }
        self.show(sight);
        Ok(())
    }

    fn show(&mut self, sight: GroupSnapshot) {
        self.sight = Arc::new(sight);
        let heard = |worker: &Arc<str>| Some((worker.clone(), self.silences.heard(worker)?));
        self.shared.overview.send_replace(Arc::new(Picture {
            shards: self.shards,
            heard: self.sight.workers.keys().filter_map(heard).collect(),
            sight: self.sight.clone(),
        }));
    }

    fn gained(&mut self, shard: u32, epoch: i64) {
        self.cut_off.remove(&shard);
        self.terms.insert(shard, Term::new(epoch));
        self.moved("gained");
        tracing::debug!(claims = self.group, shard, epoch, "acquired shard lease");
    }

    fn moved(&self, how: &'static str) {
        metrics::counter!("trireme_claims_moves_total", "claims" => self.group.clone(), "how" => how).increment(1);
    }

    // --- acquiring and rebalancing

    async fn act(&mut self) {
        let counted = self.single || self.sight.shards.is_some();
        if !counted || self.own == 0 || self.is_paused() {
            // A worker without a Lease can hold no shards.
            return;
        }
        let is_mine = |(shard, epoch): &(&u32, &i64)| {
            self.sight.claims.get(shard).is_some_and(|claim| claim.holder == self.identity && claim.epoch == **epoch)
        };
        let again: Vec<u32> = self.cut_off.iter().filter(is_mine).map(|(shard, _)| *shard).collect();
        if !again.is_empty() {
            return self.take(again).await;
        }
        self.bury().await;
        let (workers, situation) = self.situation();
        let now = Instant::now();
        let free = (0..self.shards).filter(|shard| self.sight.holder(*shard).is_none());
        self.free = free.map(|shard| (shard, self.free.get(&shard).copied().unwrap_or(now))).collect();
        self.stuck.retain(|shard| self.free.contains_key(shard));
        if !self.free.is_empty() {
            let shares = situation.share_out();
            let mine = shares.iter().filter(|(_, to)| workers[*to] == self.identity).map(|(shard, _)| *shard);
            let overdue = self.free.iter().filter(|(_, since)| now.duration_since(**since) >= self.grace());
            let mut wanted: Vec<u32> = mine.chain(overdue.map(|(shard, _)| *shard)).collect();
            wanted.sort_unstable();
            wanted.dedup();
            self.take(wanted).await;
        } else if self.leaving.is_none() {
            self.even_out(&workers, &situation);
        }
    }

    /// Starts a handover if another worker should have a shard. Workers count their keys at different times, so the
    /// imbalance must persist for a while. After that, shards move until the load is even.
    fn even_out(&mut self, workers: &[Arc<str>], situation: &Situation) {
        let Some(shift) = situation.next_shift() else {
            self.uneven = None;
            return;
        };
        let now = Instant::now();
        let since = self.uneven.get_or_insert(now + self.duration * 2);
        if shift.pressing {
            *since = now.min(*since);
        }
        if now >= *since && workers[shift.from] == self.identity {
            self.leave(shift.shard, workers[shift.to].clone());
        }
    }

    /// How long a free shard is reserved for its intended holder before any worker may take it.
    fn grace(&self) -> Duration {
        self.pace() * 3 / 2
    }

    /// Deletes the Leases of expired workers.
    async fn bury(&mut self) {
        let gone = |worker: &&Arc<str>| **worker != self.identity && self.silences.is_gone(worker);
        let gone: Vec<Arc<str>> = self.sight.workers.keys().filter(gone).cloned().collect();
        for worker in gone {
            let revision = self.sight.workers.get(&worker).map_or(0, |sign| sign.revision);
            match within(self.interval(), self.records.bury(&worker, revision)).await {
                Ok(()) => {
                    tracing::info!(claims = self.group, %worker, "a worker's lease expired; its shards are free");
                    let mut sight = GroupSnapshot::clone(&self.sight);
                    // Preserve its key counts.
                    for shard in 0..self.shards {
                        let keys = sight.keys(shard);
                        if let Some(claim) = sight.claims.get_mut(&shard).filter(|claim| claim.holder == worker) {
                            claim.keys = keys;
                        }
                    }
                    sight.workers.remove(&worker);
                    self.show(sight);
                }
                Err(error) => tracing::debug!(claims = self.group, %worker, %error, "the worker's lease was renewed"),
            }
        }
    }

    /// The planner's input, and the identities of its workers.
    fn situation(&self) -> (Vec<Arc<str>>, Situation) {
        let workers: Vec<Arc<str>> = self.sight.workers.keys().cloned().collect();
        let well = |worker: &Arc<str>| self.silences.silent(worker) < self.duration / 2;
        let place = |holder: &Arc<str>| workers.binary_search(holder).ok();
        let shard = |shard| Shard { holder: self.sight.holder(shard).and_then(place), keys: self.sight.keys(shard) };
        let situation =
            Situation { workers: workers.iter().map(well).collect(), shards: (0..self.shards).map(shard).collect() };
        (workers, situation)
    }

    async fn take(&mut self, shards: Vec<u32>) {
        let this = &*self;
        let take = |shard: u32| async move {
            let (before, keys) = (this.sight.claims.get(&shard).cloned(), this.sight.keys(shard));
            let vacant = before.as_ref().is_none_or(|before| before.holder != this.identity);
            let to = Move { shard, shards: this.shards, before, to: this.identity.clone(), keys, vacant };
            (shard, within(this.interval(), this.records.assign(&to)).await)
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
    fn vacated(&self) -> impl Future<Output = ()> + Send + use<R> {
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
        let Some(before) = self.sight.claims.get(&shard).cloned() else { return };
        if let Some(term) = self.terms.remove(&shard) {
            self.cut_off.insert(shard, term.epoch());
        }
        // Cancel any work that is still running there.
        self.publish();
        let keys = self.sight.keys(shard);
        let to = Move { shard, shards: self.shards, before: Some(before), to, keys, vacant: false };
        match within(self.interval(), self.records.assign(&to)).await {
            Ok(_) => {
                self.moved("given");
                tracing::debug!(claims = self.group, shard, to = %to.to, "handed over shard lease");
            }
            // The next read shows who holds it.
            Err(error) => tracing::debug!(claims = self.group, shard, %error, "failed to hand over shard lease"),
        }
    }

    /// Stops the work and deletes the worker's Lease, which releases all its shards.
    async fn give_back(&mut self) {
        self.terms.values_mut().for_each(|term| term.leave());
        self.publish();
        let limit = Duration::from_secs(1);
        let ended = join_all(self.terms.values().map(Term::ended));
        if tokio::time::timeout(limit, ended).await.is_err() {
            tracing::debug!(claims = self.group, "timed out waiting for a shard's reconciliations to finish");
        }
        self.terms.clear();
        self.publish();
        if let Err(error) = within(limit, self.records.bury(&self.identity, 0)).await {
            tracing::debug!(claims = self.group, %error, "failed to release shard leases");
        }
    }
}

/// Runs a call with a timeout.
async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let (asked, limit) = (Instant::now(), limit.max(Duration::from_millis(500)));
    match tokio::time::timeout(limit, call).await {
        // A response that arrived while the process was frozen is stale.
        Ok(answer) if asked.elapsed() <= limit * 2 => answer,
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
    struct Stuck;

    impl Records for Stuck {
        async fn look(&self) -> Result<GroupSnapshot, Error> {
            let workers = BTreeMap::from([("w_1".into(), Heartbeat { revision: 1, ..Heartbeat::default() })]);
            Ok(GroupSnapshot { shards: Some(2), workers, ..GroupSnapshot::default() })
        }

        async fn divide(&self, _: u32) -> Result<(), Error> {
            Ok(())
        }

        async fn live(&self, _: &Arc<str>, _: i64, _: &Arc<Keys>) -> Result<i64, Error> {
            Ok(1)
        }

        async fn bury(&self, _: &Arc<str>, _: i64) -> Result<(), Error> {
            Ok(())
        }

        async fn assign(&self, _: &Move) -> Result<i64, Error> {
            Err(Error::disconnected("it cannot be written"))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shard_that_nobody_can_take_is_told_of() {
        let (settings, identity) = (Settings::sharded("test", 2, "").duration(DURATION), Arc::<str>::from("w_1"));
        let (_claim, shared) = ShardLease::new(&settings.names, identity.clone(), 2, &CancellationToken::new());
        let mut manager = LeaseManager::new(Stuck, &settings, identity, shared);
        let started = Instant::now();
        while started.elapsed() < DURATION * 2 {
            manager.round().await;
            let told = if started.elapsed() > DURATION { vec![0, 1] } else { vec![] };
            assert_eq!(manager.stuck.iter().copied().collect::<Vec<u32>>(), told, "after {:?}", started.elapsed());
            tokio::time::advance(manager.pace()).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shard_goes_only_when_the_imbalance_lasts() {
        let (settings, identity) = (Settings::sharded("test", 8, "").duration(DURATION), Arc::<str>::from("w_1"));
        let (_claim, shared) = ShardLease::new(&settings.names, identity.clone(), 8, &CancellationToken::new());
        let mut manager = LeaseManager::new(Stuck, &settings, identity.clone(), shared);
        (0..4).for_each(|shard| manager.gained(shard, 1));
        let workers = [identity, "w_2".into()];
        // Each worker has four shards, and the first one's have `own` keys.
        let situation = |own: u64| {
            let shard = |at: usize| Shard { holder: Some(at / 4), keys: if at < 4 { own } else { 10 } };
            Situation { workers: vec![true; 2], shards: (0..8).map(shard).collect() }
        };
        for (keys, pause) in [(20, DURATION), (10, DURATION), (20, DURATION * 2)] {
            manager.even_out(&workers, &situation(keys));
            assert!(manager.leaving.is_none(), "the other may have counted earlier");
            tokio::time::advance(pause).await;
        }
        manager.even_out(&workers, &situation(20));
        assert!(manager.leaving.is_some());
    }
}
