//! The state machine: applies committed entries, publishes the results, and builds and installs snapshots.
//!
//! The state is in memory, and is restored at startup from the latest snapshot and the log after it. openraft's apply
//! task owns it; other tasks see [`View`]s and [`AppliedRevision`] revisions.
use std::io::{self, BufReader, Seek};
use std::path::Path;
use std::sync::Arc;

use futures::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use tokio::sync::{Notify, broadcast, watch};
use trireme_proto::raft::v1 as pb;
use trireme_service::tasks;
use trireme_telemetry::attributes::REVISION;

use super::execute;
use super::paced_file::PacedFile;
use super::snapshot_store::{DamagedSnapshot, DurableIndex, SnapshotStore};
use super::types::{Batch, LogId, Outcomes, Proposal, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use crate::data_dir::create_private;
use crate::error::{Error, Result};
use crate::mvcc::{Change, State};

/// How many revisions a consumer may lag before it must read them from a view.
const RECENT_REVISIONS: usize = 4096;
/// After a compaction, the number of revisions to trim with each batch.
const TRIM_BATCH_REVISIONS: usize = 2000;

/// An immutable copy of the state after a log entry.
#[derive(Debug, Clone, Default)]
pub(crate) struct View {
    /// The data.
    pub(crate) state: State,
    /// The index of the last applied entry.
    pub(crate) applied_index: u64,
}

/// An applied revision.
#[derive(Debug)]
pub(crate) struct AppliedRevision {
    /// The revision.
    pub(crate) revision: i64,
    /// Its changes, in transaction order.
    pub(crate) changes: Arc<[Change]>,
    /// The trace context of the apply span; empty if it is not traced.
    pub(crate) traceparent: Arc<str>,
}

/// The state machine's output channels.
#[derive(Debug, Clone)]
pub(crate) struct ChangeFeed {
    /// The latest view. A revision is sent to `recent` before it appears in a view.
    pub(crate) views: watch::Receiver<Arc<View>>,
    /// Revisions as they are applied.
    pub(crate) recent: broadcast::Sender<Arc<AppliedRevision>>,
    /// Notified after each view that has compacted versions left to free.
    pub(crate) needs_trim: Arc<Notify>,
}

/// The state machine.
pub(crate) struct StateMachine {
    state: State,
    applied: Option<LogId>,
    membership: StoredMembership,
    views: watch::Sender<Arc<View>>,
    recent: broadcast::Sender<Arc<AppliedRevision>>,
    needs_trim: Arc<Notify>,
    store: SnapshotStore,
    damaged: Vec<DamagedSnapshot>,
    /// The last entry in the log at startup. Spans up to it have already been emitted.
    traced_until: u64,
}

impl StateMachine {
    /// Loads the latest valid snapshot in a directory. The log must cover any later, damaged ones, which
    /// [`StateMachine::damaged`] lists.
    pub(crate) fn open(dir: &Path, cluster_id: u64) -> Result<(Self, ChangeFeed)> {
        let store = SnapshotStore::open(dir, cluster_id)?;
        let (state, meta, damaged) = store.load_newest()?;
        let applied = meta.last_log_id;
        let (views, views_rx) = watch::channel(Arc::new(view_of(&state, applied)));
        let recent = broadcast::Sender::new(RECENT_REVISIONS);
        let needs_trim = Arc::new(Notify::new());
        let feed = ChangeFeed { views: views_rx, recent: recent.clone(), needs_trim: needs_trim.clone() };
        let membership = meta.last_membership;
        Ok((Self { state, applied, membership, views, recent, needs_trim, store, damaged, traced_until: 0 }, feed))
    }

    /// The last applied entry.
    pub(crate) fn applied(&self) -> Option<LogId> {
        self.applied
    }

    /// Tracks how much of the log is covered by a snapshot on disk.
    pub(super) fn durable_index(&self) -> DurableIndex {
        self.store.durable_index()
    }

    /// Unreadable snapshots that are later than the loaded one, newest first.
    pub(crate) fn damaged_snapshots(&self) -> &[DamagedSnapshot] {
        &self.damaged
    }

    /// Sets the last index in the log at startup. Spans up to it have already been emitted.
    pub(crate) fn traced_until(self, traced_until: u64) -> Self {
        Self { traced_until, ..self }
    }

    fn apply_batch(&mut self, index: u64, batch: &Batch) -> Outcomes {
        Outcomes { results: batch.0.iter().map(|proposal| self.apply_one(index, proposal)).collect() }
    }

    /// Applies one command of the committed log entry at `index`, and announces the revision that it creates, if any.
    fn apply_one(&mut self, index: u64, proposal: &Proposal) -> Result<pb::Reply> {
        let command = execute::decode(&proposal.command).map_err(|e| Error::decode(format!("entry {index}"))(e))?;

        // An entry that is replayed from the log at startup had its span before the restart. An empty parent records none.
        let is_replayed = index <= self.traced_until;
        let mut span = crate::trace::apply_span(if is_replayed { "" } else { &proposal.traceparent });

        let (reply, changes) = execute::execute(&mut self.state, command, index)?;

        // Only a command that has changed a key creates a revision, which the watches and the bus publisher then receive.
        if let Some(changes) = changes {
            span.attribute(REVISION, self.state.revision);
            let applied = AppliedRevision {
                revision: self.state.revision,
                changes,
                traceparent: crate::trace::traceparent_of(&span),
            };
            // There may be no subscribers.
            let _ = self.recent.send(Arc::new(applied));
        }
        Ok(reply)
    }

    fn publish(&self) {
        self.views.send_replace(Arc::new(view_of(&self.state, self.applied)));
        if self.state.needs_trim() {
            self.needs_trim.notify_one();
        }
    }
}

fn view_of(state: &State, applied: Option<LogId>) -> View {
    View { state: state.clone(), applied_index: applied.map_or(0, |id| id.index) }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = tokio::fs::File;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    /// Applies committed log entries in order, on every member. An entry that this member proposed has a responder.
    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut responses = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied = Some(entry.log_id);
            let outcomes = match &entry.payload {
                EntryPayload::Normal(batch) => self.apply_batch(entry.log_id.index, batch),
                // A new leader appends an empty entry.
                EntryPayload::Blank => Outcomes::default(),
                // A snapshot must include the membership, so the state machine keeps the latest.
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                    Outcomes::default()
                }
            };
            responses.extend(responder.map(|responder| (responder, outcomes)));
        }

        // The versions that a compaction has made obsolete are freed a few at a time, so that no write waits for all.
        self.state.trim(TRIM_BATCH_REVISIONS);

        // Readers get one new view for all these entries.
        self.publish();

        // A client must find its write in the view, so the responses come last.
        for (responder, outcomes) in responses {
            responder.send(outcomes);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        SnapshotBuilder { state: self.state.clone(), meta, store: self.store.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: tokio::fs::File) -> io::Result<()> {
        let mut received = snapshot.into_std().await;
        let store = self.store.clone();
        let last = meta.last_log_id;
        let install = blocking(move || {
            let scratch = store.temp_path();
            let file = create_private(&scratch)?;
            received.rewind()?;
            io::copy(&mut BufReader::with_capacity(1 << 18, received), &mut PacedFile::new(&file))?;
            file.sync_all()?;
            let (state, _) = store.load(&scratch).map_err(|e| e.with_path(&scratch))?;
            store.commit(&scratch, last)?;
            Ok(state)
        });
        let installed = install.await.inspect_err(|error| tracing::error!(%error, "failed to install snapshot"));
        self.state = installed.map_err(io::Error::other)?;
        tracing::info!(revision = self.state.revision, "installed a snapshot from the leader");
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let store = self.store.clone();
        let newest = blocking(move || store.newest()?.map(|path| store.open_stored(&path)).transpose()).await;
        newest.map_err(io::Error::other)
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tasks::blocking(work).await?
}

/// Writes a point-in-time snapshot while the state machine continues.
pub(crate) struct SnapshotBuilder {
    state: State,
    meta: SnapshotMeta,
    store: SnapshotStore,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = tokio::fs::File;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (state, meta, store) = (self.state.clone(), self.meta.clone(), self.store.clone());
        let built = blocking(move || store.open_stored(&store.save(&state, &meta)?));
        built.await.map_err(io::Error::other)
    }
}
