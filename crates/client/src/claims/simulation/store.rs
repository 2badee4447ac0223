//! An in-memory store with the real one's conditional writes, which records violated invariants.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::Rng as _;
use rand::rngs::StdRng;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::Status;

use crate::claims::Hold;
use crate::claims::record::{GroupSnapshot, Heartbeat, Keys, Move, Record, Records};
use crate::error::Error;

/// The store.
#[derive(Debug)]
pub(super) struct Store {
    revision: i64,
    pub(super) sight: GroupSnapshot,
    /// For each key, the epoch and the operation of its last write.
    keys: BTreeMap<usize, (i64, u64)>,
    /// Whether fences are checked. Only a test of the simulation itself turns them off.
    fenced: bool,
    pub(super) refused: usize,
    pub(super) written: usize,
    pub(super) broken: Option<String>,
}

/// A request.
#[derive(Debug, Clone)]
enum Ask {
    Divide(u32),
    Live { worker: Arc<str>, before: i64, keys: Arc<Keys> },
    Bury { worker: Arc<str>, revision: i64 },
    Assign(Move),
    Write { key: usize, shard: u32, epoch: i64, work: u64 },
}

fn conflict() -> Error {
    let leases = GroupResource { group: String::new(), resource: "leases".to_owned() };
    Status::conflict(&leases, "", "it moved on").into()
}

// === impl Store ===

impl Store {
    pub(super) fn new(fenced: bool) -> Self {
        Self {
            revision: 0,
            sight: GroupSnapshot::default(),
            keys: BTreeMap::new(),
            fenced,
            refused: 0,
            written: 0,
            broken: None,
        }
    }

    /// The revision of a shard's lease record.
    pub(super) fn epoch(&self, shard: u32) -> i64 {
        self.sight.claims.get(&shard).map_or(0, |claim| claim.epoch)
    }

    fn apply(&mut self, ask: &Ask) -> Result<i64, Error> {
        let next = self.revision + 1;
        match ask {
            Ask::Divide(shards) if self.sight.shards.is_none() => self.sight.shards = Some(*shards),
            Ask::Divide(_) => return Err(conflict()),
            Ask::Live { worker, before, keys } => {
                if self.sight.workers.get(worker).map_or(0, |sign| sign.revision) != *before {
                    return Err(conflict());
                }
                self.sight
                    .workers
                    .insert(worker.clone(), Heartbeat { revision: next, keys: keys.clone(), ..Heartbeat::default() });
            }
            Ask::Bury { worker, revision } => {
                let found = self.sight.workers.get(worker).map_or(0, |sign| sign.revision);
                if *revision > 0 && found > 0 && found != *revision {
                    return Err(conflict());
                }
                self.sight.workers.remove(worker);
            }
            Ask::Assign(to) => {
                let before = self.sight.claims.get(&to.shard);
                let vacant = before.is_none_or(|before| !self.sight.workers.contains_key(&before.holder));
                if self.epoch(to.shard) != to.before.as_ref().map_or(0, |before| before.epoch) || to.vacant && !vacant {
                    return Err(conflict());
                }
                let record = Record { holder: to.to.clone(), epoch: next, since: None, keys: to.keys, moves: 0 };
                self.sight.claims.insert(to.shard, record);
            }
            Ask::Write { key, shard, epoch, work } => {
                let claim = self.epoch(*shard);
                if self.fenced && claim != *epoch {
                    self.refused += 1;
                    return Err(conflict());
                }
                let (last, after) = self.keys.insert(*key, (*epoch, *work)).unwrap_or_default();
                let wrong = if claim != *epoch || last > *epoch {
                    Some(format!("after {last}, while the claim of shard {shard} is at {claim}"))
                } else {
                    // An aborted write may still be in flight.
                    (last == *epoch && after > *work).then(|| format!("by work {work} after {after}"))
                };
                if let Some(wrong) = wrong {
                    self.broken.get_or_insert(format!("key {key} is written in epoch {epoch} {wrong}"));
                }
                self.written += 1;
            }
        }
        self.revision = next;
        Ok(next)
    }
}

/// A worker's connection to the store. While it is faulty, requests and responses are lost, delayed or duplicated.
#[derive(Debug, Clone)]
pub(super) struct Line {
    pub(super) store: Arc<Mutex<Store>>,
    pub(super) random: Arc<Mutex<StdRng>>,
    pub(super) rough: Arc<Mutex<bool>>,
}

impl Line {
    /// The longest one-way delay of a faulty connection.
    pub(super) const ROUGH: Duration = Duration::from_millis(1500);

    fn delay(&self, most: Duration) -> Duration {
        most.mul_f64(self.random.lock().random_range(0.0..1.0))
    }

    async fn carry<T>(&self, apply: impl FnOnce(&mut Store) -> T) -> Result<T, Error> {
        if !*self.rough.lock() {
            let (delay, late) = (self.delay(Duration::from_millis(30)), self.random.lock().random_bool(0.5));
            if late {
                let answer = apply(&mut self.store.lock());
                tokio::time::sleep(delay).await;
                return Ok(answer);
            }
            tokio::time::sleep(delay).await;
            return Ok(apply(&mut self.store.lock()));
        }
        tokio::time::sleep(self.delay(Self::ROUGH)).await;
        let fate = self.random.lock().random_range(0..10);
        if fate < 3 {
            return Err(Error::disconnected("the request got lost"));
        }
        let answer = apply(&mut self.store.lock());
        tokio::time::sleep(self.delay(Self::ROUGH)).await;
        if fate < 6 { Err(Error::disconnected("the answer got lost")) } else { Ok(answer) }
    }

    async fn ask(&self, ask: Ask) -> Result<i64, Error> {
        if *self.rough.lock() && self.random.lock().random_bool(0.2) {
            // A duplicate arrives later, whatever has happened to its sender.
            let (late, store, ask) = (self.delay(Self::ROUGH * 10), self.store.clone(), ask.clone());
            tokio::spawn(async move {
                tokio::time::sleep(late).await;
                let _ = store.lock().apply(&ask);
            });
        }
        self.carry(|store| store.apply(&ask)).await?
    }

    /// A controller's write of a key. Once sent, it arrives even if the caller has stopped waiting.
    pub(super) async fn write(&self, key: usize, hold: &Hold, work: u64) -> Result<(), Error> {
        let ask = Ask::Write { key, shard: hold.shard(), epoch: hold.epoch(), work };
        let line = self.clone();
        let sent = tokio::spawn(async move { line.carry(|store| store.apply(&ask)).await? });
        sent.await.map_err(Error::disconnected)?.map(drop)
    }
}

impl Records for Line {
    async fn look(&self) -> Result<GroupSnapshot, Error> {
        self.carry(|store| store.sight.clone()).await
    }

    async fn divide(&self, shards: u32) -> Result<(), Error> {
        self.ask(Ask::Divide(shards)).await.map(drop)
    }

    async fn live(&self, worker: &Arc<str>, before: i64, keys: &Arc<Keys>) -> Result<i64, Error> {
        self.ask(Ask::Live { worker: worker.clone(), before, keys: keys.clone() }).await
    }

    async fn bury(&self, worker: &Arc<str>, revision: i64) -> Result<(), Error> {
        self.ask(Ask::Bury { worker: worker.clone(), revision }).await.map(drop)
    }

    async fn assign(&self, to: &Move) -> Result<i64, Error> {
        self.ask(Ask::Assign(to.clone())).await
    }
}
