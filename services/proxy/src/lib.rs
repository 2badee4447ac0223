//! Replaces kube-proxy: implements Services on a node, as nftables or iptables rules.
//!
//! `model` turns Services and EndpointSlices into service ports with endpoints, and [`plan`] turns those into the
//! rules of either [`Mode`]. Both are pure. [`sync`] applies the difference to the kernel's rules, and [`conntrack`]
//! removes stale UDP entries. Only the Services that have changed are planned again. Each IP family has its own plan
//! and its own rules.
//!
//! One supervised actor owns the [`sync::Syncer`]. Another runs it after each change, at most once per
//! `--nftables-min-sync-period`, and has it compare the kernel's rules with its own every `--nftables-sync-period`.
//!
//! Invariants:
//! - Each table changes in one transaction, which does not affect established connections.
//! - The rules stay when the process exits, so Services keep working. `--cleanup` removes them.
//! - The proxy changes only its own table or chains, the jumps to those chains, and its Services' stale UDP entries.

mod actor;
mod affinity;
mod catalog;
mod config;
mod conntrack;
mod entry;
mod error;
mod family;
mod family_rules;
mod health_check;
mod iptables;
mod localhost;
mod mode;
mod model;
mod nft;
mod plan;
mod programming_latency;
mod ruleset;
mod run;
mod schedule;
mod sync;
mod tamper;
#[cfg(test)]
mod tests;
mod tool;
mod usable_endpoints;

pub use config::Args;
pub use entry::main;

use error::Error;
use mode::Mode;
