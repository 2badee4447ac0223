//! Bootstraps a new cluster and its first leader.
use std::time::Duration;

use trireme_proto::raft::v1 as pb;
use trireme_proto::raft::v1::command::Op;

use super::Node;
use crate::error::{Error, Result};

impl Node {
    /// Bootstraps a new cluster, unless this member has been part of one, joins one or is not admitted yet.
    pub(crate) async fn initialize(&self) -> Result<()> {
        if !self.0.settings.bootstraps || !self.may_vote() {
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
        let mut known = (None, 0);
        loop {
            let Ok(now) = metrics.wait_for(|m| (m.current_leader, m.vote.leader_id.term) != known).await.map(|m| {
                let name = |id: u64| m.membership_config.membership().get_node(&id).map(|node| node.name.clone());
                (m.current_leader, m.vote.leader_id.term, m.current_leader.and_then(name))
            }) else {
                return;
            };
            if let Some(leader) = &now.2 {
                metrics::counter!("etcd_server_leader_changes_seen_total").increment(1);
                tracing::info!(leader, term = now.1, "leader elected");
            } else if known.0.is_some() {
                tracing::warn!(term = now.1, "there is no leader");
            }
            known = (now.0, now.1);
        }
    }

    /// Proposes the incarnation of a new cluster.
    pub(super) async fn found(self) {
        let mut views = self.0.outlet.views.clone();
        loop {
            if !views.borrow_and_update().state.incarnation.is_empty() {
                return;
            }
            if self.cluster_status().leads {
                let incarnation = uuid::Uuid::new_v4().to_string();
                let _ = self.propose(Op::Founding(pb::Founding { incarnation })).await;
            }
            let _ = tokio::time::timeout(Duration::from_millis(200), views.changed()).await;
        }
    }
}
