//! Frees the versions that a compaction has made obsolete.
//!
//! The state machine frees a bounded number of them whenever it applies entries, and nothing else can wake it. A full
//! store gets no writes, so a member that has versions left to free proposes commands that change nothing.

use std::time::Duration;

use trireme_proto::etcdserverpb::AlarmRequest;
use trireme_proto::etcdserverpb::alarm_request::AlarmAction;
use trireme_proto::raft::v1::command::Op;

use crate::error::Result;
use crate::raft::Node;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Finishes every compaction on this member.
pub(crate) async fn run(node: Node) {
    loop {
        // Waiting on the views would wake a second thread for every write.
        while !node.view().state.needs_trim() {
            node.feed().needs_trim.notified().await;
        }
        if let Err(error) = finish(&node).await {
            tracing::debug!(%error, "failed to free compacted versions; retrying");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns once this member has freed all compacted versions.
pub(crate) async fn finish(node: &Node) -> Result<()> {
    // Members of every release can apply this command, and no alarm rejects it.
    let no_change = AlarmRequest { action: AlarmAction::Get as i32, ..AlarmRequest::default() };
    while node.view().state.needs_trim() {
        node.propose(Op::Alarm(no_change)).await?;
    }
    Ok(())
}
