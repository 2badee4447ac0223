//! Diagnoses containers that exit on their own, are OOM-killed, or are killed for a failed hook or probe.

use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::time;

use super::{
    containers::{explain_command, first_failure, is_command_error, is_spec_error, logs_command, probe_failure},
    handlers,
};
use crate::model::text::{between, pluralize};
use crate::model::{Component, Facts, Finding, Object, Reason};
use crate::rules::remedies::START_ERRORS;

/// After this many seconds of running, the kubelet resets a container's backoff.
const STABLE_AFTER_SECS: i64 = 600;
/// The number of restarts that a ready container may have and still count as healthy.
const TOLERATED_RESTARTS: i64 = 1;
/// Run times vary, so the next exit is expected within this multiple of the average.
const RUN_TIME_FACTOR: i64 = 3;
/// The default grace period in seconds, and how much later the kubelet may observe the exit.
const DEFAULT_GRACE_SECS: i64 = 30;
const OBSERVATION_SLACK_SECS: i64 = 10;
/// The exit codes of SIGKILL and SIGTERM.
const SIGNAL_EXIT_CODES: [i64; 2] = [137, 143];
const EXIT_CODES: [(i64, &str); 4] = [
    (126, "A shell returns that code for a command that is not executable."),
    (127, "A shell returns that code for a command that does not exist."),
    (132, "That is an illegal instruction: the binary needs a CPU feature that the node lacks."),
    (139, "That is a segmentation fault."),
];
/// The reason of an exit that the kubelet did not observe, as after a reboot.
const STATUS_UNKNOWN: &str = "ContainerStatusUnknown";

/// How a container exited.
struct Exit<'a> {
    container: &'a str,
    code: i64,
    reason: &'a str,
    message: &'a str,
    at: Option<Timestamp>,
}

impl<'a> Exit<'a> {
    fn parse(status: &'a Value, state: &str) -> Option<Self> {
        let terminated = &status[state]["terminated"];
        let text = |field: &str| terminated[field].as_str().unwrap_or_default();
        terminated.is_object().then(|| Self {
            container: status["name"].as_str().unwrap_or_default(),
            code: terminated["exitCode"].as_i64().unwrap_or_default(),
            reason: text("reason"),
            message: text("message"),
            at: time::parse(text("finishedAt")).ok(),
        })
    }

    /// Whether the command ran at all.
    fn ran(&self) -> bool {
        !matches!(self.reason, "StartError" | "ContainerCannotRun")
    }

    /// Whether this exit no longer explains the container that has run since `started`: it was a start failure, or a
    /// single exit and the readiness probe now fails.
    fn is_obsolete(&self, facts: &Facts, pod: &Object, restarts: i64, started: Timestamp) -> bool {
        let failure = probe_failure(facts, pod, self.container, "readiness").and_then(Object::event_last_seen);
        !self.ran() || restarts <= TOLERATED_RESTARTS && failure.is_some_and(|at| at >= started)
    }

    /// Whether a long-running container is likely to be OOM-killed again: it has restarted more than once, and has not
    /// outlived its usual run time.
    fn is_recurring_oom(&self, facts: &Facts, pod: &Object, restarts: i64, started: Timestamp) -> bool {
        let Some((created, exited_at)) = pod.creation_timestamp().zip(self.at) else { return false };
        let age = exited_at.duration_since(created).as_secs();
        self.reason == "OOMKilled"
            && restarts > TOLERATED_RESTARTS
            && facts.age(started) * restarts <= RUN_TIME_FACTOR * age
    }

