//! The actor that adopts, restarts and replaces the planned processes.

mod decide;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use actix::{Actor, Handler, Message, MessageResult};
use nix::sys::signal::Signal;
use trireme_cluster::{Component, Process, ReadinessCheck};
use trireme_machine::process::{
    ProcessStatus, Processes, Status,
    control::Submission,
    pid::{Handle, STOP_GRACE},
};
use trireme_service::actor::{self, Address, Limits};
use trireme_telemetry::{Parent, SpanExt as _};

use self::decide::{Action, State, decide, restart_delay};

/// How often processes are checked. Only the exit of a child wakes the agent, and adopted processes are no children.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while a process is expected to stop, or waits for another.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// Owns the state of the planned processes. After a panic it adopts them again.
pub(crate) struct Supervisor {
    processes: Processes,
    revision: Option<u32>,
    entries: Vec<Entry>,
    /// Children that left the plan, and have to be reaped once a command has stopped them.
    dropped: Vec<Handle>,
}

struct Entry {
    process: Process,
    state: State,
    /// Consecutive failures, for the backoff.
    failures: u32,
    status: ProcessStatus,
}

/// Brings the processes one step closer to the plan.
#[derive(Message)]
#[rtype(result = "Outcome")]
pub(crate) struct Reconcile {
    pub(crate) submission: Arc<Submission>,
    /// The processes whose requirement was just found to be met.
    pub(crate) unblocked: BTreeSet<String>,
}

pub(crate) struct Outcome {
    pub(crate) status: Status,
    /// The processes that would start if their requirement were met.
    pub(crate) blocked: Vec<(String, ReadinessCheck)>,
    /// When to reconcile again.
    pub(crate) delay: Duration,
}

impl Supervisor {
    pub(crate) fn start(processes: Processes) -> Address<Self> {
        actor::spawn("supervisor", move || Self::new(processes.clone()), Limits::default())
    }

    fn new(processes: Processes) -> Self {
        Self { processes, revision: None, entries: Vec::new(), dropped: Vec::new() }
    }

    fn reconcile(&mut self, Reconcile { submission, unblocked }: Reconcile, now: Instant) -> Outcome {
        // First, so that an earlier exit does not count against a new plan.
        self.entries.iter_mut().for_each(|entry| entry.observe(now));
        self.dropped.retain(|handle| handle.exit().is_none());
        if self.revision != Some(submission.revision) {
            self.apply(&submission, now);
        }
        let stage = |entry: &Entry| Component::of(&entry.process.name).map_or(0, |component| component.stop_stage);
        let actions = decide(&Vec::from_iter(self.entries.iter().map(|entry| (stage(entry), entry.state))), now);
        let mut blocked = Vec::new();
        for (entry, action) in self.entries.iter_mut().zip(actions) {
            let Process { name, requires, .. } = &entry.process;
            match (action, requires) {
                (None, _) => {}
                (Some(Action::Start), _) if self.processes.is_held(name) => {}
                (Some(Action::Start), Some(check)) if !unblocked.contains(name) => {
                    blocked.push((name.clone(), check.clone()))
                }
                (Some(Action::Start), _) => entry.start(&self.processes, submission.plan.agent.log_files, now),
                (Some(Action::Terminate(handle)), _) => {
                    entry.signal(handle, Signal::SIGTERM);
                    entry.state = State::Stopping(handle, now + STOP_GRACE);
                }
                (Some(Action::Kill(handle)), _) => {
                    tracing::warn!(process = name, "process did not exit within {STOP_GRACE:?}; killing it");
                    entry.signal(handle, Signal::SIGKILL);
                }
            }
        }
        self.outcome(submission.revision, blocked, now)
    }

