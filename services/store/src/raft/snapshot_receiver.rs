//! Receives a snapshot from the leader and verifies it before Raft acts on it.
use std::io::{BufReader, Seek as _};

use tokio::fs::File;
use tokio::io::AsyncWriteExt as _;
use tonic::Streaming;
use trireme_proto::raft::v1 as pb;
use trireme_service::tasks;

use super::Node;
use super::types::{LogId, Snapshot, Vote, meta_from_proto, vote_from_proto};
use crate::data_dir::create_private;
use crate::error::{Error, Result};
use crate::mvcc::SnapshotReader;

impl Node {
    /// Installs a streamed snapshot and returns this member's vote. An incomplete transfer changes nothing.
    pub(super) async fn receive_snapshot(
        &self,
        first: pb::SnapshotChunk,
        mut rest: Streaming<pb::SnapshotChunk>,
    ) -> Result<Vote> {
        let vote = vote_from_proto(first.vote.unwrap_or_default());
        let meta = meta_from_proto(first.meta.unwrap_or_default());
        let _guard = self.0.snapshot_lock.lock().await;
        let _paused = ElectionPause::new(self);
        let mut file = self.create_unlinked_file().await?;
        file.write_all(&first.data).await?;
        while let Some(chunk) = rest.message().await? {
            file.write_all(&chunk.data).await?;
        }
        file.flush().await?;
        // A cancelled stream ends like a complete one; only the file's digest distinguishes them.
        let verified = verify(file, meta.last_log_id).await;
        let file = verified.inspect_err(|error| tracing::warn!(%error, "discarded a received snapshot"))?;
        let snapshot = Snapshot { meta, snapshot: file };
        Ok(self.raft().install_full_snapshot(vote, snapshot).await.map_err(|_| Error::Stopped)?.vote)
    }

    /// A file that disappears when it is closed, whatever happens. The caller must hold `snapshot_lock`.
    async fn create_unlinked_file(&self) -> Result<File> {
        let path = self.0.settings.data_dir.join("snap/received.tmp");
        let create = move || {
            let file = create_private(&path)?;
            std::fs::remove_file(&path)?;
            Ok(File::from_std(file))
        };
        tasks::blocking(create).await?
    }
}

async fn verify(file: File, last: Option<LogId>) -> Result<File> {
    let mut file = file.into_std().await;
    let check = move || {
        file.rewind()?;
        let head = SnapshotReader::open(BufReader::with_capacity(1 << 20, &file))?.verify()?;
        if meta_from_proto(head.meta.unwrap_or_default()).last_log_id != last {
            return Err(Error::Corrupt("snapshot does not end at the announced entry".into()));
        }
        Ok(File::from_std(file))
    };
    tasks::blocking(check).await?
}

/// Stops this member from campaigning until dropped; it still votes. The leader sends it no heartbeats during a
/// transfer, and a new term would invalidate every transfer that outlasts the election timeout.
struct ElectionPause<'a>(&'a Node);

impl<'a> ElectionPause<'a> {
    fn new(node: &'a Node) -> Self {
        node.raft().runtime_config().elect(false);
        Self(node)
    }
}

impl Drop for ElectionPause<'_> {
    fn drop(&mut self) {
        self.0.raft().runtime_config().elect(self.0.can_vote());
    }
}