    /// The finding of this exit, for a container with this restart count.
    fn to_finding(&self, pod: &Object, restarts: i64) -> Finding {
        let Self { container, code, reason, message, at } = self;
        let restart_note = match usize::try_from(restarts) {
            Ok(0) | Err(_) => String::new(),
            Ok(restarts) => format!(", and was restarted {}", pluralize(restarts, "time")),
        };
        let detail = if message.is_empty() { String::new() } else { format!(": {}", message.trim()) };
        let (component, reason_name, outcome) = match *reason {
            "OOMKilled" => (Component::Workload, "OOMKilled", describe_oom(pod, container)),
            "StartError" | "ContainerCannotRun" if is_spec_error(message) => {
                (Component::Client, *reason, "cannot be started as it is specified".to_owned())
            }
            "StartError" | "ContainerCannotRun" if !is_command_error(message) => {
                (Component::Runtime, *reason, "could not be started by the runtime".to_owned())
            }
            "StartError" | "ContainerCannotRun" => {
                (Component::Workload, *reason, "has a command that cannot be run".to_owned())
            }
            _ => (
                Component::Workload,
                if restarts > 0 { "CrashLoopBackOff" } else { "Error" },
                format!("terminated with exit code {code}"),
            ),
        };
        let finding = Finding::new(
            component,
            reason_name,
            format!("Container {container} of {pod} {outcome}{restart_note}{detail}"),
        )
        .since(*at);
        let state = format!("{reason}, exit code {code}");
        let finding = finding.in_container(container).quoting(*message).field(
            pod,
            &format!("status.containerStatuses[{container}]"),
            state,
        );
        let previous = if restarts > 0 { " --previous" } else { "" };
        match *reason {
            "OOMKilled" => finding
                .suspecting(&["limits.memory"])
                .next("raise resources.limits.memory and requests.memory, or reduce the container's memory use"),
            // A container that never ran has no log.
            _ if !self.ran() && component == Component::Workload => explain_command(pod, container, message, finding),
            _ if !self.ran() && component == Component::Client => finding.advise(START_ERRORS, message),
            _ if !self.ran() => finding,
            _ if *code == 0 => finding
                .suspecting(&["command", "args"])
                .because("Its command has nothing left to do, and restartPolicy: Always starts it again.")
                .next("keep the command running in the foreground, or run it as a Job")
                .next(logs_command(pod, container, previous)),
            _ => EXIT_CODES
                .iter()
                .filter(|(known, _)| known == code)
                .fold(finding, |finding, (_, meaning)| finding.because(meaning))
                .next(logs_command(pod, container, previous)),
        }
    }
}

/// Describes the memory limit that an OOM-killed container exceeded.
fn describe_oom(pod: &Object, container: &str) -> String {
    let container_limit = pod.container(container)["resources"]["limits"]["memory"].as_str();
    match (container_limit, pod.at("/spec/resources/limits/memory").as_str()) {
        (Some(limit), _) => format!("was killed because it used more memory than its limit of {limit}"),
        (None, Some(limit)) => format!("was killed because the Pod used more memory than its limit of {limit}"),
        (None, None) => "has no memory limit and was killed because its node ran out of memory".to_owned(),
    }
}

/// A container has exited and is waiting to restart, or has restarted recently.
pub(super) fn diagnose(facts: &Facts, pod: &Object) -> Option<Finding> {
    pod.container_statuses()
        .find_map(|status| {
            let restarts = status["restartCount"].as_i64().unwrap_or_default();
            let current = Exit::parse(status, "state").filter(|exit| exit.code != 0);
            let exit =
                current.or_else(|| Exit::parse(status, "lastState")).filter(|exit| exit.reason != STATUS_UNKNOWN)?;
            let started = status["state"]["running"]["startedAt"].as_str().and_then(|at| time::parse(at).ok());
            let is_done = status["state"]["terminated"]["exitCode"] == 0;
            if is_done {
                return None;
            }
            if let Some(started) = started.filter(|at| facts.age(*at) > STABLE_AFTER_SECS) {
                return exit.is_recurring_oom(facts, pod, restarts, started).then(|| exit.to_finding(pod, restarts));
            }
            let has_recovered =
                status["ready"] == true && restarts <= TOLERATED_RESTARTS && !is_on_probation(facts, status, started)
                    || started.is_some_and(|started| exit.is_obsolete(facts, pod, restarts, started));
            diagnose_killed(facts, pod, &exit).or_else(|| (!has_recovered).then(|| exit.to_finding(pod, restarts)))
        })
        .map(|finding| finding.since_earlier(first_failure(facts, pod)))
}

/// Without a probe, a container that crashes at once is ready for a moment in each run.
fn is_on_probation(facts: &Facts, status: &Value, started: Option<Timestamp>) -> bool {
    let time = |field: &str| time::parse(status["lastState"]["terminated"][field].as_str()?).ok();
    let last_run = time("finishedAt").zip(time("startedAt")).map(|(end, start)| end.duration_since(start).as_secs());
    last_run.zip(started).is_some_and(|(last_run, started)| last_run.max(facts.age(started)) <= OBSERVATION_SLACK_SECS)
}

