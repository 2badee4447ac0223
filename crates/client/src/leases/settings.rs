//! The settings of a shard lease, and the names of its records.

use std::sync::Arc;
use std::time::Duration;

use super::id::LeaseId;
use crate::clock::Clock;

/// The settings of a shard lease.
#[derive(Debug, Clone)]
pub struct Settings {
    pub(super) names: RecordNames,
    /// The shard count, unless the group already has one.
    pub(super) shards: u32,
    /// Only workers with the same value share shards.
    pub(super) controller_set: Arc<str>,
    /// The minimum number of keys for a shard to be split; 0 if this worker never splits.
    pub(super) split_threshold: u64,
    /// First part of the worker's identity, usually the host name.
    pub(super) host: String,
    /// The lease duration.
    pub(super) duration: Duration,
    /// The clock.
    pub(super) clock: Clock,
}

/// The maximum number of shards.
pub(super) const MAX_SHARDS: u32 = 4096;

/// The controller set of a worker that shares shards with no other.
pub(super) const EXCLUSIVE: &str = "alone";

/// The names of the lease records, which are Leases in kube-system.
#[derive(Debug, Clone)]
pub(super) enum RecordNames {
    /// One record with this name.
    Single(String),
    /// One record per lease: this prefix and the [`LeaseId`].
    Shards(String),
}

impl RecordNames {
    pub(super) fn group(&self) -> &str {
        match self {
            Self::Single(name) | Self::Shards(name) => name,
        }
    }

    pub(super) fn record(&self, id: LeaseId) -> String {
        match self {
            Self::Single(name) => name.clone(),
            Self::Shards(group) => format!("{group}-{id}"),
        }
    }

    pub(super) fn id(&self, record: &str) -> Option<LeaseId> {
        match self {
            Self::Single(name) => (name == record).then_some(LeaseId::of_shard(0)),
            Self::Shards(group) => LeaseId::parse(record.strip_prefix(group)?.strip_prefix('-')?),
        }
    }
}

impl Settings {
    /// A lease on a single shard that covers everything. Its record has this name, such as "trireme-scheduler-0".
    #[must_use]
    pub fn single(name: impl Into<String>, host: impl Into<String>) -> Self {
        Self::new(RecordNames::Single(name.into()), 1, host.into())
    }

    /// Leases on a share of this group's shards. The cluster's first worker fixes the shard count, and later ones
    /// ignore `shards`.
    #[must_use]
    pub fn sharded(group: impl Into<String>, shards: u32, host: impl Into<String>) -> Self {
        Self::new(RecordNames::Shards(group.into()), shards.clamp(1, MAX_SHARDS), host.into())
    }

    fn new(names: RecordNames, shards: u32, host: String) -> Self {
        Self {
            names,
            shards,
            controller_set: Arc::default(),
            split_threshold: 0,
            host,
            duration: Duration::from_secs(10),
            clock: Clock::system(),
        }
    }

    /// Shares only with workers that pass the same value, since a shard's holder does all the work in it. Other workers
    /// wait until the earlier ones have exited.
    #[must_use]
    pub fn controller_set(mut self, controllers: &str) -> Self {
        self.controller_set = controllers.into();
        self
    }

    /// Disables sharing: one worker holds everything, and the others stand by.
    #[must_use]
    pub fn exclusive(self) -> Self {
        self.controller_set(EXCLUSIVE)
    }

    /// Splits a shard among all workers if it has at least this many keys ([`super::ShardLease::set_shard_sizes`]) and
    /// more than one worker's share. With 0, the default, this worker splits none.
    ///
    /// A worker from a release without splitting would treat a split shard as unsplit, so it must use a different
    /// [`Self::controller_set`].
    #[must_use]
    pub fn split_threshold(mut self, keys: u64) -> Self {
        self.split_threshold = keys;
        self
    }

    /// Sets the lease duration.
    #[must_use]
    pub fn duration(mut self, duration: Duration) -> Self {
        self.duration = duration.max(Duration::from_millis(400));
        self
    }
}
