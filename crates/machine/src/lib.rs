//! One machine of a cluster: its files, its processes, its kernel objects and its images. The agent and the commands
//! share this crate, which knows nothing of other machines.
//!
//! | module | concern |
//! |---|---|
//! | [`state`] | the state directory and its locks |
//! | [`process`] | starts, finds, checks and stops the processes of a state directory |
//! | [`host`] | bridges, firewall rules, cgroups, sysctls, virtual addresses and systemd |
//! | [`images`] | the images that reach a node without a registry |
//! | [`planning`] | gathers the facts for `trireme-cluster`'s planner, and writes a plan's files |
//! | [`api`] | the client of the agent's socket |
//! | [`inventory`] | the files that list the nodes for the cloud-controller |
//! | [`notices`] | warnings for the user of a command |
//! | [`upkeep`] | restores the rules and images that a running machine has lost |
//! | [`removal`] | removes the directory trees that Trireme has created, and nothing else |
//! | [`teardown`] | stops everything, and reverts the changes to the host |
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test removes its own files"))]

pub mod api;
pub mod binaries;
pub mod errors;
pub mod host;
pub mod images;
pub mod inventory;
pub mod multicall;
pub mod notices;
pub mod planning;
pub mod process;
pub mod removal;
pub mod shell;
pub mod state;
pub mod teardown;
pub mod tilde;
pub mod upkeep;

/// A runtime for the requests of a command or an operation, on the calling thread.
pub fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}
