//! Checks the heartbeats of the scheduler, the controllers, the proxies and the DNS servers in their Leases.

use jiff::Timestamp;

use crate::model::{Facts, Object};

/// The namespace of the components' Leases.
const NAMESPACE: &str = "kube-system";
/// The label that gives the role of a Trireme-specific Lease.
const ROLE_LABEL: &str = "trireme.dev/lease";
/// Seconds that a renewal may be late before its holder counts as unavailable.
const RENEWAL_TOLERANCE_SECS: i64 = 3;

/// A component that elects a leader.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Leader {
    Scheduler,
    Controllers,
    CloudController,
}

/// Whether the component has a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaderState {
    /// A leader renews its Lease.
    Alive,
    /// No leader has renewed it since then.
    Expired(Option<Timestamp>),
    /// There is no Lease, or the caller may not see it.
    Unknown,
}

impl Leader {
    fn lease_prefixes(self) -> [&'static str; 2] {
        match self {
            Self::Scheduler => ["kube-scheduler", "trireme-scheduler"],
            Self::Controllers => ["kube-controller-manager", "trireme-controllers"],
            Self::CloudController => ["cloud-controller-manager", "trireme-cloud-controller"],
        }
    }

    /// Whether the component has a leader.
    pub(crate) fn state(self, facts: &Facts) -> LeaderState {
        // One Trireme-specific Lease holds only the number of shards.
        let belongs_to_component = |lease: &&Object| {
            self.lease_prefixes().iter().any(|name| lease.name().starts_with(name))
                && lease.label(ROLE_LABEL) != "shards"
        };
        let records = leases(facts).filter(belongs_to_component);
        let states: Vec<LeaderState> = records.map(|record| holder_state(facts, record)).collect();
        if states.contains(&LeaderState::Alive) {
            return LeaderState::Alive;
        }
        let expired_at = |state: &LeaderState| if let LeaderState::Expired(at) = state { Some(*at) } else { None };
        states.iter().filter_map(expired_at).max().map_or(LeaderState::Unknown, LeaderState::Expired)
    }

    /// A sentence suffix that reports since when there has been no leader, or an empty string.
    pub(crate) fn outage_note(self, facts: &Facts) -> String {
        match self.state(facts) {
            LeaderState::Expired(at) => {
                format!("; its leader has not renewed its lease{}", crate::model::text::since_suffix(at))
            }
            LeaderState::Alive | LeaderState::Unknown => String::new(),
        }
    }
}

/// Whether only Trireme's controllers run in the cluster, without kube-controller-manager.
pub(crate) fn has_only_trireme_controllers(facts: &Facts) -> bool {
    let [upstream, trireme] = Leader::Controllers.lease_prefixes();
    let has = |name: &str| leases(facts).any(|lease| lease.name().starts_with(name));
    has(trireme) && !has(upstream)
}

fn leases(facts: &Facts) -> impl Iterator<Item = &Object> {
    facts.in_namespace("Lease", NAMESPACE)
}

/// Whether the holder of a leader Lease is alive. Trireme's workers renew a Lease of their own instead.
fn holder_state(facts: &Facts, record: &Object) -> LeaderState {
    let holder = record.text("/spec/holderIdentity");
    if holder.is_empty() {
        return LeaderState::Expired(record.time("/spec/renewTime"));
    }
    let is_worker =
        |lease: &&Object| lease.label(ROLE_LABEL) == "worker" && lease.text("/spec/holderIdentity") == holder;
    let worker = leases(facts).find(is_worker);
    if is_live(facts, worker.unwrap_or(record)) {
        return LeaderState::Alive;
    }
    // A worker that shut down cleanly has deleted its Lease, but the leader record still has its start time.
    let last = worker.or(Some(record).filter(|record| record.label(ROLE_LABEL).is_empty()));
    LeaderState::Expired(last.and_then(|lease| lease.time("/spec/renewTime")))
}

/// Whether the Lease was renewed within its duration.
fn is_live(facts: &Facts, lease: &Object) -> bool {
    let duration = lease.number("/spec/leaseDurationSeconds").unwrap_or(15);
    lease.time("/spec/renewTime").is_some_and(|at| facts.age(at) <= duration + RENEWAL_TOLERANCE_SECS)
}

/// The Leases of components that report which revision they have applied.
pub(crate) fn sync_leases<'a>(facts: &'a Facts, role: &'a str) -> impl Iterator<Item = &'a Object> {
    facts.with_label("Lease", NAMESPACE, (ROLE_LABEL, role))
}

/// How a proxy or DNS server lags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lag {
    /// It has not renewed its Lease since then.
    Expired(Option<Timestamp>),
    /// It has not yet applied a change made at that time.
    Behind(Timestamp),
}

/// A change made this many seconds or less before a renewal may still be in progress.
const IN_PROGRESS_SLACK_SECS: i64 = 5;
/// A healthy proxy or DNS server reports a change within this time.
const REPORT_TIMEOUT_SECS: i64 = 20;

/// Returns how a follower lags, or `None` if it has applied the current revisions of these objects.
pub(crate) fn lag(facts: &Facts, lease: &Object, objects: &[&Object]) -> Option<Lag> {
    let renewed = lease.time("/spec/renewTime");
    if !is_live(facts, lease) {
        return Some(Lag::Expired(renewed));
    }
    let synced: i64 = lease.annotation("trireme.dev/synced-revision").parse().ok()?;
    let missing = objects.iter().filter(|object| object.revision().is_some_and(|revision| revision > synced));
    let changed = missing.filter_map(|object| object.last_written()).min()?;
    let is_late =
        renewed?.duration_since(changed).as_secs() > IN_PROGRESS_SLACK_SECS || facts.age(changed) > REPORT_TIMEOUT_SECS;
    is_late.then_some(Lag::Behind(changed))
}
