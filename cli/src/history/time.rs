//! Parses time arguments.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};

/// An RFC 3339 time, a local date and time, or a duration before now.
pub(crate) fn parse(text: &str) -> Result<Timestamp, String> {
    resolve(text, Timestamp::now(), TimeZone::system())
        .ok_or_else(|| "expected a time such as 2026-01-31T12:00:00Z, or an age such as 10m, 2h or 3d".to_owned())
}

fn resolve(text: &str, now: Timestamp, zone: TimeZone) -> Option<Timestamp> {
    if let Ok(time) = text.parse() {
        return Some(time);
    }
    if let Ok(local) = text.parse::<DateTime>() {
        return zone.to_timestamp(local).ok();
    }
    // As a duration, `12:30:00` would be twelve and a half hours.
    let age = text.parse::<Span>().ok().filter(|_| !text.contains(':'))?;
    Some(now.to_zoned(zone).checked_sub(age.abs()).ok()?.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_absolute_local_or_an_age() {
        let at = |text: &str| text.parse::<Timestamp>().ok();
        let now = at("2026-01-31T12:00:00Z").unwrap();
        for (text, expected) in [
            ("2026-01-01T00:00:00.5+01:00", at("2025-12-31T23:00:00.5Z")),
            ("2026-01-01 10:00", at("2026-01-01T08:00:00Z")),
            ("1h30m", at("2026-01-31T10:30:00Z")),
            ("3d", at("2026-01-28T12:00:00Z")),
            ("12:30:00", None),
            ("noon", None),
        ] {
            assert_eq!(resolve(text, now, TimeZone::fixed(jiff::tz::offset(2))), expected, "{text}");
        }
    }
}
