//! The owner of a running machine. It carries out the plan that `trireme up`, `join` or `node` has stored, and every later
//! change to the machine.
//!
//! | module | concern |
//! |---|---|
//! | `supervisor` | the actor that adopts, restarts and replaces processes |
//! | `operations` | the gRPC API on the Unix socket, and the task that follows the cluster's specification |
//! | `backups` | the actor that takes scheduled backups |
//! | `actors` | reports the agent's actors to the API server |
//! | `watch` | notices a new plan, and changes to the specification |
//! | `logs`, `certificates` | rotation and renewal |
//! | `upkeep` | restores firewall rules and images |
//! | `failover` | the balancer of a joined node, and the virtual addresses of the control plane |
//! | `peers` | compares generations with the other machines of the control plane, over gRPC |
//! | [`systemd`] | notifications to the service manager |
//!
//! The pid files and the plan's file are in `trireme-machine`, and the operations themselves in `trireme-lifecycle`.
//!
//! Invariants:
//! - No process depends on the agent: each has its own process group and writes its own log. The next agent adopts it.
//! - The agent stops a process only to replace it, or because a newer generation of the cluster exists.
//! - An agent without a plan exits and leaves the processes alone, so a state directory can be moved or deleted.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test removes its own files"))]

mod actors;
mod backups;
mod certificates;
mod failover;
mod logs;
mod operations;
mod peers;
mod run;
mod supervisor;
pub mod systemd;
mod upkeep;
mod watch;

pub use run::{Exit, run};
