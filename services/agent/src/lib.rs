//! The supervisor of one machine's processes. It carries out the plan that `trireme up`, `join` or `node` has stored.
//!
//! | module | concern |
//! |---|---|
//! | [`pid`] | identifies and signals a process, whether or not it is a child |
//! | `processes` | starts, finds and stops the processes of a state directory |
//! | `control` | the files through which commands and the agent communicate |
//! | `supervisor` | the actor that adopts, restarts and replaces processes |
//! | [`probe`] | readiness checks |
//! | `logs`, `certificates` | rotation and renewal |
//! | `failover` | the balancer of a joined node, and the virtual addresses of the control plane |
//! | [`environment`], [`systemd`] | the variables that processes get; notifications |
//!
//! Invariants:
//! - No process depends on the agent: each has its own process group and writes its own log. The next agent adopts it.
//! - The agent stops a process only to replace it. The commands stop the others.
//! - An agent without a plan exits and leaves the processes alone, so a state directory can be moved or deleted.

mod certificates;
mod control;
pub mod environment;
mod failover;
mod logs;
pub mod pid;
pub mod probe;
mod processes;
mod run;
mod supervisor;
pub mod systemd;

pub use control::{ProcessStatus, Status};
pub use failover::{check_addresses, release_addresses, release_previous_addresses};
pub use processes::Processes;
pub use run::{Exit, run};

/// The agent's name among the processes.
pub const NAME: &str = "agent";
/// The interval at which commands poll.
pub const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(20);