    /// Switches to a new plan. The command that submitted it is waiting, so nothing stays in backoff.
    fn apply(&mut self, submission: &Submission, now: Instant) {
        let mut previous = std::mem::take(&mut self.entries);
        for process in &submission.plan.processes {
            let known =
                previous.iter().position(|entry| entry.process.name == process.name).map(|i| previous.remove(i));
            let (known_state, restarts) = known.map(|entry| (entry.state, entry.status.restarts)).unzip();
            let handle = known_state.and_then(State::handle).or_else(|| self.processes.find(&process.name));
            let state = match (known_state, handle, self.processes.drift(process).filter(|_| !process.is_retained)) {
                (Some(stopping @ State::Stopping(..)), ..) => stopping,
                (_, None, _) => State::Waiting(now),
                (_, Some(handle), Some(reason)) => {
                    tracing::info!(process = process.name, "restarting process: {reason}");
                    State::Outdated(handle)
                }
                (_, Some(handle), None) => State::Running(handle, now),
            };
            let status = ProcessStatus { restarts: restarts.unwrap_or_default(), ..ProcessStatus::default() };
            let entry = Entry { process: process.clone(), state, failures: 0, status };
            // The command may have renewed its certificate.
            if let State::Running(handle, _) = state
                && Component::of(&process.name).is_some_and(|component| component.reloads_on_signal)
            {
                entry.signal(handle, Signal::SIGHUP);
            }
            metrics::counter!("trireme_agent_restarts_total", "process" => process.name.clone()).increment(0);
            self.entries.push(entry);
        }
        for entry in previous {
            running_gauge(&entry.process.name).set(0);
            self.dropped.extend(entry.state.handle());
        }
        self.revision = Some(submission.revision);
    }

    fn outcome(&self, revision: u32, blocked: Vec<(String, ReadinessCheck)>, now: Instant) -> Outcome {
        let is_replacing = self.entries.iter().any(|entry| entry.state.is_being_replaced());
        let mut delay = if is_replacing || !blocked.is_empty() { BUSY_INTERVAL } else { IDLE_INTERVAL };
        let mut status = Status { revision, is_replacing, ..Status::default() };
        for entry in &self.entries {
            if let State::Waiting(until) = entry.state
                && until > now
            {
                delay = delay.min(until - now);
            }
            let (name, is_running) = (&entry.process.name, entry.state.handle().is_some());
            running_gauge(name).set(u8::from(is_running));
            status.processes.entry(name.clone()).insert_entry(entry.status.clone()).into_mut().is_running = is_running;
        }
        Outcome { status, blocked, delay }
    }
}

fn running_gauge(name: &str) -> metrics::Gauge {
    metrics::gauge!("trireme_agent_process_running", "process" => name.to_owned())
}

impl Entry {
    /// Notices an exit.
    fn observe(&mut self, now: Instant) {
        let Some(exit) = self.state.handle().and_then(Handle::exit) else { return };
        match self.state {
            State::Running(_, since) => self.fail(exit, now - since, now),
            _ => self.state = State::Waiting(now),
        }
    }

    fn fail(&mut self, failure: String, ran_for: Duration, now: Instant) {
        let delay = restart_delay(&mut self.failures, ran_for);
        tracing::warn!(process = self.process.name, ?delay, "process {failure}");
        (self.state, self.status.failure) = (State::Waiting(now + delay), Some(failure));
    }

    fn start(&mut self, processes: &Processes, has_log_file: bool, now: Instant) {
        let name = self.process.name.clone();
        let span = trireme_telemetry::span_about("start", "", &name, None).parent(Parent::Root).start().entered();
        if let Some(failure) = &self.status.failure {
            span.attribute("trireme.last_exit", failure.clone());
            metrics::counter!("trireme_agent_restarts_total", "process" => name.clone()).increment(1);
            self.status.restarts += 1;
        }
        match processes.spawn(&self.process, has_log_file) {
            Ok((handle, recorded)) => {
                tracing::info!(process = name, pid = handle.pid, "started process");
                // A full disk must not keep a process from running.
                if let Err(error) = recorded {
                    tracing::warn!(process = name, "failed to write the pid file: {error:#}");
                }
                self.state = State::Running(handle, now);
            }
            Err(error) => {
                span.fail(format!("{error:#}"));
                // Only a process that did run is retried without a delay.
                self.failures = self.failures.max(1);
                self.fail(format!("failed to start: {error:#}"), Duration::ZERO, now);
            }
        }
    }

    fn signal(&self, handle: Handle, signal: Signal) {
        if let Err(error) = handle.signal(signal) {
            tracing::warn!(process = self.process.name, "{error:#}");
        }
    }
}

impl Actor for Supervisor {
    type Context = actix::Context<Self>;
}

impl Handler<Reconcile> for Supervisor {
    type Result = MessageResult<Reconcile>;

    fn handle(&mut self, message: Reconcile, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.reconcile(message, Instant::now()))
    }
}