/// The kubelet killed the container because its postStart hook or a probe failed.
fn diagnose_killed(facts: &Facts, pod: &Object, exit: &Exit<'_>) -> Option<Finding> {
    if exit.reason == "OOMKilled" {
        return None;
    }
    let grace = pod.number("/spec/terminationGracePeriodSeconds").unwrap_or(DEFAULT_GRACE_SECS);
    // An older event belongs to another exit. But kubelets throttle repeated events, so it still explains an exit by
    // signal.
    let max_delay = if SIGNAL_EXIT_CODES.contains(&exit.code) { i64::MAX } else { grace + OBSERVATION_SLACK_SECS };
    let explains_exit = |event: &Object| {
        let delay = exit
            .at
            .zip(event.event_last_seen())
            .map(|(exited_at, reported)| exited_at.duration_since(reported).as_secs());
        delay.is_some_and(|seconds| (-1..=max_delay).contains(&seconds))
    };
    if let Some(finding) = handlers::diagnose_failed_post_start(facts, pod, exit.container, explains_exit) {
        return Some(finding);
    }
    // `Container c failed liveness probe, will be restarted`.
    let probe_kind = |event: &'_ Object| between(event.note(), " failed ", " probe").map(str::to_owned);
    let is_for_container = |event: &Object| between(event.note(), "Container ", " failed ") == Some(exit.container);
    let (event, probe) = facts
        .events(pod, &["Killing"])
        .filter(|event| is_for_container(event) && explains_exit(event))
        .find_map(|event| Some((event, probe_kind(event)?)))?;
    let failure = probe_failure(facts, pod, exit.container, &probe);
    let detail = failure.map(|event| format!(": {}", event.note())).unwrap_or_default();
    let outcome = if pod.text("/status/phase") == "Failed" { "was killed" } else { "keeps restarting" };
    let description = handlers::describe_probe(pod, exit.container, &probe);
    let sentence = format!("Container {} of {pod} {outcome} because its {description} fails{detail}", exit.container);
    let finding = Finding::new(Component::Workload, Reason::Unhealthy, sentence).event(event);
    let finding = failure.into_iter().fold(finding, Finding::event);
    let finding = handlers::add_probe_advice(facts, finding, pod, exit.container, &probe, &detail);
    Some(
        finding
            .next(format!("check the {probe} probe's settings and that the application responds in time"))
            .next(logs_command(pod, exit.container, " --previous")),
    )
}

/// Describes the past restarts of a healthy Pod.
pub(crate) fn restart_note(pod: &Object) -> String {
    let restarted = pod.container_statuses().filter_map(|status| {
        let restarts = usize::try_from(status["restartCount"].as_i64()?).ok().filter(|restarts| *restarts > 0)?;
        let name = status["name"].as_str().unwrap_or_default();
        let last = Exit::parse(status, "lastState").map(|exit| {
            let at = exit.at.map(|at| format!(" at {}", time::format(at))).unwrap_or_default();
            format!(", the last time after {}, exit code {}{at}", exit.reason, exit.code)
        });
        Some(format!(
            "; its container {name} was restarted {}{}",
            pluralize(restarts, "time"),
            last.unwrap_or_default()
        ))
    });
    restarted.collect()
}

/// The last failure of a deleted Pod. Its final exit may only be the signal that stopped it.
pub(crate) fn diagnose_last_exit(pod: &Object) -> Option<Finding> {
    let exits =
        pod.container_statuses().flat_map(|status| ["lastState", "state"].map(|state| Exit::parse(status, state)));
    exits.flatten().find(|exit| exit.code != 0).map(|exit| exit.to_finding(pod, 0).without_advice())
}

/// The exit that made the Pod fail.
pub(super) fn diagnose_failure(facts: &Facts, pod: &Object) -> Option<Finding> {
    let exits = pod.container_statuses().filter_map(|status| Exit::parse(status, "state"));
    exits
        .into_iter()
        .find(|exit| exit.code != 0)
        .map(|exit| diagnose_killed(facts, pod, &exit).unwrap_or_else(|| exit.to_finding(pod, 0)))
}
