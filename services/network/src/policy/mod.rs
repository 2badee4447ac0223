//! NetworkPolicy enforcement.
//!
//! `cache` watches the objects, `plan` decides what each Pod of this node may do, `nft` renders that as one nftables
//! table, and the [`Enforcer`] replaces the table in one transaction. `plan` and `nft` are pure.
//!
//! Invariants:
//! - While the cluster has a policy for a direction, a local address that belongs to no known Pod is blocked in that
//!   direction: the agent learns of a Pod's address only after the Pod has it.
//! - A cluster without policies has no table, and its agents watch neither Pods nor Namespaces.

mod cache;
mod enforcer;
mod nft;
mod plan;
mod run;

pub(crate) use enforcer::remove_table;
pub(crate) use run::Controller;
#[cfg(test)]
pub(crate) use {enforcer::Enforcer, plan::Snapshot};
