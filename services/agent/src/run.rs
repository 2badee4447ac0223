//! The entry point: follows the stored plan until a signal or the plan's removal.

use std::{collections::BTreeSet, io, path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use clap::Parser;
use nix::sys::signal::Signal;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
};
use trireme_cluster::{AgentSettings, Process, ReadinessCheck};
use trireme_machine::process::AGENT;
use trireme_machine::{
    host::virtual_addresses,
    process::{
        FileId, Processes, Status,
        control::{self, Submission},
        pid::Handle,
        probe,
    },
    state::StateDir,
};
use trireme_service::{
    CommonArgs, Context, Launcher,
    health::{Flag, Scope},
    tasks::OnPanic,
};

use crate::{
    actors, backups, certificates, failover, logs,
    operations::Operations,
    peers::{self, Meetings},
    supervisor::{Outcome, Reconcile, Supervisor},
    systemd, upkeep,
    watch::{PLAN_FILES, Watch},
};

/// How long the responses of the last operations get to reach their callers, before a restart.
const RESPONSE_TIME: Duration = Duration::from_millis(200);
/// The running binary, even if its file was replaced.
const OWN_BINARY: &str = "/proc/self/exe";

/// Why the agent returned. In every case the processes are still running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// It received SIGTERM or SIGINT, or met a newer generation of the cluster.
    Terminated,
    /// It received SIGHUP, or its binary or settings in the plan changed.
    Restart,
    /// The plan was removed, or the state directory was moved.
    Dismissed,
}

#[derive(Parser)]
struct Defaults {
    #[command(flatten)]
    common: CommonArgs,
}

/// Supervises the plan that is stored in the state directory. `on_start` is called once signals are handled.
///
/// # Errors
/// There is no plan, or the agent failed to start.
pub fn run(processes: &Processes, on_start: impl FnOnce() + Send) -> anyhow::Result<Exit> {
    let version = FileId::of(&processes.plan_file()).ok();
    let submission = processes.submission()?.context("there is nothing to run; start the cluster with `trireme up`")?;
    trireme_lifecycle::supervision::become_agent();
    let mut args = Defaults::try_parse_from([AGENT])?.common;
    args.otlp_endpoint = submission.plan.agent.otlp.clone().or(args.otlp_endpoint);
    args.worker_threads = 1;
    let settings = submission.plan.agent.clone();
    let plan = PlanReader { processes, version, current: Arc::new(submission) };
    let mut exit = None;
    let slot = &mut exit;
    // A failure is logged, and leaves `exit` empty.
    let _code = Launcher::new(AGENT, args).run(move |context| async move {
        *slot = Some(serve(plan, &context, on_start).await?);
        Ok(())
    });
    if let Some(plan) = processes.plan()
        && let Err(error) = virtual_addresses::release_previous_addresses(&settings, &plan.agent)
    {
        tracing::warn!("failed to release the previous virtual addresses: {error:#}");
    }
    exit.context("the agent failed")
}

async fn serve(mut plan: PlanReader<'_>, context: &Context, on_start: impl FnOnce()) -> anyhow::Result<Exit> {
    let (processes, settings) = (plan.processes, plan.current.plan.agent.clone());
    let (mut child_exits, mut hangups) = (signal(SignalKind::child())?, signal(SignalKind::hangup())?);
    let files = Watch::new(&processes.directory(), PLAN_FILES);
    let mut reporter = Reporter::start(processes, &settings, context).await?;
    let (for_logs, for_certificates) = (processes.clone(), processes.clone());
    context.tasks.supervise("log rotation", move || logs::keep_rotated(for_logs.clone()));
    context.tasks.supervise("certificate renewal", move || certificates::keep_issued(for_certificates.clone()));
    certificates::keep_requested(&plan.current.plan, &context.tasks)?;
    let state = StateDir::existing(processes.root()).context("the state directory is gone")?;
    let (found_conflicts, conflicts) = watch::channel(Vec::new());
    let Meetings { view, superseded } = peers::start(state.clone(), &settings, conflicts.clone(), &context.tasks).await;
    if let Some(settings) = settings.failover.as_ref().filter(|_| !superseded.is_cancelled()) {
        failover::start(processes, settings, view.clone(), found_conflicts, &context.tasks).await?;
    }
    let supervisor = Supervisor::start(processes.clone());
    backups::start(state.clone(), &context.tasks);
    let report_actors = actors::report(processes.clone(), context.tasks.clone().into());
    context.tasks.spawn_until_shutdown("credentials for reports", OnPanic::Log, report_actors);
    let for_upkeep = state.clone();
    context.tasks.supervise("upkeep", move || upkeep::run(for_upkeep.clone()));
    let operations = Operations::start(state, &settings, &context.tasks);
    on_start();

    let mut unblocked = BTreeSet::new();
    loop {
        match plan.refresh() {
            Refresh::Removed => return Ok(Exit::Dismissed),
            _ if superseded.is_cancelled() => return stop_serving(processes, &settings).map(|()| Exit::Terminated),
            _ if context.shutdown.is_cancelled() => return Ok(Exit::Terminated),
            Refresh::Changed if needs_restart(&settings, &plan.current.plan.agent) => {
                if operations.close() {
                    return Ok(Exit::Restart);
                }
            }
            Refresh::Changed | Refresh::Unchanged => {}
        }
        let message = Reconcile { submission: plan.current.clone(), unblocked: std::mem::take(&mut unblocked) };
        let mut delay = Duration::from_secs(1);
        // After a panic, the next actor starts from the pid files.
        if let Ok(Outcome { mut status, blocked, delay: next }) = supervisor.send(message).await {
            status.problems = [view.borrow().problems.as_slice(), conflicts.borrow().as_slice()].concat();
            status.warnings.clone_from(&view.borrow().warnings);
            reporter.report(status);
            unblocked = passing(blocked).await;
            delay = if unblocked.is_empty() { next } else { Duration::ZERO };
        }
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            _ = child_exits.recv() => {}
            () = context.shutdown.cancelled() => {}
            () = superseded.cancelled() => {}
            () = files.changed() => {}
            _ = hangups.recv() => {
                operations.close();
            }
            () = operations.finished() => {
                tokio::time::sleep(RESPONSE_TIME).await;
                return Ok(Exit::Restart);
            }
        }
    }
}

