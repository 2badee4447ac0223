//! The `trireme` command: starts and stops a local cluster, generates its PKI, and diagnoses objects.
//!
//! The commands parse their options, call `trireme-lifecycle`, `trireme-inspect` or the agent, and print. No command imports
//! another; `layers.rs` tests that.
//!
//! | group | commands |
//! |---|---|
//! | `cluster` | `up`, `down`, `status`, `list`, `delete`, `config`, `kubeconfig`, `image`, `pki`, and the entry points `agent`, `node`, `container` and `relay` |
//! | `machines` | `token`, `join`, `leave`, `remove`, `recover`, `rotate-keys` |
//! | `backup` | `backup`, `restore` |
//! | `inspect` | `why`, `trace`, `history`, `audit`, `dump`, `console`, `plugins` |
//! | `dev` | `test`, `fork`, `envtest`, `backlog`, `completions` |
//! | `mcp` | `mcp` |
//! | `kind` | the wrapper of kubeadm in the node image for kind |
//!
//! The modules `rootless`, `ui` and `up` are below all groups.
//!
//! All files of a cluster are in its state directory (`trireme_machine::state`). The names of host-wide kernel objects (bridges,
//! network namespaces, tables, cgroups) include the cluster's id.
#![allow(clippy::print_stderr, reason = "a command-line tool prints; standard output goes through `terminal::line`")]
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test removes its own files"))]

mod backup;
mod cluster;
mod dev;
mod inspect;
mod kind;
#[cfg(test)]
mod layers;
mod machines;
mod mcp;
mod rootless;
mod services;
mod ui;
mod up;
mod version;

use std::{ffi::OsString, path::Path, process::ExitCode};

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use nix::sys::stat::{Mode, umask};

use self::ui::terminal;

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
    Up(cluster::up::Options),
    /// Shows the health of a cluster's processes and nodes.
    Status(cluster::status::Options),
    /// Stops a cluster and removes its networks and mounts. Its data is preserved.
    Down(cluster::down::Options),
    /// Lists your clusters on this host.
    List(cluster::list::Options),
    /// Stops a cluster, and deletes its data and its context.
    Delete(cluster::delete::Options),
    /// Prints the cluster's specification, or changes single fields of it.
    #[command(subcommand)]
    Config(cluster::config::Command),
    /// Prints a cluster's kubeconfig, or merges it into yours.
    Kubeconfig(cluster::kubeconfig::Options),
    /// Manages the bootstrap tokens that other machines use to join.
    #[command(subcommand)]
    Token(machines::tokens::Command),
    /// Makes this machine a node of an existing cluster, and optionally part of its control plane.
    Join(machines::join::Options),
    /// Takes this machine out of its cluster.
    Leave(machines::leave::Options),
    /// Takes another machine out of the cluster, such as one that was lost.
    Remove(machines::remove::Options),
    /// Makes this machine the whole control plane, after the store has lost its quorum for good.
    Recover(machines::recover::Options),
    /// Replaces the cluster's CAs, signing key, encryption key and administrator's token while it runs.
    RotateKeys(machines::rotate::Options),
    /// Runs a machine in the foreground, with its stored settings.
    Agent(cluster::agent::Options),
    /// Saves a running cluster's objects and keys in one file, once or on a schedule.
    Backup(backup::create::Options),
    /// Prepares a new cluster from a backup.
    Restore(backup::restore::Options),
    /// Runs a node's services in the foreground, as the entry point of a node container.
    Node(cluster::node::Options),
    /// Runs `up --foreground`, as the entry point of the `cluster` image.
    #[command(hide = true)]
    Container(cluster::container::Options),
    /// Creates or renews the keys and certificates of a cluster.
    Pki(cluster::pki::Options),
    /// Manages container images without a registry.
    #[command(subcommand)]
    Image(cluster::images::Command),
    /// Explains what is blocking an object, or everything in a namespace, with evidence.
    Why(inspect::why::Options),
    /// Shows the distributed trace of an object's latest change.
    Trace(inspect::trace::Options),
    /// Lists the changes of an object, with user, diff and trace.
    History(inspect::history::Options),
    /// Lists requests to the API server.
    Audit(inspect::audit::Options),
    /// Shows each service's actors with their mailboxes, rates and restarts, or crashes one.
    Actors(inspect::actors::Options),
    /// Saves a cluster's logs, objects, diagnoses, history and traces in a directory, without secrets.
    Dump(inspect::dump::Options),
    /// Prints and opens a one-time link to the web console.
    Console(inspect::console::Options),
    /// Serves the Model Context Protocol on standard input and output, for coding agents.
    Mcp(mcp::Options),
    /// Runs a server for tests, and checkpoints, resets, breaks or fast-forwards a cluster.
    #[command(subcommand)]
    Test(dev::test::Command),
    /// Runs a throwaway copy of a cluster, a checkpoint, a backup or a dump, without root.
    Fork(dev::fork::Options),
    /// Runs controller-runtime's envtest on Trireme, or prints a directory for KUBEBUILDER_ASSETS.
    #[allow(clippy::doc_markdown, reason = "this is help text")]
    Envtest(dev::envtest::Options),
    /// Gives the controller workers a backlog, and shows how fast they drain it.
    Backlog(dev::backlog::Options),
    /// Runs a component beside envtest's API server.
    #[command(hide = true)]
    EnvtestCompanion(dev::control_plane::companion::Options),
    /// Installs `why`, `trace`, `history` and `audit` as kubectl plugins.
    Plugins(inspect::plugins::Options),
    /// Prints a shell completion script.
    Completions(dev::completions::Options),
    /// Relays the host's loopback services to nodes and Pods; started by `up`.
    #[command(hide = true)]
    Relay(cluster::relay::Options),
    /// Holds the namespaces of a cluster without root; started by `up`.
    #[command(hide = true)]
    Rootless(rootless::holder::Options),
}

