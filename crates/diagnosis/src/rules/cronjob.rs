//! A CronJob whose scheduled time has passed without a Job.

use jiff::{
    SignedDuration, Timestamp,
    tz::{Offset, TimeZone},
};
use trireme_machinery::{cron::Schedule, time};

use crate::model::text::{namespace_arg, quoted};
use crate::model::{Component, Facts, Finding, Object, Reason};
use crate::rules::leaders::{Leader, LeaderState};
use crate::rules::{leaders, workload};

/// How late the controller may start a Job before the run counts as missed.
const START_TOLERANCE: SignedDuration = SignedDuration::from_secs(15);

pub(crate) fn diagnose(facts: &Facts, cronjob: &Object) -> Option<Finding> {
    if cronjob.at("/spec/suspend") == true {
        return None;
    }
    let text = cronjob.text("/spec/schedule");
    let schedule = Schedule::parse(text).ok()?;
    let last = cronjob.time("/status/lastScheduleTime").or(cronjob.creation_timestamp())?;
    let times = zones(facts, cronjob, &schedule).into_iter().map(|zone| schedule.next(last, &zone));
    let Some(due) = times.max()? else {
        let sentence = format!("The schedule of {cronjob} matches no date.");
        return Some(Finding::new(Component::Client, Reason::InvalidSchedule, sentence).field(
            cronjob,
            "spec.schedule",
            text,
        ));
    };
    // A change of the schedule, or the end of a suspension, can make a run due that has long passed.
    let waiting_since = due.max(cronjob.last_written().unwrap_or(due));
    if facts.now.duration_since(waiting_since) <= START_TOLERANCE {
        return None;
    }
    let controllers_running = !matches!(Leader::Controllers.state(facts), LeaderState::Expired(_));
    let blocked_by_spec = diagnose_still_active(facts, cronjob, due)
        .or_else(|| diagnose_missed_deadline(facts, cronjob, due))
        .filter(|_| controllers_running);
    let mut finding = blocked_by_spec.unwrap_or_else(|| {
        workload::diagnose_controller(facts, cronjob, &format!("has not started the run of {}", time::format(due)))
    });
    let last_schedule = cronjob.time("/status/lastScheduleTime").map_or_else(|| "missing".to_owned(), time::format);
    finding.since = Some(due);
    Some(finding.field(cronjob, "status.lastScheduleTime", last_schedule))
}

/// The time zones that the schedule may be evaluated in. If the CronJob specifies none, Trireme uses UTC, but
/// kube-controller-manager uses its local zone, which the API does not expose.
fn zones(facts: &Facts, cronjob: &Object, schedule: &Schedule) -> Vec<TimeZone> {
    match schedule.zone.as_deref().or(cronjob.at("/spec/timeZone").as_str()) {
        Some(name) => time::zone(name).into_iter().collect(),
        None if leaders::has_only_trireme_controllers(facts) => vec![TimeZone::UTC],
        None => (-24..=28)
            .filter_map(|half_hours| Offset::from_seconds(half_hours * 1800).ok())
            .map(TimeZone::fixed)
            .collect(),
    }
}

/// An earlier run is still active, and the CronJob allows no second one.
fn diagnose_still_active(facts: &Facts, cronjob: &Object, due: Timestamp) -> Option<Finding> {
    let name =
        cronjob.at("/status/active/0/name").as_str().filter(|_| cronjob.text("/spec/concurrencyPolicy") == "Forbid")?;
    let stuck = facts.find("Job", cronjob.namespace(), name).and_then(|job| workload::diagnose(facts, job));
    let finding = stuck.unwrap_or_else(|| {
        let sentence =
            format!("{cronjob} has not started the run of {}: Job {name} is still active.", time::format(due));
        let next = format!("kubectl logs {}{}", quoted(&format!("job/{name}")), namespace_arg(cronjob.namespace()));
        Finding::new(Component::Workload, Reason::JobAlreadyActive, sentence).next(next)
    });
    Some(finding.field(cronjob, "spec.concurrencyPolicy", "Forbid"))
}

/// The run was skipped because it could not start in time.
fn diagnose_missed_deadline(facts: &Facts, cronjob: &Object, due: Timestamp) -> Option<Finding> {
    let deadline = cronjob.number("/spec/startingDeadlineSeconds").filter(|deadline| facts.age(due) > *deadline)?;
    let sentence =
        format!("{cronjob} skipped the run of {}, which did not start within {deadline} s.", time::format(due));
    let finding = Finding::new(Component::Client, Reason::MissSchedule, sentence);
    let finding = finding.field(cronjob, "spec.startingDeadlineSeconds", deadline.to_string());
    Some(finding.next("wait for the next run, or raise startingDeadlineSeconds"))
}
