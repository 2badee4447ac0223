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

    /// Logs leader changes.
    pub(super) async fn log_leader_changes(self) {
        let mut metrics = self.raft().server_metrics();
        let mut last = (None, 0);
        loop {
            let Ok(current) = metrics.wait_for(|m| (m.current_leader, m.vote.leader_id.term) != last).await.map(|m| {
                let name = |id: u64| m.membership_config.membership().get_node(&id).map(|node| node.name.clone());
                (m.current_leader, m.vote.leader_id.term, m.current_leader.and_then(name))
            }) else {
                return;
            };
            if let Some(leader) = &current.2 {
                metrics::counter!("etcd_server_leader_changes_seen_total").increment(1);
                tracing::info!(leader, term = current.1, "leader elected");
            } else if last.0.is_some() {
                tracing::warn!(term = current.1, "there is no leader");
            }
            last = (current.0, current.1);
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
