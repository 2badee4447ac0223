//! The leases that a controller is working under. A term lasts from the informers' sync until the lease is lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::key::ObjectKey;
use crate::leases::{Grant, Holdings, LeaseId};

/// What a controller's work is divided by in a split shard.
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
    held: Arc<Holdings>,
    open: BTreeMap<LeaseId, Term>,
}

/// A lease under which work is running.
#[derive(Debug, Clone)]
pub(super) struct Term {
    pub(super) grant: Grant,
    /// Cancelled when the term ends.
    pub(super) ended: CancellationToken,
}

/// The keys that some leases cover.
pub(super) struct KeyFilter {
    granularity: Granularity,
    held: Arc<Holdings>,
    leases: Vec<LeaseId>,
}

// === impl Granularity ===

impl Granularity {
    fn lease_of(self, held: &Holdings, key: &ObjectKey) -> LeaseId {
        match self {
            Self::Key => held.lease_of(key),
            Self::Namespace => LeaseId::of_shard(held.shard_of(key.place())),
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
        Self { granularity, held: Arc::new(Holdings::new(1, [])), open: BTreeMap::new() }
    }

    /// Applies new holdings, and ends the terms of lost leases. Returns whether there were any.
    pub(super) fn hold(&mut self, held: Arc<Holdings>) -> bool {
        let renumbered = self.held.shards() != held.shards();
        let lost = self.open.extract_if(.., |id, term| renumbered || held.epoch_of(*id) != Some(term.grant.epoch));
        let lost: Vec<Term> = lost.map(|(_, term)| term).collect();
        lost.iter().for_each(|term| term.ended.cancel());
        self.held = held;
        !lost.is_empty()
    }

    /// The held leases that have no term yet.
    pub(super) fn missing(&self) -> Vec<Grant> {
        self.held.grants().filter(|grant| !self.open.contains_key(&grant.id)).collect()
    }

    /// Starts a term unless the lease has one, and returns it.
    pub(super) fn begin(&mut self, grant: Grant) -> Term {
        self.open.entry(grant.id).or_insert_with(|| Term { grant, ended: CancellationToken::new() }).clone()
    }

    /// The term of a key's lease, if there is one.
    pub(super) fn of(&self, key: &ObjectKey) -> Option<&Term> {
        self.open.get(&self.granularity.lease_of(&self.held, key))
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }
}

// === impl KeyFilter ===

impl KeyFilter {
    pub(super) fn new(granularity: Granularity, held: Arc<Holdings>, terms: &[Term]) -> Self {
        Self { granularity, held, leases: terms.iter().map(|term| term.grant.id).collect() }
    }

    pub(super) fn covers(&self, key: &ObjectKey) -> bool {
        self.leases.contains(&self.granularity.lease_of(&self.held, key))
    }

    /// Whether it covers any key of this object's shard. An object can queue the keys of other parts.
    pub(super) fn covers_shard_of(&self, object: &ObjectKey) -> bool {
        let shard = self.held.shard_of(object.place());
        self.leases.iter().any(|id| id.shard == shard)
    }
}
