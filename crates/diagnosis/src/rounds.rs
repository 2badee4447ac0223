//! What its controller comes to from time to time: CronJobs when they are due, autoscalers all the while. Their status says
//! that somebody came; where it does not, long after he should have, nobody does.

use trireme_machinery::duration;

use crate::answer::Answer;
use crate::facts::Facts;
use crate::object::Object;
use crate::{leaders, workload};

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// Seconds that a controller may be late.
const SLACK: i64 = 15;
/// Seconds between two looks at an autoscaler, unless its controller is told otherwise.
const AUTOSCALING: i64 = 15;

/// Nobody came, though it was due.
pub(crate) fn answer(facts: &Facts, object: &Object) -> Option<Answer> {
    let (wait, path) = match object.kind() {
        "CronJob" => (longest(object.text("/spec/schedule"))?, "status.lastScheduleTime"),
        _ => (AUTOSCALING, "status.conditions"),
    };
    let is_new = object.written().is_none_or(|at| facts.age(at) <= wait + SLACK);
    let may_come = is_new && !leaders::has_no_controller(facts, object.kind());
    if may_come || object.at("/spec/suspend") == true || !object.at(&format!("/{}", path.replace('.', "/"))).is_null() {
        return None;
    }
    Some(workload::controllers(facts, object, "has not acted on it yet, and was due").field(object, path, "missing"))
}

/// The most seconds that can lie between two times of a schedule, rather too many than too few.
fn longest(schedule: &str) -> Option<i64> {
    let schedule = match schedule.trim() {
        "@yearly" | "@annually" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * 0",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        other => other,
    };
    if let Some(every) = schedule.strip_prefix("@every ") {
        return duration::parse(every.trim()).ok().map(|nanoseconds| nanoseconds / 1_000_000_000);
    }
    let fields: Vec<&str> = schedule.split_whitespace().collect();
    let [minute, hour, day, month, weekday] = fields[..] else { return None };
    // Of a field that leaves something out: every so many of its units, or at worst once in all of them.
    let between = |field: &str, unit: i64, all: i64| match field {
        "*" | "?" => None,
        field => Some(unit * field.strip_prefix("*/").and_then(|step| step.parse().ok()).unwrap_or(all)),
    };
    // Some months have no 31st.
    let days = between(day, DAY, 62).max(between(weekday, DAY, 7));
    let wait = between(month, 31 * DAY, 12).or(days).or(between(hour, HOUR, 24)).or(between(minute, MINUTE, 60));
    Some(wait.unwrap_or(MINUTE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_has_a_longest_wait() {
        for (schedule, wait) in [
            ("* * * * *", MINUTE),
            ("*/5 * * * *", 5 * MINUTE),
            ("30 * * * *", HOUR),
            ("0 */6 * * *", 6 * HOUR),
            ("0 3 * * *", DAY),
            ("0 3 * * 1-5", 7 * DAY),
            ("0 0 31 * *", 62 * DAY),
            ("@hourly", HOUR),
            ("@every 1h30m", 90 * MINUTE),
        ] {
            assert_eq!(longest(schedule), Some(wait), "{schedule}");
        }
        assert!(longest("@yearly") >= Some(365 * DAY));
        assert_eq!(longest("soon"), None);
    }
}
