//! The parent of RootlessKit, which stays in the host's network and serves the namespaces from there.

use std::{ffi::OsString, fs, path::PathBuf, time::Duration};

use anyhow::Context as _;
use nix::sys::signal::Signal;
use tokio::{
    process::Command,
    signal::unix::{SignalKind, signal},
    time::sleep,
};
use trireme_machine::{binaries, process::pid, state::StateDir};
use trireme_service::tasks;

use super::{
    host_files::{self, Uplink},
    tunnel,
};

const UPDATE_INTERVAL: Duration = Duration::from_secs(2);

/// Runs RootlessKit's `command` line, and exits as it does.
pub(super) fn run(state: &StateDir, uplink: Uplink, command: &[OsString]) -> anyhow::Result<()> {
    // The holder links to these files as soon as it starts.
    let directory = host_files::directory(state);
    fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    host_files::update(&directory, uplink)?;

    trireme_machine::runtime()?.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        tunnel::serve(state)?;
        tasks::detach(keep_files_current(directory, uplink));

        // RootlessKit is killed if this process dies. The path of its directory leads through its working directory.
        let mut rootlesskit = Command::from(binaries::command("setpriv"));
        rootlesskit.args(["--pdeathsig", "KILL"]).args(command).current_dir(state.rootless_processes().root());
        let mut child = rootlesskit.spawn().context("cannot run setpriv")?;
        let id = child.id().context("RootlessKit has no pid")?.cast_signed();

        // A SIGTERM is only passed on, so that the tunnel keeps working while the cluster stops.
        loop {
            tokio::select! {
                status = child.wait() => super::exit_as(status?),
                _ = terminate.recv() => pid::send(id, Signal::SIGTERM)?,
            }
        }
    })
}

async fn keep_files_current(directory: PathBuf, uplink: Uplink) {
    let mut was_failing = false;
    loop {
        sleep(UPDATE_INTERVAL).await;

        // Only the first of several failures in a row is logged.
        let result = host_files::update(&directory, uplink);
        if let Err(error) = &result
            && !was_failing
        {
            eprintln!("failed to record the host's network: {error:#}");
        }
        was_failing = result.is_err();
    }
}
