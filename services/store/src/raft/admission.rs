//! Decides when a member that started without data may take part in Raft.
//!
//! Raft assumes that a member never forgets a vote or an acknowledged entry. An empty member may be new, or its disk
//! may have been wiped, and only the others can tell: the membership records which members have started.
//!
//! - It is new if a quorum responds and none of them has such a record. It takes part at once, unless
//!   `--started-marker` shows that they have all been wiped.
//! - Otherwise it stays out until a leader is confirmed by a quorum without it. That leader is at least as recent as
//!   any that it voted for, so it accepts entries from that one or a later one, and votes again once it has caught up.
use std::collections::BTreeMap;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::Instant;
use tonic::Status;
use trireme_proto::raft::v1 as pb;
use trireme_service::tasks;

use super::discovery::{MembershipReport, PROBE_TIMEOUT};
use super::types::{Member, Vote};
use super::{Node, REQUEST_TIMEOUT, seed};
use crate::data_dir::{self, JOINING_FILE};
use crate::error::Result;

const RETRY_INTERVAL: Duration = Duration::from_millis(50);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The extent to which a member takes part in Raft.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Admission {
    /// It neither votes nor accepts entries.
    Waiting,
    /// It accepts entries from this leader and later ones, but does not vote.
    CatchingUp(Vote),
    Admitted,
}

impl Node {
    /// Whether this member may vote and campaign.
    pub(super) fn can_vote(&self) -> bool {
        *self.0.admission.lock() == Admission::Admitted
    }

    /// Checks that this member may accept entries or a snapshot from `leader`.
    pub(super) fn check_can_follow(&self, leader: &Vote) -> Result<(), Status> {
        self.check_needs_others()?;
        match *self.0.admission.lock() {
            Admission::Admitted => Ok(()),
            Admission::CatchingUp(confirmed) if *leader >= confirmed => Ok(()),
            _ => Err(Status::unavailable("the member has no data and is still joining")),
        }
    }

    /// Rejects the leaders and candidates that contact the only voter. They have been removed, or its disk is a copy from
    /// before they joined. It has then committed entries of its own, and mixing the two logs would corrupt its data.
    pub(super) fn check_needs_others(&self) -> Result<(), Status> {
        let is_only_voter = self.raft().metrics().borrow_watched().membership_config.voter_ids().eq([self.id()]);
        match is_only_voter && self.can_vote() {
            true => Err(Status::failed_precondition("the member is the only voter of its cluster")),
            false => Ok(()),
        }
    }

    /// Admits this member as soon as that is safe.
    pub(super) async fn admit_when_safe(self) {
        if self.can_vote() {
            return;
        }
        self.wait_until_safe().await;
        while let Err(error) = self.finish_admission().await {
            tracing::error!(%error, "failed to join the cluster; retrying");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    async fn wait_until_safe(&self) {
        let initial = &self.0.settings.members;
        let mut wiped = false;
        let mut next_report = Instant::now() + PROBE_TIMEOUT;
        loop {
            let reports = self.collect_reports(initial).await;
            if !wiped && reports.iter().any(|report| has_started(report, self.id())) {
                tracing::warn!("this member has lost its data; it does not vote until it has caught up");
                wiped = true;
            }
            let marker = self.0.settings.started_marker.as_ref().filter(|marker| marker.exists());
            if let Some(marker) = marker.filter(|_| Instant::now() >= next_report) {
                tracing::error!(
                    marker = %marker.display(),
                    "the cluster has had data, but no quorum has any; refusing to start an empty store. Put the data back \
                     or restore a backup. To start over, delete the marker"
                );
                next_report = Instant::now() + REPORT_INTERVAL;
            }
            let peers_listing_self = reports.iter().filter(|report| !omits_member(report, self.id())).count();
            if !wiped && marker.is_none() && peers_listing_self + 1 > initial.len() / 2 {
                return;
            }
            let mut members = initial.clone();
            members.extend(reports.iter().flat_map(|report| report.effective.nodes()).map(|(id, m)| (*id, m.clone())));
            if let Some((leader, index)) = self.confirmed_leader(&members).await {
                return self.catch_up(leader, index).await;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Finds a leader that a quorum confirms now, and its read index.
    async fn confirmed_leader(&self, members: &BTreeMap<u64, Member>) -> Option<(Vote, u64)> {
        let others = members.iter().filter(|(id, _)| **id != self.id());
        let mut attempts: FuturesUnordered<_> = others.map(|(id, member)| self.confirm_leader(*id, member)).collect();
        while let Ok(Some(attempt)) = tokio::time::timeout(PROBE_TIMEOUT, attempts.next()).await {
            if let Ok(leader) = attempt {
                return Some(leader);
            }
        }
        None
    }

    async fn confirm_leader(&self, id: u64, member: &Member) -> Result<(Vote, u64)> {
        let (mut client, cluster_id) = (self.0.peers.client(id, member)?, self.cluster_id());
        let read = client.read_index(pb::ReadIndexRequest { cluster_id }).await?.into_inner();
        // An ID that was derived from the flags is wrong for a member that was added later.
        let id = client.describe(pb::DescribeRequest { cluster_id }).await?.into_inner().id;
        Ok((Vote::new_committed(read.term, id), read.log_index))
    }

    async fn catch_up(&self, leader: Vote, index: u64) {
        *self.0.admission.lock() = Admission::CatchingUp(leader);
        // The first condition shows that a leader is sending entries, so it does not rely on acknowledgements from
        // before the data loss. The second fetches the entries that were committed with such acknowledgements.
        while self.wait_applied(index, Instant::now() + REQUEST_TIMEOUT).await.is_err()
            || self.read_index().await.is_err()
        {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        tracing::info!("this member has caught up");
    }

    async fn finish_admission(&self) -> Result<()> {
        let dir = self.0.settings.data_dir.clone();
        tasks::blocking(move || data_dir::remove_durably(&dir, JOINING_FILE)).await??;
        // A snapshot transfer pauses elections. Wait for it, so that they are not enabled in the middle of one.
        let _no_transfer = self.0.snapshot_lock.lock().await;
        *self.0.admission.lock() = Admission::Admitted;
        self.raft().runtime_config().elect(true);
        self.initialize().await
    }
}

/// Whether the reporting member knows that `id` once had data. This holds for all members of a restored cluster.
fn has_started(report: &MembershipReport, id: u64) -> bool {
    let is_restored = *report.effective.log_id() == Some(seed::log_id());
    is_restored || report.effective.membership().get_node(&id).is_some_and(Member::has_started)
}

/// Whether the reporting member has a membership without `id`.
fn omits_member(report: &MembershipReport, id: u64) -> bool {
    report.effective.log_id().is_some() && report.effective.membership().get_node(&id).is_none()
}
