//! An in-memory store with the real one's conditional writes, which records violated invariants.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::StdRng;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::Status;

use crate::error::Error;
use crate::leases::LeaseGuard;
use crate::leases::id::LeaseId;
use crate::leases::record::{GroupSnapshot, Heartbeat, KeyCounts, Layout, Record, RecordStore, RecordUpdate};

/// The store.
#[derive(Debug)]
pub(super) struct Store {
    revision: i64,
    pub(super) snapshot: GroupSnapshot,
    /// For each key, the epoch and the operation of its last write.
    keys: BTreeMap<usize, (i64, u64)>,
    /// Whether fences are checked. Only a test of the simulation itself turns them off.
    fenced: bool,
    pub(super) rejected: usize,
    pub(super) written: usize,
    /// How many of those writes were under the lease of a part.
    pub(super) written_in_parts: usize,
    /// How many merges were completed.
    pub(super) merges: usize,
    pub(super) violation: Option<String>,
}

/// A request.
#[derive(Debug, Clone)]
enum Request {
    SetShardCount(u32),
    Renew { worker: Arc<str>, revision: i64, keys: Arc<KeyCounts> },
    DeleteWorker { worker: Arc<str>, revision: i64 },
    Assign(RecordUpdate),
    Delete { id: LeaseId, epoch: i64 },
    Write { key: usize, id: LeaseId, epoch: i64, operation: u64 },
}

fn conflict() -> Error {
    let leases = GroupResource { group: String::new(), resource: "leases".to_owned() };
    Status::conflict(&leases, "", "the object has been modified").into()
}

// === impl Store ===

impl Store {
    pub(super) fn new(fenced: bool) -> Self {
        Self {
            revision: 0,
            snapshot: GroupSnapshot::default(),
            keys: BTreeMap::new(),
            fenced,
            rejected: 0,
            written: 0,
            written_in_parts: 0,
            merges: 0,
            violation: None,
        }
    }

    /// The revision of a lease's record.
    fn epoch(&self, id: LeaseId) -> i64 {
        self.snapshot.records.get(&id).map_or(0, |lease| lease.epoch)
    }

    fn apply(&mut self, request: &Request) -> Result<i64, Error> {
        let next = self.revision + 1;
        match request {
            Request::SetShardCount(shards) if self.snapshot.shards.is_none() => self.snapshot.shards = Some(*shards),
            Request::SetShardCount(_) => return Err(conflict()),
            Request::Renew { worker, revision, keys } => {
                if self.snapshot.workers.get(worker).map_or(0, |heartbeat| heartbeat.revision) != *revision {
                    return Err(conflict());
                }
                self.snapshot
                    .workers
                    .insert(worker.clone(), Heartbeat { revision: next, keys: keys.clone(), ..Heartbeat::default() });
            }
            Request::DeleteWorker { worker, revision } => {
                let found = self.snapshot.workers.get(worker).map_or(0, |heartbeat| heartbeat.revision);
                if *revision > 0 && found > 0 && found != *revision {
                    return Err(conflict());
                }
                self.snapshot.workers.remove(worker);
            }
            Request::Assign(update) => {
                let is_vacant = update
                    .previous
                    .as_ref()
                    .is_none_or(|previous| !self.snapshot.workers.contains_key(&previous.holder));
                if self.epoch(update.id) != update.previous.as_ref().map_or(0, |previous| previous.epoch)
                    || update.holder_expired && !is_vacant
                {
                    return Err(conflict());
                }
                let (holder, layout) = (update.holder.clone(), update.layout);
                let record =
                    Record { holder, epoch: next, layout, acquired_at: None, keys: update.keys, transitions: 0 };
                let previous = self.snapshot.records.insert(update.id, record);
                self.merges +=
                    usize::from(layout == Layout::Whole && previous.is_some_and(|previous| previous.layout != layout));
            }
            Request::Delete { id, epoch } => {
                if self.epoch(*id) != *epoch {
                    return Err(conflict());
                }
                self.snapshot.records.remove(id);
            }
            Request::Write { key, id, epoch, operation } => {
                let current_epoch = self.epoch(*id);
                if self.fenced && current_epoch != *epoch {
                    self.rejected += 1;
                    return Err(conflict());
                }
                let (last_epoch, last_operation) = self.keys.insert(*key, (*epoch, *operation)).unwrap_or_default();
                let detail = if current_epoch != *epoch || last_epoch > *epoch {
                    Some(format!("after {last_epoch}, while lease {id} is at {current_epoch}"))
                } else if id.part.is_some() == (self.snapshot.layout(id.shard) == Layout::Whole) {
                    Some(format!("under lease {id}, while its shard is {:?}", self.snapshot.layout(id.shard)))
                } else {
                    // An aborted write may still be in flight.
                    (last_epoch == *epoch && last_operation > *operation)
                        .then(|| format!("by operation {operation} after {last_operation}"))
                };
                if let Some(detail) = detail {
                    self.violation.get_or_insert(format!("key {key} is written in epoch {epoch} {detail}"));
                }
                self.written += 1;
                self.written_in_parts += usize::from(id.part.is_some());
            }
        }
        self.revision = next;
        Ok(next)
    }
}

