//! Runs the agent, in this process or in the background, and hands plans to it.

use std::{
    os::unix::process::CommandExt as _,
    path::Path,
    process::Command,
    sync::mpsc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use nix::sys::signal::Signal;
use trireme_agent::{Exit, NAME};
use trireme_cluster::{Plan, Process, ReadinessCheck};
use trireme_machine::{
    host::systemd,
    process::{POLL_INTERVAL, Processes, pid},
    state::{StateDir, lock},
    teardown,
};

use crate::terminal;

/// How long the agent may take to start, and to stop every outdated process.
const APPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long an agent that systemd has started may take to write its pid file.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the agent in this process, and `prepare` beside it. A failure of `prepare` ends the agent.
pub(crate) fn run(
    processes: &Processes,
    prepare: impl FnOnce() -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<(Exit, anyhow::Result<()>)> {
    let _lock = lock::try_acquire(&processes.directory())?.context("the agent is already running")?;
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
            let error = Command::new(&binary).arg("--state-dir").arg(state.root()).exec();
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
            && processes.running().is_ok_and(|names| !names.is_empty() && !names.contains(&NAME.into()))
    };
    let Some(state) = StateDir::existing(directory).filter(is_unsupervised) else { return Err(error) };
    eprintln!("warning: keeping the previous settings: {}", terminal::sanitize(&format!("{error:#}")));
    serve(&state, || {
        trireme_agent::systemd::notify("READY=1");
        Ok(())
    })
}

/// Waits until the agent has the plan of this revision, and has stopped the processes that do not match it. If
/// `may_start`, starts an agent in the background unless one is running.
pub(crate) fn wait_until_applied(state: &StateDir, revision: u32, may_start: bool) -> anyhow::Result<()> {
    let (processes, started) = (state.processes(), Instant::now());
    // The first may be exiting already.
    let mut starts_left = if may_start { 2 } else { 0 };
    while !processes.status().is_some_and(|status| status.revision == revision && !status.is_replacing) {
        if may_start && processes.pid(NAME).is_none() {
            ensure!(starts_left > 0, "the agent exited; {}", processes.log_tail(NAME));
            starts_left -= 1;
            start_agent(state)?;
        }
        if started.elapsed() > APPLY_TIMEOUT {
            bail!("the agent has not applied the changes after {} s", APPLY_TIMEOUT.as_secs());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn start_agent(state: &StateDir) -> anyhow::Result<()> {
    let processes = state.processes();
    let Plan { agent, processes: planned, .. } = processes.plan().context("the plan was removed")?;
    if systemd::can_run_agent() {
        let (result, started) = (systemd::start_agent(state, &agent.binary.canonicalize()?), Instant::now());
        while result.is_ok() && started.elapsed() < START_TIMEOUT && processes.pid(NAME).is_none() {
            std::thread::sleep(POLL_INTERVAL);
        }
        if let Err(error) = result {
            eprintln!("warning: failed to register with systemd; run `trireme down` before rebooting: {error:#}");
        }
    }
    let arguments = ["--state-dir", &state.root().to_string_lossy()];
    let mut process = Process::new(NAME, agent.binary, &arguments, ReadinessCheck::Tcp(0));
    process.environment = planned.into_iter().next().map(|first| first.environment).unwrap_or_default();
    processes.start(&process)
}

/// Takes processes out of the agent's plan, so that they can be stopped for good.
pub(crate) fn withdraw(state: &StateDir, names: &[String]) -> anyhow::Result<()> {
    let processes = state.processes();
    let Some(mut plan) = processes.plan() else { return Ok(()) };
    plan.processes.retain(|process| !names.contains(&process.name));
    // This is no occasion to restart the others with a rebuilt binary.
    plan.processes.iter_mut().for_each(|process| process.is_retained = true);
    let revision = processes.submit(plan)?;
    processes.pid(NAME).map_or(Ok(()), |_| wait_until_applied(state, revision, false))
}

/// Submits the plan of a machine with one node. The node's services stay held until the returned function has called
/// `prepare`, which it does once containerd is ready.
pub(crate) fn submit_node<F>(
    processes: &Processes,
    plan: Plan,
    prepare: F,
) -> anyhow::Result<impl FnOnce() -> anyhow::Result<()> + Send + use<F>>
where
    F: FnOnce() -> anyhow::Result<()> + Send,
{
    let (runtimes, services): (Vec<_>, Vec<_>) =
        plan.processes.iter().cloned().partition(|process| matches!(process.ready, ReadinessCheck::Socket(_)));
    let was_running = !processes.running()?.is_empty();
    runtimes.iter().try_for_each(|runtime| processes.release(&runtime.name))?;
    services.iter().try_for_each(|service| processes.hold(&service.name))?;
    let (processes, revision) = (processes.clone(), processes.submit(plan)?);
    Ok(move || {
        let executor = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut result = Ok(());
        for runtime in &runtimes {
            // An outdated containerd is about to be replaced.
            let check = async || {
                let status = processes.status().filter(|status| status.revision == revision);
                ensure!(
                    status.is_none_or(|status| !status.is_replacing) && processes.drift(runtime).is_none(),
                    "restarting"
                );
                trireme_agent::probe::check(&runtime.ready).await
            };
            let ready =
                executor.block_on(crate::ready::poll_until(&runtime.name, &[], &processes, APPLY_TIMEOUT, check));
            result = result.and(ready);
        }
        match result.and_then(|()| prepare()) {
            // The node may have Pods.
            Err(error) if was_running => eprintln!("warning: {}", terminal::sanitize(&format!("{error:#}"))),
            result => result?,
        }
        services.iter().try_for_each(|service| processes.release(&service.name))?;
        processes.wake_agent()
    })
}
