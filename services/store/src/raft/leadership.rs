//! Reports changes of the leader: every member logs them, and the winner of an election records its span.

use std::time::SystemTime;

use openraft::async_runtime::WatchReceiver as _;

use super::Node;

/// What a member knows of the leadership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Leadership {
    term: u64,
    leader: Option<u64>,
}

impl Node {
    /// Runs until Raft has shut down.
    pub(super) async fn report_leader_changes(self) {
        let mut metrics = self.raft().server_metrics();
        let mut last = Leadership::default();
        let mut old_leader = None;
        let mut leaderless_since = None;

        loop {
            let changed = metrics.wait_until(|m| (m.current_leader, m.vote.leader_id.term) != (last.leader, last.term));
            let Ok((current, leader_name)) = changed.await.map(|m| {
                let node = m.current_leader.and_then(|id| m.membership_config.membership().get_node(&id));
                (Leadership { term: m.vote.leader_id.term, leader: m.current_leader }, node.map(|n| n.name.clone()))
            }) else {
                return;
            };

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
