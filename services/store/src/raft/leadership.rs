//! Reports changes of the leader: every member logs them, and the winner of an election records its span.

use std::time::SystemTime;

use openraft::async_runtime::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;

use super::Node;
use super::types::TypeConfig;

/// What a member knows of the leadership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Leadership {
    term: u64,
    leader: Option<u64>,
}

impl Leadership {
    /// A new member hears from the leader before it has the membership, and only that gives the leader's name.
    fn of(metrics: &RaftServerMetrics<TypeConfig>) -> Self {
        let leader = metrics.current_leader.filter(|id| metrics.membership_config.get_node(id).is_some());
        Self { term: metrics.vote.leader_id.term, leader }
    }
}

impl Node {
    /// Runs until Raft has shut down.
    pub(super) async fn report_leader_changes(self) {
        let mut metrics = self.raft().server_metrics();
        let mut last = Leadership::default();
        let mut old_leader = None;
        let mut leaderless_since = None;

        loop {
            let Ok(changed) = metrics.wait_until(|m| Leadership::of(m) != last).await else { return };
            let current = Leadership::of(&changed);
            let leader_name =
                current.leader.and_then(|id| changed.membership_config.get_node(&id)).map(|member| member.name.clone());

            let now = SystemTime::now();
            if let Some(leader) = leader_name {
                metrics::counter!("etcd_server_leader_changes_seen_total").increment(1);
                tracing::info!(leader, term = current.term, "leader elected");

                // A very short election may be over before this task has seen it start.
                let start = leaderless_since.take().unwrap_or(now);
                if current.leader == Some(self.id()) {
                    crate::trace::record_election(start..now, current.term, old_leader.as_deref(), &leader);
                }
                old_leader = Some(leader);
            } else {
                leaderless_since.get_or_insert(now);
                if last.leader.is_some() {
                    tracing::warn!(term = current.term, "there is no leader");
                }
            }
            last = current;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::raft::single_member;

    #[tokio::test]
    async fn a_leader_is_unknown_until_the_membership_lists_it() {
        let dir = tempfile::tempdir().unwrap();
        let node = single_member(dir.path()).await;
        let mut metrics = node.raft().server_metrics().borrow_watched().clone();
        assert_eq!(Leadership::of(&metrics).leader, Some(node.id()));

        metrics.membership_config = Arc::default();
        assert_eq!(Leadership::of(&metrics).leader, None);
    }
}
