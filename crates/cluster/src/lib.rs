//! Describes a cluster, and plans what each of its machines runs. No I/O.
//!
//! ```text
//! Spec (the user's choices) ─┐
//!                            ├─ plan() ─▶ Plan: processes, files, certificates
//! Machine (observed facts) ──┘
//! ```
//!
//! `trireme up`, `join` and `node` gather the facts and write the files, and the agent runs the processes. A new service
//! is one entry in [`COMPONENTS`].

mod address_range;
pub mod backup;
pub mod bus;
mod components;
pub mod containerd;
pub mod failover;
mod machine;
mod network;
mod node_paths;
mod pki;
mod plan;
mod planner;
mod replacements;
#[cfg(test)]
mod schema;
mod setting;
pub mod spec;
mod yaml;

pub use components::{COMPONENTS, Component, Port, SHARED_PORTS, Scope, cleanup_commands, ports, store_port_name};
pub use machine::{Container, ControlPlane, Machine, Member, Node, Role, Worker};
pub use node_paths::{CNI_CONFIGURATION, CniDirectories};
pub use plan::{AgentSettings, Plan, Process, ReadinessCheck, RequestedCertificate, keys_version, service_name};
pub use planner::plan;
pub use replacements::Replacements;
pub use setting::{Setting, rename_stored_flags};
pub use spec::Spec;
