//! Runs the agent in this process.

use std::{os::unix::process::CommandExt as _, path::Path, sync::mpsc};

use anyhow::Context as _;
use nix::sys::{
    signal::Signal,
    stat::{Mode, umask},
};
use trireme_agent::Exit;
use trireme_machine::process::AGENT;
use trireme_machine::{
    binaries,
    host::systemd,
    process::{Processes, pid},
    state::{StateDir, lock},
    teardown,
};

use crate::ui::terminal;

/// Runs the agent in this process, and `prepare` beside it. A failure of `prepare` ends the agent.
pub(crate) fn run(
    processes: &Processes,
    prepare: impl FnOnce() -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<(Exit, anyhow::Result<()>)> {
    let _lock = lock::try_acquire(&processes.directory())?.context("the agent is already running")?;
    // As under systemd. With a stricter one, containerd creates files that only a container's root can read.
    umask(Mode::S_IWGRP | Mode::S_IWOTH);
    let (failed, failure) = mpsc::channel();
    let prepare = move || {
        if prepare().is_err_and(|error| failed.send(error).is_ok()) {
            let _own_process = pid::send(std::process::id().cast_signed(), Signal::SIGTERM);
        }
    };
    let exit = trireme_agent::run(processes, || drop(std::thread::spawn(prepare)))?;
    Ok((exit, failure.try_recv().map_or(Ok(()), Err)))
}

/// Like [`run`]. After SIGTERM or SIGINT it stops the processes and the Pods, and reverts the changes to the host.
pub(crate) fn serve(
    state: &StateDir,
    prepare: impl FnOnce() -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<()> {
    match run(&state.processes(), prepare)? {
        (Exit::Terminated, _) if let Ok(Some(successor)) = state.successor() => {
            eprintln!("trireme: {}", terminal::sanitize(&successor.explain()));
            teardown::stop(state).map(drop)
        }
        (Exit::Terminated, Ok(())) if systemd::is_restarting() => Ok(()),
        (Exit::Terminated, prepared) => prepared.and(teardown::stop(state).map(drop)),
        (Exit::Restart, _) => {
            let binary = state.processes().plan().context("the plan was removed")?.agent.binary;
            let error = binaries::plain_command(&binary).arg("--state-dir").arg(state.root()).exec();
            // An ordinary failure would make systemd stop the Pods. After a crash it only restarts the agent.
            eprintln!("trireme: failed to run {}: {error}", binary.display());
            std::process::abort()
        }
        _ => Ok(()),
    }
}

/// Handles a failure to plan a machine. If it is running without an agent, as after a crash or in a restart, this process
/// supervises the previous plan: the failure is no reason to stop the Pods.
pub(crate) fn resume(directory: &Path, error: anyhow::Error) -> anyhow::Result<()> {
    let is_unsupervised = |state: &StateDir| {
        let processes = state.processes();
        processes.plan().is_some()
            && processes.running().is_ok_and(|names| !names.is_empty() && !names.contains(&AGENT.into()))
    };
    let Some(state) = StateDir::existing(directory).filter(is_unsupervised) else { return Err(error) };
    eprintln!("warning: keeping the previous settings: {}", terminal::sanitize(&format!("{error:#}")));
    serve(&state, || {
        trireme_agent::systemd::notify("READY=1");
        Ok(())
    })
}