fn command() -> clap::Command {
    ui::help::group_commands(ui::names::add_option(Cli::command()))
}

/// Exits if the command line is invalid.
fn parse_arguments() -> anyhow::Result<Command> {
    let parse = |arguments: &[OsString]| {
        let matches = ui::arguments::expand_arguments(command()).try_get_matches_from(arguments);
        matches.unwrap_or_else(|error| version::exit(&error))
    };
    let arguments = inspect::plugins::rewrite_arguments(std::env::args_os());
    let matches = parse(&arguments);
    let matches = ui::names::rewrite(&matches, &arguments)?.map_or(matches, |arguments| parse(&arguments));
    Ok(Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command)
}

fn main() -> ExitCode {
    // Whatever the caller's umask, other users must not be able to change a cluster's files or replace its sockets.
    umask(umask(Mode::S_IWOTH) | Mode::S_IWOTH);
    if std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with("runc")) {
        return terminal::exit_code(rootless::runc::exec());
    }
    if let Some(service) = services::invoked_service(&[
        ("trireme-agent", cluster::agent::main),
        ("kube-apiserver", dev::envtest::api_server::main),
        ("etcd", dev::envtest::etcd::main),
        ("kubeadm", kind::main),
    ]) {
        return version::of_service(std::env::args_os())
            .map_or_else(service, |line| terminal::exit_code(terminal::line(line)));
    }
    trireme_service::list_flags_if_requested(command);
    let subcommand = match parse_arguments() {
        Ok(subcommand) => subcommand,
        Err(error) => return terminal::exit_code(Err(error)),
    };
    let result = match subcommand {
        Command::Up(options) => cluster::up::run(&options),
        Command::Status(options) => return terminal::own_exit_code(cluster::status::run(&options)),
        Command::Completions(options) => dev::completions::run(&options, &command()),
        Command::Relay(options) => cluster::relay::run(&options),
        Command::Down(options) => cluster::down::run(&options),
        Command::List(options) => cluster::list::run(&options),
        Command::Delete(options) => cluster::delete::run(&options),
        Command::Rootless(options) => rootless::holder::run(&options),
        Command::Config(command) => cluster::config::run(&command),
        Command::Kubeconfig(options) => cluster::kubeconfig::run(&options),
        Command::Token(command) => machines::tokens::run(&command),
        Command::Join(options) => machines::join::run(&options),
        Command::Leave(options) => machines::leave::run(&options),
        Command::Remove(options) => machines::remove::run(&options),
        Command::Recover(options) => machines::recover::run(&options),
        Command::RotateKeys(options) => machines::rotate::run(&options),
        Command::Agent(options) => cluster::agent::run(&options),
        Command::Backup(options) => backup::create::run(&options),
        Command::Restore(options) => backup::restore::run(&options),
        Command::Node(options) => cluster::node::run(&options),
        Command::Container(options) => cluster::container::run(&options),
        Command::Image(command) => cluster::images::run(&command),
        Command::Pki(options) => cluster::pki::run(&options),
        Command::Why(options) => return terminal::own_exit_code(inspect::why::run(&options)),
        Command::Trace(options) => inspect::trace::run(&options),
        Command::History(options) => inspect::history::run(&options),
        Command::Audit(options) => inspect::audit::run(&options),
        Command::Actors(options) => inspect::actors::run(&options),
        Command::Dump(options) => inspect::dump::run(&options),
        Command::Console(options) => inspect::console::run(&options),
        Command::Mcp(options) => mcp::run(&options),
        Command::Envtest(options) => return terminal::own_exit_code(dev::envtest::run(&options)),
        Command::EnvtestCompanion(options) => {
            return terminal::own_exit_code(dev::control_plane::companion::start(&options));
        }
        Command::Test(command) => return terminal::own_exit_code(dev::test::run(&command)),
        Command::Fork(options) => return terminal::own_exit_code(dev::fork::run(&options)),
        Command::Backlog(options) => dev::backlog::run(&options),
        Command::Plugins(options) => inspect::plugins::run(&options),
    };
    terminal::exit_code(result)
}

#[cfg(test)]
mod tests {
    #[test]
    fn options_do_not_conflict() {
        super::command().debug_assert();
    }
}
