//! A node's Pod network and NetworkPolicy enforcement.
//!
//! Once the Node has a Pod CIDR, the agent routes the other nodes' CIDRs to them, masquerades traffic that leaves the
//! Pod network, and writes a CNI configuration (`bridge`, `host-local` and `portmap`) for the container runtime.
//! [`plan`] is the pure planner, and [`system`] changes what differs on the node. [`policy`] filters the Pods' traffic.
//! Each IP family of the Node's Pod CIDRs has a plan of its own.
//!
//! There are two supervised actors: [`agent::Agent`] and [`policy::Enforcer`]. Each syncs when a watched object
//! changes, and every `--sync-period` to repair drift. At that period, `host_ports` also restores the rules of Pods'
//! host ports.
//!
//! Invariants:
//! - The CNI configuration is written last and atomically, after the routes, rules and policies are in place.
//! - Foreign routes and rules are left alone. The agent's own remain when it exits; `--cleanup` ([`cleanup`]) removes
//!   them.
//! - Traffic is encapsulated only where a plain route cannot work, unless `--encapsulation` says otherwise
//!   ([`overlay`]).

mod actor;
mod agent;
mod cleanup;
mod cni;
mod config;
mod entry;
mod error;
mod family;
mod host_ports;
mod overlay;
mod plan;
mod policy;
mod routes;
mod run;
mod system;
mod table;
#[cfg(test)]
mod tests;
mod trace;
mod vxlan;

pub use config::Args;
pub use entry::main;

use error::Error;
