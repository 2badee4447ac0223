//! Counts, percentages and deadlines in the API's types.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use trireme_machinery::int_or_string;

/// A number, or a percentage of `total`. An absent or malformed value is 0.
pub(crate) fn resolve_int_or_percent(value: Option<&IntOrString>, total: i32, round_up: bool) -> i32 {
    match value {
        Some(IntOrString::Int(number)) => *number,
        Some(IntOrString::String(text)) => {
            int_or_string::IntOrString::String(text.clone()).scaled(total, round_up).unwrap_or(0)
        }
        None => 0,
    }
}

/// The number of items, for a status field.
pub(crate) fn count_i32(items: impl IntoIterator) -> i32 {
    i32::try_from(items.into_iter().count()).unwrap_or(i32::MAX)
}

/// A count from a spec as a length. A negative one is 0.
pub(crate) fn to_len(count: i32) -> usize {
    usize::try_from(count).unwrap_or(0)
}

/// How long to wait until `seconds` have passed since `start`, or `None` if they have. The wait is at most a day, so
/// that a user's value cannot overflow a timer.
pub(crate) fn time_remaining(start: Timestamp, seconds: i64, now: Timestamp) -> Option<Duration> {
    let remaining = SignedDuration::from_secs(seconds).saturating_sub(now.duration_since(start));
    remaining.is_positive().then(|| remaining.min(SignedDuration::from_hours(24)).unsigned_abs())
}