/// Ends the writes of a superseded machine at once. The caller then stops the rest, as after SIGTERM.
fn stop_serving(processes: &Processes, settings: &AgentSettings) -> anyhow::Result<()> {
    tracing::error!("stopping this machine, because another one has a later history of the cluster");
    processes.find("apiserver").map_or(Ok(()), |server| server.signal(Signal::SIGKILL))?;
    virtual_addresses::release_addresses(settings)
}

fn needs_restart(current: &AgentSettings, planned: &AgentSettings) -> bool {
    current != planned
        || FileId::of(&planned.binary).is_ok_and(|new| FileId::of(Path::new(OWN_BINARY)).ok() != Some(new))
}

/// The names whose check passes.
async fn passing(checks: Vec<(String, ReadinessCheck)>) -> BTreeSet<String> {
    let checks = checks.into_iter().map(async |(name, check)| probe::check(&check).await.ok().map(|()| name));
    futures::future::join_all(checks).await.into_iter().flatten().collect()
}

/// Follows the plan's file.
struct PlanReader<'a> {
    processes: &'a Processes,
    version: Option<FileId>,
    current: Arc<Submission>,
}

enum Refresh {
    Unchanged,
    Changed,
    Removed,
}

impl PlanReader<'_> {
    /// Keeps the current plan while the file cannot be read.
    fn refresh(&mut self) -> Refresh {
        match FileId::of(&self.processes.plan_file()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Refresh::Removed,
            Ok(version) if self.version != Some(version) => self.version = Some(version),
            _ => return Refresh::Unchanged,
        }
        match self.processes.submission() {
            Ok(Some(submission)) => {
                self.current = Arc::new(submission);
                Refresh::Changed
            }
            Ok(None) => Refresh::Removed,
            Err(error) => {
                tracing::warn!("failed to read the plan: {error:#}");
                Refresh::Unchanged
            }
        }
    }
}

/// Publishes the status to commands, `/readyz` and systemd.
struct Reporter<'a> {
    processes: &'a Processes,
    is_supervising: Flag,
    written: Option<Status>,
}

impl<'a> Reporter<'a> {
    /// Serves the endpoints, and writes the agent's pid file.
    async fn start(processes: &'a Processes, settings: &AgentSettings, context: &Context) -> anyhow::Result<Self> {
        let is_supervising = context.health.add_manual_check("supervisor", Scope::Ready);
        let address = settings.health_address.context("the plan lacks the agent's address")?;
        // Supervision matters more than its metrics.
        if let Err(error) = context.serve_endpoints(&address.to_string(), None).await {
            tracing::warn!(%error, "failed to serve the health and metrics endpoints");
        }
        let ready = settings.readiness().context("the plan lacks the agent's address")?;
        let own = Handle::of(std::process::id().cast_signed()).context("/proc does not show this process")?;
        let process = Process::new(AGENT, &settings.binary, &[], ready);
        if let Err(error) = processes.record(&process, own, FileId::of(Path::new(OWN_BINARY)).ok()) {
            tracing::warn!("failed to write the pid file: {error:#}");
        }
        Ok(Self { processes, is_supervising, written: None })
    }

    fn report(&mut self, status: Status) {
        if self.written.as_ref() == Some(&status) {
            return;
        }
        let stopped = status.processes.iter().filter(|(_, process)| !process.is_running);
        let stopped: Vec<String> = stopped
            .map(|(name, process)| format!("{name} {}", process.failure.as_deref().unwrap_or("is not running")))
            .collect();
        systemd::notify(&match stopped.is_empty() {
            true => format!("STATUS={} processes are running", status.processes.len()),
            false => format!("STATUS={}", stopped.join("; ").replace('\n', " ")),
        });
        self.is_supervising.pass();
        // On a full disk this is retried with each report.
        self.written = control::write(&self.processes.status_file(), &status).ok().map(|()| status);
    }
}
