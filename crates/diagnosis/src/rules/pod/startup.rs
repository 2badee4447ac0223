//! Decides whether a Pod that has never been ready is still starting, or is overdue.

use crate::model::log::Log;
use crate::model::{Facts, Finding, Object, graph, readiness};
use crate::rules::pod::sockets::Sockets;

/// The seconds that a container always has to become ready, and those that it has if no earlier start is known or it
/// has yet to open a port.
const MIN_SECS: i64 = 10;
const DEFAULT_SECS: i64 = 30;
/// The default `progressDeadlineSeconds`.
const MAX_SECS: i64 = 600;

/// Makes the finding a wait while the Pod is not much slower than its predecessor, or has logged no error and is within
/// what its probe allows. A program that has yet to open a port is waited for as long as its log advances.
pub(super) fn allow(facts: &Facts, pod: &Object, finding: Finding, probe_seconds: i64) -> Finding {
    let is_new = finding.since.is_some_and(|at| facts.age(at) <= MAX_SECS);
    let usual = is_new.then(|| usual_seconds(facts, pod)).flatten();
    let log = Log::of_failing_container(facts, pod);
    let is_probed = is_new && probe_seconds > 0;
    let sockets = is_probed.then(|| Sockets::of(facts, pod)).flatten();
    let is_advancing = log.as_ref().and_then(Log::last_news).is_some_and(|at| facts.age(at) <= DEFAULT_SECS);
    let probe_seconds = match sockets {
        _ if log.is_some_and(|log| log.open_error().is_some()) => 0,
        Some(sockets) if !sockets.is_empty() => probe_seconds,
        Some(_) if is_advancing => MAX_SECS,
        _ if is_probed => probe_seconds.max(DEFAULT_SECS),
        _ => probe_seconds,
    };
    // The predecessor's time includes what came before this step.
    let spent =
        finding.since.zip(pod.creation_timestamp()).map_or(0, |(at, created)| at.duration_since(created).as_secs());
    finding
        .normal_for(facts, usual.map_or(DEFAULT_SECS, |usual| usual * 3 / 2 - spent).max(MIN_SECS).max(probe_seconds))
}

/// How long a ready Pod of its workload took to start, or else the workload's last rollout.
fn usual_seconds(facts: &Facts, pod: &Object) -> Option<i64> {
    let workload = graph::owners(facts, pod).into_iter().rfind(|owner| owner.is_workload())?;
    let duration = |other: &Object| Some(other.condition("Ready")?.since?.duration_since(other.creation_timestamp()?));
    let others = graph::Graph::of(facts, workload).pods.into_iter().filter(|other| other.is_ready());
    let of_rollout = || readiness::periods(facts, workload).into_iter().rev().find_map(|period| period.rollout);
    Some(others.filter_map(duration).min().or_else(of_rollout)?.as_secs())
}