/// A worker's connection to the store. While it is faulty, requests and responses are lost, delayed or duplicated.
#[derive(Debug, Clone)]
pub(super) struct Connection {
    pub(super) store: Arc<Mutex<Store>>,
    pub(super) rng: Arc<Mutex<StdRng>>,
    pub(super) faulty: Arc<Mutex<bool>>,
}

impl Connection {
    /// The longest one-way delay of a faulty connection.
    pub(super) const MAX_FAULTY_DELAY: Duration = Duration::from_millis(1500);

    fn delay(&self, max_delay: Duration) -> Duration {
        max_delay.mul_f64(self.rng.lock().random_range(0.0..1.0))
    }

    async fn transmit<T>(&self, apply: impl FnOnce(&mut Store) -> T) -> Result<T, Error> {
        if !*self.faulty.lock() {
            let (delay, delay_response) = (self.delay(Duration::from_millis(30)), self.rng.lock().random_bool(0.5));
            if delay_response {
                let response = apply(&mut self.store.lock());
                tokio::time::sleep(delay).await;
                return Ok(response);
            }
            tokio::time::sleep(delay).await;
            return Ok(apply(&mut self.store.lock()));
        }
        tokio::time::sleep(self.delay(Self::MAX_FAULTY_DELAY)).await;
        let roll = self.rng.lock().random_range(0..10);
        if roll < 3 {
            return Err(Error::disconnected("the request was lost"));
        }
        let response = apply(&mut self.store.lock());
        tokio::time::sleep(self.delay(Self::MAX_FAULTY_DELAY)).await;
        if roll < 6 { Err(Error::disconnected("the response was lost")) } else { Ok(response) }
    }

    async fn request(&self, request: Request) -> Result<i64, Error> {
        if *self.faulty.lock() && self.rng.lock().random_bool(0.2) {
            // A duplicate arrives later, whatever has happened to its sender.
            let (delay, store, request) =
                (self.delay(Self::MAX_FAULTY_DELAY * 10), self.store.clone(), request.clone());
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                let _ = store.lock().apply(&request);
            });
        }
        self.transmit(|store| store.apply(&request)).await?
    }

    /// A controller's write of a key. Once sent, it arrives even if the caller has stopped waiting.
    pub(super) async fn write(&self, key: usize, guard: &LeaseGuard, operation: u64) -> Result<(), Error> {
        let request = Request::Write { key, id: guard.id, epoch: guard.epoch(), operation };
        let connection = self.clone();
        let sent = tokio::spawn(async move { connection.transmit(|store| store.apply(&request)).await? });
        sent.await.map_err(Error::disconnected)?.map(drop)
    }
}

impl RecordStore for Connection {
    async fn list(&self) -> Result<GroupSnapshot, Error> {
        self.transmit(|store| store.snapshot.clone()).await
    }

    async fn set_shard_count(&self, shards: u32) -> Result<(), Error> {
        self.request(Request::SetShardCount(shards)).await.map(drop)
    }

    async fn renew(&self, worker: &Arc<str>, revision: i64, keys: &Arc<KeyCounts>) -> Result<i64, Error> {
        self.request(Request::Renew { worker: worker.clone(), revision, keys: keys.clone() }).await
    }

    async fn delete_worker(&self, worker: &Arc<str>, revision: i64) -> Result<(), Error> {
        self.request(Request::DeleteWorker { worker: worker.clone(), revision }).await.map(drop)
    }

    async fn assign(&self, update: &RecordUpdate) -> Result<i64, Error> {
        self.request(Request::Assign(update.clone())).await
    }

    async fn delete(&self, id: LeaseId, epoch: i64) -> Result<(), Error> {
        self.request(Request::Delete { id, epoch }).await.map(drop)
    }
}
