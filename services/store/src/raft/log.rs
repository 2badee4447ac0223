//! The Raft log. Entries since the last snapshot are stored in the [`wal`](super::wal), and the latest are cached in
//! memory.
//!
//! One thread owns the files and performs group commits: one frame and one fsync for all waiting writes.
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Instant;

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{LogIdOptionExt as _, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use trireme_proto::raft::v1 as pb;
use trireme_service::tasks;

use super::snapshot_store::{DamagedSnapshot, DurableIndex};
use super::types::{Entry, LogId, TypeConfig, Vote, entry_size, entry_to_proto, log_id_to_proto, vote_to_proto};
use super::wal::{Contents, Locations, Wal};
use crate::error::{Error, Result};

/// The approximate size in bytes of the entries in one replication message.
const MAX_READ_BYTES: usize = 512 << 10;

enum Write {
    /// The entries and the commit index. The index is only a hint for the next startup, and so needs no write of its
    /// own.
    Append(Vec<pb::Entry>, Option<pb::LogId>, IOFlushed<TypeConfig>),
    Vote(pb::Vote, oneshot::Sender<Result<()>>),
    Truncate(pb::LogId, oneshot::Sender<Result<()>>),
    Purge(pb::LogId, oneshot::Sender<Result<()>>),
}

/// A handle to the log.
#[derive(Clone)]
pub(crate) struct Log {
    contents: Arc<Mutex<Contents>>,
    locations: Locations,
    bytes: Arc<AtomicUsize>,
    writes: mpsc::Sender<Write>,
    durable: DurableIndex,
}

impl Log {
    /// Opens the log in a directory and starts its writer. The latest snapshot covers up to `snapshot`; the log must
    /// cover the contents of any damaged snapshots.
    pub(crate) fn open(
        dir: &Path,
        snapshot: Option<LogId>,
        damaged: &[DamagedSnapshot],
        durable: DurableIndex,
    ) -> Result<Self> {
        let (wal, contents) = Wal::open(dir, snapshot, damaged)?;
        let (bytes, locations) = (Arc::new(AtomicUsize::new(total_size(&contents))), wal.locations());
        let (writes, queue) = mpsc::channel();
        std::thread::Builder::new().name("store-wal".into()).spawn(move || run_writer(wal, &queue))?;
        Ok(Self { contents: Arc::new(Mutex::new(contents)), locations, bytes, writes, durable })
    }

    /// If the stored vote makes member `id` the leader, reduces it to that of a candidate and returns true. It must be
    /// called before Raft starts; see [`super::rollback`].
    pub(super) fn forget_leadership(&self, id: u64) -> bool {
        let mut contents = self.contents.lock();
        let own_vote = contents.vote.as_mut().filter(|vote| vote.leader_id.node_id == id);
        own_vote.is_some_and(|vote| std::mem::take(&mut vote.committed))
    }

    /// The size of the retained entries, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The index of the last entry known to be committed.
    pub(crate) fn commit_index(&self) -> u64 {
        self.contents.lock().committed.map_or(0, |id| id.index)
    }

    /// The ID of the last entry.
    pub(super) fn last_id(&self) -> Option<LogId> {
        self.contents.lock().last()
    }

    /// The index of the last entry.
    pub(crate) fn last_index(&self) -> u64 {
        self.last_id().map_or(0, |id| id.index)
    }

    /// The size in bytes and the number of the entries after `index`.
    pub(crate) fn size_after(&self, index: u64) -> (usize, usize) {
        let contents = self.contents.lock();
        // Most entries are usually after `index`, so subtract the earlier ones from the total.
        let earlier = contents.sizes().take_while(|(id, _)| id.index <= index);
        let total = (self.bytes(), contents.evicted.len() + contents.entries.len());
        earlier.fold(total, |(bytes, count), (_, size)| (bytes - size, count - 1))
    }

    /// The last index that can be purged while retaining the latest entries, up to `bytes` and `count`.
    pub(crate) fn last_purgeable_index(&self, bytes: usize, count: usize) -> Option<u64> {
        let contents = self.contents.lock();
        let (mut retained_bytes, mut retained) = (0, 0);
        let mut older = contents.sizes().rev().skip_while(|(_, size)| {
            retained_bytes += size;
            retained += 1;
            retained_bytes <= bytes && retained <= count
        });
        older.next().map(|(id, _)| id.index)
    }

    /// Evicts entries up to `applied` from memory, oldest first, until at most `bytes` are cached.
    pub(crate) fn evict(&self, applied: u64, bytes: usize) {
        let mut contents = self.contents.lock();
        let mut cached = self.bytes() - contents.evicted.iter().map(|(_, size)| size).sum::<usize>();
        let is_evictable =
            |entry: &mut Entry| entry.log_id.index <= applied && self.locations.contains(entry.log_id.index);
        while cached > bytes
            && let Some(entry) = contents.entries.pop_front_if(is_evictable)
        {
            cached -= entry_size(&entry);
            contents.evicted.push_back((entry.log_id, entry_size(&entry)));
        }
        let last = contents.evicted.back().map_or(0, |(id, _)| id.index);
        metrics::gauge!("trireme_store_log_evicted_index").set(last as f64);
    }

    /// Reads the entries in a range, as many as fit into `limit` bytes but at least one.
    async fn read(&self, range: Range<u64>, limit: usize) -> Result<Vec<Entry>> {
        let mut bytes = 0;
        let mut fits = |size: usize| {
            let is_first = bytes == 0;
            bytes += size;
            is_first || bytes <= limit
        };
        let (evicted, cached) = {
            let contents = self.contents.lock();
            let skipped = contents.evicted.partition_point(|(id, _)| id.index < range.start);
            let evicted =
                contents.evicted.range(skipped..).take_while(|(id, size)| id.index < range.end && fits(*size));
            let evicted = evicted.map(|(id, _)| id.index..id.index + 1).reduce(|first, last| first.start..last.end);
            let skipped = contents.entries.partition_point(|entry| entry.log_id.index < range.start);
            let cached = contents.entries.range(skipped..);
            let cached = cached.take_while(|entry| entry.log_id.index < range.end && fits(entry_size(entry)));
            // A purge removes entries from `contents` before it removes their files.
            (evicted.map(|indexes| self.locations.open(&indexes)).transpose()?, cached.cloned().collect())
        };
        let Some(evicted) = evicted else { return Ok(cached) };
        let mut entries = tasks::blocking(|| evicted.read()).await??;
        entries.extend(cached);
        Ok(entries)
    }

    fn send(&self, write: Write) -> Result<()> {
        self.writes.send(write).map_err(|_| Error::Ended("the WAL writer has stopped".into()))
    }

    async fn write(&self, make_write: impl FnOnce(oneshot::Sender<Result<()>>) -> Write) -> Result<()> {
        let (done, written) = oneshot::channel();
        self.send(make_write(done))?;
        written.await.map_err(|_| Error::Ended("the WAL writer has stopped".into()))?
    }

    fn recount(&self, contents: &Contents) {
        self.bytes.store(total_size(contents), Ordering::Relaxed);
    }
}

fn total_size(contents: &Contents) -> usize {
    contents.sizes().map(|(_, size)| size).sum()
}

/// The writer thread. It exits when the last handle is dropped, or at the first failed write, since the disk's contents
/// are unknown after a failed fsync.
fn run_writer(mut wal: Wal, queue: &mpsc::Receiver<Write>) {
    while let Ok(first) = queue.recv() {
        let (mut frame, mut flushed, mut waiters) = (pb::LogFrame::default(), Vec::new(), Vec::new());
        let mut next = Some(first);
        let mut result = Ok(());
        while let Some(write) = next {
            match write {
                Write::Append(entries, committed, callback) => {
                    frame.committed = committed.or(frame.committed);
                    frame.entries.extend(entries);
                    flushed.push(callback);
                }
                Write::Vote(vote, sender) => {
                    frame.vote = Some(vote);
                    waiters.push(sender);
                }
                Write::Purge(id, sender) => {
                    frame.purged = Some(id);
                    waiters.push(sender);
                }
                Write::Truncate(id, sender) => {
                    // In a frame a truncation comes before the entries.
                    if !frame.entries.is_empty() {
                        result = result.and_then(|()| wal.write(&std::mem::take(&mut frame)));
                    }
                    frame.truncate = Some(id);
                    waiters.push(sender);
                }
            }
            next = queue.try_recv().ok();
        }
        let started = Instant::now();
        result = result.and_then(|()| wal.write(&frame));
        metrics::histogram!("etcd_disk_wal_fsync_duration_seconds").record(started.elapsed().as_secs_f64());
        for callback in flushed {
            callback.io_completed(result.clone().map_err(io::Error::other));
        }
        for sender in waiters {
            let _ = sender.send(result.clone());
        }
        if let Err(error) = result {
            tracing::error!(%error, "failed to write the log; this member is stopping");
            return;
        }
    }
}

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(i) => *i,
            Bound::Excluded(i) => i + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(i) => i.saturating_add(1),
            Bound::Excluded(i) => *i,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start..end, usize::MAX).await.map_err(io::Error::other)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start..end, MAX_READ_BYTES).await.map_err(io::Error::other)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.contents.lock().vote)
    }
}

