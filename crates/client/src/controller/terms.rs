//! The shards that a controller is working on. A term lasts from the informers' sync until the lease is lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::claims::Holdings;
use crate::key::ObjectKey;

/// A shard and its epoch.
pub(super) type Shard = (u32, i64);

pub(super) struct Terms {
    /// The holdings that the shards belong to.
    held: Arc<Holdings>,
    open: BTreeMap<u32, Term>,
}

/// A shard in which work is running.
#[derive(Debug, Clone)]
pub(super) struct Term {
    pub(super) shard: u32,
    pub(super) epoch: i64,
    /// Cancelled when the term ends.
    pub(super) ended: CancellationToken,
}

impl Default for Terms {
    fn default() -> Self {
        Self { held: Arc::new(Holdings::new(1, [])), open: BTreeMap::new() }
    }
}

impl Terms {
    /// Applies new holdings, and ends the terms of lost shards. Returns whether there were any.
    pub(super) fn hold(&mut self, held: Arc<Holdings>) -> bool {
        let renumbered = self.held.shards() != held.shards();
        let lost = self.open.extract_if(.., |shard, term| renumbered || held.epoch(*shard) != Some(term.epoch));
        let lost: Vec<Term> = lost.map(|(_, term)| term).collect();
        lost.iter().for_each(|term| term.ended.cancel());
        self.held = held;
        !lost.is_empty()
    }

    /// The held shards that have no term yet.
    pub(super) fn missing(&self) -> Vec<Shard> {
        self.held.iter().filter(|(shard, _)| !self.open.contains_key(shard)).collect()
    }

    /// Starts a term unless the shard has one, and returns it.
    pub(super) fn begin(&mut self, (shard, epoch): Shard) -> Term {
        self.open.entry(shard).or_insert_with(|| Term { shard, epoch, ended: CancellationToken::new() }).clone()
    }

    /// The term of a key's shard, if there is one.
    pub(super) fn of(&self, key: &ObjectKey) -> Option<&Term> {
        self.open.get(&self.held.shard_of(key.place()))
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }
}
