//! A CronJob whose scheduled time has passed without a Job.

use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use trireme_machinery::cron::Schedule;
use trireme_machinery::time;

use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::leaders::{Leader, LeaderState};
use crate::object::Object;
use crate::text::{flag, quoted};
use crate::{leaders, workload};

/// How late a controller may be.
const SLACK: SignedDuration = SignedDuration::from_secs(15);

pub(crate) fn answer(facts: &Facts, cron: &Object) -> Option<Answer> {
    if cron.at("/spec/suspend") == true {
        return None;
    }
    let text = cron.text("/spec/schedule");
    let schedule = Schedule::parse(text).ok()?;
    let last = cron.time("/status/lastScheduleTime").or(cron.created())?;
    let times = zones(facts, cron, &schedule).into_iter().map(|zone| schedule.next(last, &zone));
    let Some(due) = times.max()? else {
        let sentence = format!("The schedule of {cron} matches no date.");
        return Some(Answer::new(Component::Client, "InvalidSchedule", sentence).field(cron, "spec.schedule", text));
    };
    // A change of the schedule, or the end of a suspension, can make a run due that has long passed.
    let waiting_since = due.max(cron.written().unwrap_or(due));
    if facts.now.duration_since(waiting_since) <= SLACK {
        return None;
    }
    let controllers_run = !matches!(Leader::Controllers.state(facts), LeaderState::Expired(_));
    let by_its_spec =
        forbidden(facts, cron, due).or_else(|| past_deadline(facts, cron, due)).filter(|_| controllers_run);
    let answer = by_its_spec.unwrap_or_else(|| {
        workload::controllers(facts, cron, &format!("has not started the run of {}", time::format(due)))
    });
    let shown = cron.time("/status/lastScheduleTime").map_or_else(|| "missing".to_owned(), time::format);
    Some(Answer { since: Some(due), ..answer }.field(cron, "status.lastScheduleTime", shown))
}

/// The zones that the schedule may be evaluated in. Without one of its own it is UTC in Trireme, but in Kubernetes it is the
/// controller manager's local zone, which the API does not show.
fn zones(facts: &Facts, cron: &Object, schedule: &Schedule) -> Vec<TimeZone> {
    match schedule.zone.as_deref().or(cron.at("/spec/timeZone").as_str()) {
        Some(name) => time::zone(name).into_iter().collect(),
        None if leaders::controllers_are_triremes(facts) => vec![TimeZone::UTC],
        None => (-24..=28)
            .filter_map(|half_hours| Offset::from_seconds(half_hours * 1800).ok())
            .map(TimeZone::fixed)
            .collect(),
    }
}

/// An earlier run is still active, and the CronJob allows no second one.
fn forbidden(facts: &Facts, cron: &Object, due: Timestamp) -> Option<Answer> {
    let name =
        cron.at("/status/active/0/name").as_str().filter(|_| cron.text("/spec/concurrencyPolicy") == "Forbid")?;
    let stuck = facts.find("Job", cron.namespace(), name).and_then(|job| workload::answer(facts, job));
    let answer = stuck.unwrap_or_else(|| {
        let sentence = format!("{cron} has not started the run of {}: Job {name} is still active.", time::format(due));
        let next = format!("kubectl logs {}{}", quoted(&format!("job/{name}")), flag(cron.namespace()));
        Answer::new(Component::Workload, "JobAlreadyActive", sentence).next(next)
    });
    Some(answer.field(cron, "spec.concurrencyPolicy", "Forbid"))
}

/// The run was skipped because it could not start in time.
fn past_deadline(facts: &Facts, cron: &Object, due: Timestamp) -> Option<Answer> {
    let deadline = cron.number("/spec/startingDeadlineSeconds").filter(|deadline| facts.age(due) > *deadline)?;
    let sentence = format!("{cron} skipped the run of {}, which did not start within {deadline} s.", time::format(due));
    let answer = Answer::new(Component::Client, "MissSchedule", sentence);
    let answer = answer.field(cron, "spec.startingDeadlineSeconds", deadline.to_string());
    Some(answer.next("wait for the next run, or raise startingDeadlineSeconds"))
}
