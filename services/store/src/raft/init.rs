//! Bootstraps a new cluster and its first leader.
use std::time::Duration;

use trireme_proto::raft::v1 as pb;
use trireme_proto::raft::v1::command::Op;

use super::Node;
use crate::error::{Error, Result};

impl Node {
    /// Bootstraps a new cluster, unless this member is already initialized, is joining an existing cluster, or is not
    /// admitted yet.
    pub(crate) async fn initialize(&self) -> Result<()> {
        if !self.0.settings.is_initial_member || !self.can_vote() {
            return Ok(());
        }
        let raft = self.raft();
        if raft.is_initialized().await.map_err(Error::raft("failed to check whether the cluster is initialized"))? {
            return Ok(());
        }
        match raft.initialize(self.0.settings.members.clone()).await {
            Ok(()) => Ok(()),
            // The leader initialized this member first.
            Err(_) if raft.is_initialized().await.unwrap_or_default() => Ok(()),
            Err(error) => Err(Error::raft("failed to initialize the cluster")(error)),
        }
    }

    fn create_started_marker(&self) {
        if let Some(marker) = self.0.settings.started_marker.as_ref().filter(|marker| !marker.exists())
            && let Err(error) = std::fs::write(marker, "")
            && error.kind() != std::io::ErrorKind::ReadOnlyFilesystem
        {
            tracing::warn!(marker = %marker.display(), %error, "failed to record that the cluster has started");
        }
    }

    /// Proposes the incarnation of a new cluster.
    pub(super) async fn propose_incarnation(self) {
        let mut views = self.0.feed.views.clone();
        loop {
            if !views.borrow_and_update().state.incarnation.is_empty() {
                return self.create_started_marker();
            }
            if self.cluster_status().is_leader {
                let incarnation = uuid::Uuid::new_v4().to_string();
                let _ = self.propose(Op::Founding(pb::Founding { incarnation })).await;
            }
            let _ = tokio::time::timeout(Duration::from_millis(200), views.changed()).await;
        }
    }
}