impl RaftLogStorage<TypeConfig> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let contents = self.contents.lock();
        Ok(LogState { last_purged_log_id: contents.purged, last_log_id: contents.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.write(|done| Write::Vote(vote_to_proto(vote), done)).await.map_err(io::Error::other)?;
        self.contents.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.contents.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.contents.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut encoded = Vec::new();
        let committed = {
            let mut contents = self.contents.lock();
            for entry in entries {
                encoded.push(entry_to_proto(&entry));
                self.bytes.fetch_add(entry_size(&entry), Ordering::Relaxed);
                contents.entries.push_back(entry);
            }
            contents.committed.as_ref().map(log_id_to_proto)
        };
        self.send(Write::Append(encoded, committed, callback)).map_err(io::Error::other)
    }

    async fn truncate_after(&mut self, last_kept: Option<LogId>) -> io::Result<()> {
        let first_dropped = {
            let mut contents = self.contents.lock();
            // The log's files record the first entry that is discarded.
            let first_dropped = contents.sizes().rev().take_while(|(id, _)| id.index >= last_kept.next_index()).last();
            let Some((first_dropped, _)) = first_dropped else { return Ok(()) };
            contents.truncate(first_dropped.index);
            self.recount(&contents);
            first_dropped
        };
        self.write(|done| Write::Truncate(log_id_to_proto(&first_dropped), done)).await.map_err(io::Error::other)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        // Entries are deleted only once a snapshot on disk covers them, in whichever order openraft asks for the two.
        if self.durable.wait_for(|index| *index >= Some(log_id.index)).await.is_err() {
            return Err(io::Error::other("snapshot install failed; the log was not purged"));
        }
        {
            let mut contents = self.contents.lock();
            contents.purge(log_id);
            self.recount(&contents);
        }
        self.write(|done| Write::Purge(log_id_to_proto(&log_id), done)).await.map_err(io::Error::other)
    }
}
