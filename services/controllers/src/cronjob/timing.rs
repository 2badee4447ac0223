//! When a CronJob is due.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, Zoned};
use k8s_openapi::api::batch::v1::CronJob;
use trireme_machinery::cron::Schedule;

use crate::common::effects::PlannedEvent;

/// Missing more runs than this causes a `TooManyMissedTimes` event.
const MAX_MISSED_RUNS: usize = 100;

pub(super) struct Timing {
    /// The most recent scheduled time that has not run and is within the starting deadline. Earlier ones are skipped.
    pub(super) due: Option<Zoned>,
    pub(super) too_many_missed: bool,
    pub(super) next: Option<Timestamp>,
}

/// Without `timeZone` a schedule is in UTC, so that it does not depend on the worker's local time zone.
pub(super) fn timing(cron: &CronJob, last_run: Option<Timestamp>, now: Timestamp) -> Result<Timing, PlannedEvent> {
    let text = &cron.spec.schedule;
    let schedule = Schedule::parse(text).map_err(|reason| {
        PlannedEvent::warning("UnparseableSchedule", format!("unparseable schedule: {text:?} : {reason}"))
    })?;
    let zone = match schedule.zone.as_ref().or(cron.spec.time_zone.as_ref()) {
        Some(name) => trireme_machinery::time::zone(name).ok_or_else(|| {
            PlannedEvent::warning("UnknownTimeZone", format!("invalid timeZone: {name:?}: unknown time zone {name}"))
        })?,
        None => TimeZone::UTC,
    };
    let since = last_run.or(cron.metadata.creation_timestamp.as_ref().map(|time| time.0)).unwrap_or(now);
    let deadline = cron
        .spec
        .starting_deadline_seconds
        .and_then(|seconds| now.checked_sub(SignedDuration::from_secs(seconds)).ok());
    let earliest = since.max(deadline.unwrap_or(since));
    let latest = schedule.most_recent_time(since, now, &zone);
    let times = std::iter::successors(schedule.next(earliest, &zone), |time| schedule.next(*time, &zone));
    Ok(Timing {
        too_many_missed: times.take_while(|time| *time <= now).nth(MAX_MISSED_RUNS).is_some(),
        next: schedule.next(latest.unwrap_or(since), &zone),
        due: latest.filter(|time| *time >= earliest).map(|time| time.to_zoned(zone)),
    })
}
