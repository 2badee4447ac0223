//! `trireme`: brings a cluster up on this machine, stops it, makes its keys and certificates; tells what holds an object up.
//!
//! ```text
//! trireme up       every service as its own process, a kubeconfig, the examples
//! trireme status   the health of its processes and nodes
//! trireme down     stops them; the next `up` finds everything as it was
//! trireme token    prints the command with which another machine joins
//! trireme join     makes this machine a node of a cluster
//! trireme node     one node in the foreground, for a container of its own
//! trireme pki      the keys and certificates alone
//! trireme why      which component holds an object up, in any cluster
//! trireme trace    the newest apply of an object: who did what, and how long it took
//! trireme history  who changed an object, and how
//! trireme audit    who made which request
//! trireme plugins  makes kubectl plugins of the last four
//! ```
//!
//! Everything of one instance lies in its state directory (`state.rs`); names that the kernel keeps for all (bridges,
//! network namespaces, tables, cgroups) carry the instance's id.
#![allow(
    clippy::print_stderr,
    reason = "a command line tool speaks to its user; to standard output by `terminal::line`"
)]

mod access;
mod admin;
mod audit;
mod backup;
mod bus;
mod cgroup;
mod completions;
mod cri;
mod down;
mod faults;
mod history;
mod host;
mod images;
mod join;
mod lock;
mod manifests;
mod multicall;
mod node;
mod pki;
mod plugins;
mod process;
mod program;
mod ready;
mod relay;
mod request;
mod restore;
mod setting;
mod shell;
mod stages;
mod state;
mod status;
mod terminal;
mod trace;
mod up;
mod why;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// A Kubernetes-compatible cluster on this machine.
#[derive(Parser)]
#[command(name = "trireme", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Starts a cluster on this host, or the processes of it that are not running.
    Up(up::Options),
    /// Shows the health of a cluster's processes and nodes.
    Status(status::Options),
    /// Stops a cluster and removes its networks and mounts. Its data is preserved.
    Down(down::Options),
    /// Manages the bootstrap tokens with which other machines join.
    #[command(subcommand)]
    Token(join::tokens::Command),
    /// Makes this machine a node of an existing cluster.
    Join(join::Options),
    /// Runs the services of a joined node in the foreground.
    Agent(join::agent::Options),
    /// Saves a running cluster's objects and keys in one file, once or on a schedule.
    Backup(backup::Options),
    /// Prepares a new cluster from a backup.
    Restore(restore::Options),
    /// Runs a node's services in the foreground, as the entry point of a node container.
    Node(node::Options),
    /// Creates or renews the keys and certificates of a cluster.
    Pki(pki::Options),
    /// Manages container images without a registry.
    #[command(subcommand)]
    Image(images::command::Command),
    /// Explains which component is blocking an object, with evidence.
    Why(why::Options),
    /// Shows the distributed trace of an object's latest change.
    Trace(trace::Options),
    /// Lists the changes of an object, with user, diff and trace.
    History(history::Options),
    /// Lists requests to the API server.
    Audit(audit::Options),
    /// Installs `why`, `trace`, `history` and `audit` as kubectl plugins.
    Plugins(plugins::Options),
    /// Prints a shell completion script.
    Completions(completions::Options),
    /// Relays the host's loopback services to nodes and Pods; started by `up`.
    #[command(hide = true)]
    Relay(relay::Options),
}

fn main() -> ExitCode {
    if let Some(service) = multicall::invoked() {
        return service();
    }
    let result = match Cli::parse_from(plugins::arguments(std::env::args_os())).command {
        Command::Up(options) => up::run(&options),
        Command::Status(options) => match status::run(&options) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Command::Completions(options) => completions::run(&options, &<Cli as clap::CommandFactory>::command()),
        Command::Relay(options) => relay::run(&options),
        Command::Down(options) => down::run(&options),
        Command::Token(command) => join::tokens::run(&command),
        Command::Join(options) => join::run(&options),
        Command::Agent(options) => join::agent::run(&options),
        Command::Backup(options) => backup::run(&options),
        Command::Restore(options) => restore::run(&options),
        Command::Node(options) => node::run(&options),
        Command::Image(command) => images::command::run(&command),
        Command::Pki(options) => pki::run(&options),
        Command::Why(options) => why::run(&options),
        Command::Trace(options) => trace::run(&options),
        Command::History(options) => history::run(&options),
        Command::Audit(options) => audit::run(&options),
        Command::Plugins(options) => plugins::run(&options),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("trireme: {}", terminal::plain(&format!("{e:#}")));
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn no_two_options_are_in_each_others_way() {
        super::Cli::command().debug_assert();
    }
}
