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
//! | [`teardown`] | stops everything, and reverts the changes to the host |
#![allow(clippy::print_stderr, reason = "warnings go to the user's terminal, or to the agent's log")]

pub mod binaries;
pub mod errors;
pub mod host;
pub mod images;
pub mod multicall;
pub mod planning;
pub mod process;
pub mod state;
pub mod teardown;

/// Prints a warning, which may quote a file or a server, without control characters.
fn warn(message: impl std::fmt::Display) {
    eprintln!("warning: {}", message.to_string().replace(char::is_control, " "));
}
