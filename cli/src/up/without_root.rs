//! Starts an ordinary user's nodes: creates the namespaces, and repeats `up` inside them.

use std::time::Duration;

use anyhow::ensure;
use tokio::signal::unix::{SignalKind, signal};
use trireme_cluster::Spec;
use trireme_lifecycle::converge::{self, Selection};
use trireme_machine::{
    host, multicall,
    state::{LocalCluster, StateDir, lock},
};

use super::docker_login::DockerLogin;
use crate::{
    rootless::{self, Namespaces, checks},
    ui::{
        names,
        state_dir::{self, StateDirArg},
    },
};

const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);

/// Whether `up` has to be repeated in the namespaces. Nodes that were started with root stay root's.
pub(crate) fn is_needed(
    existing: Option<&StateDir>,
    stored: Option<&LocalCluster>,
    spec: &Spec,
    selection: &Selection,
) -> bool {
    let adds_nodes = spec.nodes > 0 && selection.is_any_on_node() && stored.is_none_or(|it| it.nodes.is_empty());
    !host::is_root() && (adds_nodes || existing.is_some_and(StateDir::is_rootless))
}

/// Exits as the repeated command does. With `is_foreground`, it first waits for a signal, and stops the cluster.
pub(crate) fn start(
    directory: &StateDirArg,
    spec: &Spec,
    selection: &Selection,
    login: &DockerLogin,
    is_foreground: bool,
) -> anyhow::Result<()> {
    converge::check_rootless(spec)?;
    let limits_warning = checks::check(|name| selection.has(name))?;
    if let Some(state) = StateDir::existing(directory.path()).filter(|state| !state.is_rootless()) {
        let flag = state_dir::flag(&state);
        ensure!(
            !rootless::is_running(&state)?,
            "adding nodes without root needs a restart; run `trireme down{flag}` first"
        );
    }
    directory.prepare(true)?;
    let state = StateDir::open(directory.path())?;
    // From here on, it counts as a state directory.
    multicall::link(state.root())?;
    let namespaces = Namespaces::open(&state)?;
    let lock = lock::acquire(state.root())?;
    if !namespaces.are_current()? {
        if rootless::is_running(&state)? {
            eprintln!(
                "note: restarting the cluster, because it was moved, upgraded, or has lost RootlessKit's sockets"
            );
        }
        namespaces.end()?;
        converge::reserve_host_ports(&state, spec, names::of(state.root()).is_none())?;
        namespaces.create(converge::choose_uplink(spec)?, limits_warning.as_deref())?;
        if let Some(note) = checks::logout_note().filter(|_| limits_warning.is_none() && !is_foreground) {
            eprintln!("note: {note}");
        }
    }
    login.store(&state)?;
    drop(lock);
    if !is_foreground {
        rootless::exit_as(namespaces.repeat_command()?);
    }
    trireme_machine::runtime()?.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut status = namespaces.repeat_command()?;
        while status.success() && rootless::is_running(&state)? {
            tokio::select! {
                _ = terminate.recv() => break,
                _ = interrupt.recv() => break,
                () = tokio::time::sleep(LIVENESS_INTERVAL) => {}
            }
        }
        if let Some(namespaces) = Namespaces::of(state.root())? {
            let stopped = namespaces.run(["down".as_ref(), "--state-dir".as_ref(), state.root().as_os_str()])?;
            status = if status.success() { stopped } else { status };
        }
        rootless::exit_as(status)
    })
}
