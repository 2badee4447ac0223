//! The leases that a controller is working under. A term lasts from the informers' sync until the lease is lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::key::ObjectKey;
use crate::leases::{Grant, Holdings, LeaseId};

/// How a controller's keys are assigned to leases in a split shard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Granularity {
    /// Each key belongs to its part.
    #[default]
    Key,
    /// All keys stay with the shard's own lease.
    Namespace,
}

pub(super) struct Terms {
    granularity: Granularity,
    /// The holdings that the terms belong to.
    holdings: Arc<Holdings>,
    active: BTreeMap<LeaseId, Term>,
}

/// A lease under which work is running.
#[derive(Debug, Clone)]
pub(super) struct Term {
    pub(super) grant: Grant,
    /// Cancelled when the term ends.
    pub(super) ended: CancellationToken,
}

/// Matches the keys that belong to a set of leases.
pub(super) struct KeyFilter {
    granularity: Granularity,
    holdings: Arc<Holdings>,
    leases: Vec<LeaseId>,
}

// === impl Granularity ===

impl Granularity {
    fn lease_of(self, holdings: &Holdings, key: &ObjectKey) -> LeaseId {
        match self {
            Self::Key => holdings.lease_of(key),
            Self::Namespace => LeaseId::of_shard(holdings.shard_of(key.partition_key())),
        }
    }
}

// === impl Terms ===

impl Default for Terms {
    fn default() -> Self {
        Self::new(Granularity::default())
    }
}

impl Terms {
    pub(super) fn new(granularity: Granularity) -> Self {
        Self { granularity, holdings: Arc::new(Holdings::new(1, [])), active: BTreeMap::new() }
    }

    /// Applies new holdings, and ends the terms of lost leases. Returns whether there were any.
    pub(super) fn set_holdings(&mut self, holdings: Arc<Holdings>) -> bool {
        let renumbered = self.holdings.shards() != holdings.shards();
        let lost =
            self.active.extract_if(.., |id, term| renumbered || holdings.epoch_of(*id) != Some(term.grant.epoch));
        let lost: Vec<Term> = lost.map(|(_, term)| term).collect();
        lost.iter().for_each(|term| term.ended.cancel());
        self.holdings = holdings;
        !lost.is_empty()
    }

    /// The held leases that have no term yet.
    pub(super) fn pending_grants(&self) -> Vec<Grant> {
        self.holdings.grants().filter(|grant| !self.active.contains_key(&grant.id)).collect()
    }

    /// Starts a term unless the lease has one, and returns it.
    pub(super) fn begin(&mut self, grant: Grant) -> Term {
        self.active.entry(grant.id).or_insert_with(|| Term { grant, ended: CancellationToken::new() }).clone()
    }

    /// The term of a key's lease, if there is one.
    pub(super) fn get(&self, key: &ObjectKey) -> Option<&Term> {
        self.active.get(&self.granularity.lease_of(&self.holdings, key))
    }

    pub(super) fn len(&self) -> usize {
        self.active.len()
    }
}

// === impl KeyFilter ===

impl KeyFilter {
    pub(super) fn new(granularity: Granularity, holdings: Arc<Holdings>, terms: &[Term]) -> Self {
        Self { granularity, holdings, leases: terms.iter().map(|term| term.grant.id).collect() }
    }

    /// Matches the keys of all held leases.
    pub(super) fn all(granularity: Granularity, holdings: Arc<Holdings>) -> Self {
        let leases = holdings.grants().map(|grant| grant.id).collect();
        Self { granularity, holdings, leases }
    }

    /// Whether it covers this part of an object's shard.
    pub(super) fn covers_part_of(&self, object: &ObjectKey, part: u32) -> bool {
        self.leases.contains(&LeaseId { shard: self.holdings.shard_of(object.partition_key()), part: Some(part) })
    }

    pub(super) fn covers(&self, key: &ObjectKey) -> bool {
        self.leases.contains(&self.granularity.lease_of(&self.holdings, key))
    }

    /// Whether it covers any key of this object's shard. An object can queue the keys of other parts.
    pub(super) fn covers_shard_of(&self, object: &ObjectKey) -> bool {
        let shard = self.holdings.shard_of(object.partition_key());
        self.leases.iter().any(|id| id.shard == shard)
    }
}
