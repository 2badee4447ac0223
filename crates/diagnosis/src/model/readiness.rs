//! The periods in which a workload's Pods were all up to date and ready, from the recorded changes of its status.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::model::history::{self, Action, Write};
use crate::model::{Facts, Object};

/// Without a probe, a container that crashes is ready for a moment in each run.
const MIN_DURATION: SignedDuration = SignedDuration::from_secs(10);
const READY: &str = "status.conditions[Ready].status";
const UNAVAILABLE: &str = "status.unavailableReplicas";

#[derive(Debug, Clone, Copy)]
pub(crate) struct Period {
    /// When the last of its Pods became ready.
    pub(crate) start: Timestamp,
    /// The present, if it goes on.
    pub(crate) end: Timestamp,
    /// Whether a Pod stopped being ready, and not because of a rollout or of scaling.
    pub(crate) ended_in_failure: bool,
    /// How long the rollout that led to it took.
    pub(crate) rollout: Option<SignedDuration>,
}

/// The last period that began before `time`. For an object without Pods, its Ready condition counts.
pub(crate) fn last_period(facts: &Facts, object: &Object, time: Timestamp) -> Option<Period> {
    if object.kind() == "CronJob" {
        let start = object.time("/status/lastSuccessfulTime").filter(|at| *at < time)?;
        return Some(Period { start, end: start, ended_in_failure: false, rollout: None });
    }
    periods(facts, object).into_iter().rfind(|period| period.start < time)
}

/// Oldest first.
pub(crate) fn periods(facts: &Facts, object: &Object) -> Vec<Period> {
    let writes = history::with_status(facts, object);
    let incarnations = writes.split_inclusive(|write| write.action == Action::Deleted);
    incarnations.flat_map(|writes| replay(facts, object, writes)).collect()
}

/// The fields that are equal while all is well. The first counts the ready Pods.
fn counters(kind: &str) -> &'static [&'static str] {
    match kind {
        "Deployment" | "StatefulSet" => &["status.readyReplicas", "status.updatedReplicas", "status.replicas"],
        "DaemonSet" => &["status.numberReady", "status.updatedNumberScheduled", "status.desiredNumberScheduled"],
        "ReplicaSet" | "ReplicationController" => &["status.readyReplicas", "status.replicas"],
        _ => &[READY],
    }
}

fn replay(facts: &Facts, object: &Object, writes: &[Write]) -> Vec<Period> {
    let counters = counters(object.kind());
    let current = |path: &str| match object.at(&format!("/{}", path.replace('.', "/"))) {
        _ if path == READY => u64::from(object.is_ready()),
        value => Value::as_u64(value).unwrap_or_default(),
    };
    let initial = |path| writes.iter().find_map(|it| it.field(path)).map_or(current(path), |it| count(&it.before));
    let mut counts = BTreeMap::from_iter(counters.iter().chain(&[UNAVAILABLE]).map(|path| (*path, initial(path))));
    let mut periods = Vec::<Period>::new();
    let mut open = None::<Period>;
    let mut rollout_start = None;
    let mut is_observed = true;
    let mut has_new_pods = true;
    for write in writes {
        let ready_before = counts[counters[0]];
        for (path, value) in &mut counts {
            *value = write.field(path).map_or(*value, |field| count(&field.after));
        }
        let is_rollout = write.action == Action::Created || write.changes("spec.template");
        let is_requested = is_rollout || write.action == Action::Deleted || write.changes("spec.replicas");
        // Until its controller has seen such a write, a workload's status is about the earlier spec.
        is_observed = !(is_requested && object.is_workload()) && (is_observed || write.changes("status"));
        rollout_start = is_rollout.then_some(write.time).or(rollout_start);
        let ready = counts[counters[0]];
        has_new_pods |= is_rollout || ready > ready_before;
        let is_well = ready > 0 && counts[UNAVAILABLE] == 0 && counters.iter().all(|path| counts[path] == ready);
        match open {
            None if is_well && is_observed => {
                let start = periods.last().filter(|_| !has_new_pods).map_or(write.time, |last| last.start);
                let rollout = rollout_start.take().map(|at| write.time.duration_since(at));
                open = Some(Period { start, end: facts.now, ended_in_failure: false, rollout });
                has_new_pods = false;
            }
            Some(period) if !is_well || !is_observed => {
                let has_lasted = is_requested || write.time.duration_since(period.start) >= MIN_DURATION;
                periods.extend(has_lasted.then_some(Period {
                    end: write.time,
                    ended_in_failure: !is_requested,
                    ..period
                }));
                open = None;
            }
            _ => {}
        }
    }
    periods.extend(open);
    periods
}

fn count(value: &Option<String>) -> u64 {
    value.as_deref().map_or(0, |text| text.parse().unwrap_or(u64::from(text == "True")))
}
