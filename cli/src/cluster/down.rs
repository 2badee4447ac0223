//! `trireme down`: stops a cluster, one of its nodes, or some of its processes.

use anyhow::{Context as _, ensure};
use trireme_cluster::service_name;
use trireme_lifecycle::nodes;
use trireme_machine::{
    host::{self, systemd},
    process::AGENT,
    state::{STATE_DIR, StateDir, lock},
    teardown,
};

use crate::{
    rootless,
    ui::{
        kubeconfig,
        state_dir::{self, StateDirArg},
        terminal,
    },
};

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// State directory of the cluster.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
    /// Remove only this node from the cluster, such as node-3. Its Node is deleted and its Pods move; its files are
    /// kept.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Stop only these components or processes (comma-separated), such as scheduler or kubelet-2, until the next `up`.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', conflicts_with = "node")]
    only: Vec<String>,
    /// For a systemd unit's ExecStopPost: stop what the agent has left running, unless another agent follows.
    #[arg(long, hide = true)]
    unless_restarting: bool,
}

/// Stops the cluster. Its data stays for the next `up`.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let directory = options.state_dir.path();
    state_dir::check_access(directory)?;
    rootless::enter(directory)?;
    let existing = StateDir::existing(directory);
    let no_cluster = || format!("there is no cluster in {}", directory.display());
    let _lock = match &existing {
        _ if options.unless_restarting && (existing.is_none() || systemd::will_restart()) => return Ok(()),
        // Unless another agent or command is in charge, or the agent has stopped everything.
        Some(state) if options.unless_restarting => match lock::try_acquire(state.root())? {
            Some(lock) if state.processes().pid(AGENT).is_none() && state.processes().any_started_here()? => Some(lock),
            _ => return Ok(()),
        },
        Some(state) if state.is_joined_node() => {
            let hint =
                "this node is running; stop it with `systemctl stop trireme-node`, or by stopping `trireme agent`";
            Some(lock::try_acquire(state.root())?.context(hint)?)
        }
        Some(state) => Some(lock::acquire(state.root())?),
        None => None,
    };
    if let Some(name) = &options.node {
        return terminal::line(nodes::remove(&existing.with_context(no_cluster)?, name)?);
    }
    if !options.only.is_empty() {
        return stop_only(&existing.with_context(no_cluster)?, &options.only);
    }
    // The processes of a deleted directory may still be running.
    let state = existing.map_or_else(|| options.state_dir.deleted(), Ok)?;
    let note = if state.root().is_dir() { "" } else { " (no such directory)" };
    let root = terminal::sanitize(&state.root().display().to_string());
    let stopped = teardown::stop(&state)? + rootless::clean_up(&state)?;
    terminal::line(match stopped {
        0 => format!("No cluster is running in {root}{note}."),
        1 => format!("Stopped 1 process of the cluster in {root}{note}."),
        count => format!("Stopped {count} processes of the cluster in {root}{note}."),
    })?;
    if stopped > 0 || host::rootless::is_inside() {
        return Ok(());
    }
    let is_intended = !options.state_dir.is_default() || state.is_joined_node() || state.cluster()?.is_some();
    report_current_cluster(is_intended)
}

/// After nothing was stopped, names the running cluster that kubectl uses. That is an error unless the user intended
/// another directory, because the user then most likely meant this cluster.
fn report_current_cluster(is_other_intended: bool) -> anyhow::Result<()> {
    let Some(running) = kubeconfig::running_cluster() else { return Ok(()) };
    let option = terminal::sanitize(&state_dir::option(running.root()));
    let hint =
        format!("the cluster of kubectl's current context is still running; stop it with `trireme down {option}`");
    ensure!(is_other_intended, hint);
    eprintln!("note: {hint}");
    Ok(())
}

fn stop_only(state: &StateDir, wanted: &[String]) -> anyhow::Result<()> {
    let processes = state.processes();
    let matches = |name: &str, wanted: &str| name != AGENT && (name == wanted || service_name(name) == wanted);
    let mut names = processes.expected()?;
    for wanted in wanted {
        let is_known = names.iter().any(|name| matches(name, wanted));
        ensure!(is_known, "the agent runs no process named {wanted:?}; `trireme status` lists them");
    }
    names.retain(|name| wanted.iter().any(|wanted| matches(name, wanted)));
    names.iter().try_for_each(|name| processes.hold(name))?;
    processes.stop(&names)?;
    terminal::line(format_args!("Stopped {} until the next `trireme up`.", names.join(", ")))
}
