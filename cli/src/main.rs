//! The `trireme` command: starts and stops a local cluster, generates its PKI, and diagnoses objects.
//!
//! ```text
//! trireme up       plans the services, hands them to the agent, writes a kubeconfig, applies the examples
//! trireme status   shows the health of the processes and nodes
//! trireme down     stops the cluster and preserves its data
//! trireme token    prints the command with which another machine joins
//! trireme join     makes this machine a node of a cluster
//! trireme leave    takes this machine out again; `remove` and `recover` do so for lost ones
//! trireme agent    keeps the processes of a machine running
//! trireme node     runs one node in the foreground, in its own container
//! trireme pki      generates only the keys and certificates
//! trireme envtest  stands in for the binaries of controller-runtime's envtest
//! trireme console  signs the user in to the web console
//! trireme dump     saves a cluster's logs, objects and diagnoses, without secrets
//! trireme why      explains which component is blocking an object, in any cluster
//! trireme trace    shows the trace of an object's latest change
//! trireme history  lists an object's changes and their users
//! trireme audit    lists API requests and their users
//! trireme plugins  installs the last four as kubectl plugins
//! ```
//!
//! All files of a cluster are in its state directory (`trireme_machine::state`). The names of host-wide kernel objects (bridges,
//! network namespaces, tables, cgroups) include the cluster's id.
#![allow(clippy::print_stderr, reason = "a command-line tool prints; standard output goes through `terminal::line`")]

mod admin;
mod agent;
mod audit;
mod backup;
mod cipher;
mod completions;
mod console;
mod container;
mod control_plane;
mod down;
mod dump;
mod envtest;
mod history;
mod images;
mod join;
mod kubeconfig;
mod membership;
mod node;
mod node_service;
mod output;
mod pki;
mod plugins;
mod ready;
mod relay;
mod remote;
mod requests;
mod restore;
mod rotate;
mod services;
mod shell;
mod status;
mod sudo;
mod supervise;
mod terminal;
mod tilde;
mod trace;
mod up;
mod version;
mod why;
mod worker;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use nix::sys::stat::{Mode, umask};

/// A Kubernetes-compatible cluster on this machine.
#[derive(Parser)]
#[command(name = "trireme", version = version::TEXT)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Starts a cluster on this host, or applies changes to it.
    Up(up::Options),
    /// Shows the health of a cluster's processes and nodes.
    Status(status::Options),
    /// Stops a cluster and removes its networks and mounts. Its data is preserved.
    Down(down::Options),
    /// Prints a cluster's kubeconfig, or merges it into yours.
    Kubeconfig(kubeconfig::Options),
    /// Manages the bootstrap tokens that other machines use to join.
    #[command(subcommand)]
    Token(join::tokens::Command),
    /// Makes this machine a node of an existing cluster, and optionally part of its control plane.
    Join(join::Options),
    /// Takes this machine out of its cluster.
    Leave(control_plane::remove::Leave),
    /// Takes another machine out of the cluster, such as one that was lost.
    Remove(control_plane::remove::Remove),
    /// Makes this machine the whole control plane, after the store has lost its quorum for good.
    Recover(control_plane::recover::Options),
    /// Replaces the cluster's CAs, signing key, encryption key and administrator's token while it runs.
    RotateKeys(rotate::Options),
    /// Runs a machine in the foreground, with its stored settings.
    Agent(agent::Options),
    /// Saves a running cluster's objects and keys in one file, once or on a schedule.
    Backup(backup::Options),
    /// Prepares a new cluster from a backup.
    Restore(restore::Options),
    /// Runs a node's services in the foreground, as the entry point of a node container.
    Node(node::Options),
    /// Runs `up --foreground`, as the entry point of the `cluster` image.
    #[command(hide = true)]
    Container(container::Options),
    /// Creates or renews the keys and certificates of a cluster.
    Pki(pki::Options),
    /// Manages container images without a registry.
    #[command(subcommand)]
    Image(images::Command),
    /// Explains what is blocking an object, or everything in a namespace, with evidence.
    Why(why::Options),
    /// Shows the distributed trace of an object's latest change.
    Trace(trace::Options),
    /// Lists the changes of an object, with user, diff and trace.
    History(history::Options),
    /// Lists requests to the API server.
    Audit(audit::Options),
    /// Saves a cluster's logs, objects, diagnoses, history and traces in a directory, without secrets.
    Dump(dump::Options),
    /// Prints and opens a one-time link to the web console.
    Console(console::Options),
    /// Prints a directory for KUBEBUILDER_ASSETS, with which controller-runtime's envtest runs on Trireme.
    #[allow(clippy::doc_markdown, reason = "this is help text")]
    Envtest(envtest::Options),
    /// Runs a component beside envtest's API server.
    #[command(hide = true)]
    EnvtestCompanion(envtest::api_server::Companion),
    /// Installs `why`, `trace`, `history` and `audit` as kubectl plugins.
    Plugins(plugins::Options),
    /// Prints a shell completion script.
    Completions(completions::Options),
    /// Relays the host's loopback services to nodes and Pods; started by `up`.
    #[command(hide = true)]
    Relay(relay::Options),
}

fn main() -> ExitCode {
    // Whatever the caller's umask, other users must not be able to change a cluster's files or replace its sockets.
    umask(umask(Mode::S_IWOTH) | Mode::S_IWOTH);
    if let Some(service) = services::invoked_service(agent::main, envtest::api_server::main) {
        return version::of_service(std::env::args_os())
            .map_or_else(service, |line| terminal::exit_code(terminal::line(line)));
    }
    trireme_service::list_flags_if_requested(<Cli as clap::CommandFactory>::command);
    let arguments = plugins::rewrite_arguments(std::env::args_os());
    let matches = tilde::expand_arguments(Cli::command()).get_matches_from(arguments);
    let result = match Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command {
        Command::Up(options) => up::run(&options),
        Command::Status(options) => match status::run(&options) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Command::Completions(options) => completions::run(&options, &Cli::command()),
        Command::Relay(options) => relay::run(&options),
        Command::Down(options) => down::run(&options, &matches),
        Command::Kubeconfig(options) => kubeconfig::run(&options),
        Command::Token(command) => join::tokens::run(&command),
        Command::Join(options) => join::run(&options),
        Command::Leave(options) => control_plane::remove::leave(&options),
        Command::Remove(options) => control_plane::remove::remove(&options),
        Command::Recover(options) => control_plane::recover::run(&options),
        Command::RotateKeys(options) => rotate::run(&options),
        Command::Agent(options) => agent::run(&options),
        Command::Backup(options) => backup::run(&options),
        Command::Restore(options) => restore::run(&options),
        Command::Node(options) => node::run(&options),
        Command::Container(options) => container::run(&options),
        Command::Image(command) => images::run(&command),
        Command::Pki(options) => pki::run(&options),
        Command::Why(options) => match why::run(&options) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Command::Trace(options) => trace::run(&options),
        Command::History(options) => history::run(&options),
        Command::Audit(options) => audit::run(&options),
        Command::Dump(options) => dump::run(&options),
        Command::Console(options) => console::run(&options),
        Command::Envtest(options) => envtest::run(&options),
        Command::EnvtestCompanion(options) => envtest::api_server::run_companion(&options),
        Command::Plugins(options) => plugins::run(&options),
    };
    terminal::exit_code(result)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn options_do_not_conflict() {
        super::Cli::command().debug_assert();
    }
}
