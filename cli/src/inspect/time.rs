//! Parses time arguments, as people type them and as common tools print them.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::{rfc2822, strtime};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ToSpan as _, Zoned};

/// The formats of `git log --date=iso`, Go, and `date` with an offset.
const WITH_OFFSET: [&str; 3] = ["%F %T%.f %z", "%F %T%.f %:z", "%a %b %e %T %Y %z"];
/// The formats of systemd and `date`, without the zone's abbreviation.
const WITHOUT_ZONE: [&str; 4] = ["%a %F %T%.f", "%a %b %e %T %Y", "%a %b %e %I:%M:%S %p %Y", "%a %e %b %Y %T"];

/// The start of the period that the text names: a day begins at midnight.
pub(crate) fn parse_start(text: &str) -> Result<Timestamp, String> {
    parse(text).map(|(start, _)| start)
}

/// The last microsecond of that period, so that a time in whole seconds includes what happened during that second.
pub(crate) fn parse_end(text: &str) -> Result<Timestamp, String> {
    parse(text).map(|(_, end)| end)
}

fn parse(text: &str) -> Result<(Timestamp, Timestamp), String> {
    period(text.trim(), &Zoned::now()).ok_or_else(|| {
        "expected a time such as 2026-01-31T12:00:00Z, 14:30 or yesterday, or an age such as 10m, 2h or 3d".to_owned()
    })
}

fn period(text: &str, now: &Zoned) -> Option<(Timestamp, Timestamp)> {
    let lowercase = text.to_lowercase();
    let day = match lowercase.as_str() {
        "now" => return Some((now.timestamp(), now.timestamp())),
        "today" => Some(now.date()),
        "yesterday" => now.date().yesterday().ok(),
        _ => text.parse::<Date>().ok().filter(|_| text.len() <= "2026-01-31".len()),
    };
    let (start, length) = match (day, absolute(text, now)) {
        (Some(day), _) => (day.to_zoned(now.time_zone().clone()).ok()?, 1.day()),
        (None, Some(time)) => {
            (time.to_zoned(TimeZone::UTC), if text.contains('.') { 1.microsecond() } else { 1.second() })
        }
        (None, None) => {
            let age = lowercase.parse::<Span>().or_else(|_| text.parse()).ok().filter(|_| !text.contains(':'))?;
            (now.checked_sub(age.abs()).ok()?, 1.microsecond())
        }
    };
    Some((start.timestamp(), start.checked_add(length).ok()?.checked_sub(1.microsecond()).ok()?.timestamp()))
}

fn absolute(text: &str, now: &Zoned) -> Option<Timestamp> {
    // Other abbreviations are ambiguous.
    let local_name = now.strftime("%Z").to_string();
    let is_utc = |word: &&str| matches!(*word, "UTC" | "GMT");
    let zone = if text.split_whitespace().any(|word| is_utc(&word)) { &TimeZone::UTC } else { now.time_zone() };
    let words = text.split_whitespace().filter(|word| !is_utc(word) && *word != local_name);
    let bare = Vec::from_iter(words).join(" ");
    let with_offset = |format: &&str| strtime::parse(format, &bare).ok()?.to_timestamp().ok();
    let today = || Some(now.date().to_datetime(bare.parse::<Time>().ok().filter(|_| bare.contains(':'))?));
    let civil =
        || bare.parse().ok().or_else(|| WITHOUT_ZONE.iter().find_map(|format| DateTime::strptime(format, &bare).ok()));
    (text.parse::<Zoned>().ok().map(|time| time.timestamp()))
        .or_else(|| text.parse().ok())
        .or_else(|| rfc2822::DateTimeParser::new().parse_timestamp(text).ok())
        .or_else(|| WITH_OFFSET.iter().find_map(with_offset))
        .or_else(|| zone.to_timestamp(civil().or_else(today).filter(|_| !text.contains('['))?).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(text: &str) -> Option<[String; 2]> {
        let now = "2026-01-31T12:00:00Z".parse::<Timestamp>().unwrap().to_zoned(TimeZone::fixed(jiff::tz::offset(2)));
        period(text, &now).map(|(start, end)| [start, end].map(|time| time.to_string()))
    }

    #[test]
    fn a_time_is_absolute_local_or_an_age() {
        for text in [
            "2026-01-31T12:30:00+01:00",
            "2026-01-31 13:30",
            "13:30",
            "Sat, 31 Jan 2026 12:30:00 +0100",
            "2026-01-31 12:30:00 +0100",
            "2026-01-31 11:30:00 UTC",
            "2026-01-31 11:30:00 +0000 UTC",
            "Sat 2026-01-31 11:30:00 UTC",
            "Sat Jan 31 11:30:00 UTC 2026",
            "Sat Jan 31 11:30:00 AM UTC 2026",
            "2026-01-31T12:30[+01:00]",
            "30m",
            "-30M",
            "30 minutes ago",
        ] {
            assert_eq!(resolve(text).map(|[start, _]| start).as_deref(), Some("2026-01-31T11:30:00Z"), "{text}");
        }
        for text in ["noon", "25:00", "1230", "2026-01-31 12:30:00 XYZ", "2026-01-31T12:30[No/Where]"] {
            assert_eq!(resolve(text), None, "{text}");
        }
    }

    #[test]
    fn a_period_ends_with_its_day_or_second() {
        for (text, start, end) in [
            ("yesterday", "2026-01-29T22:00:00Z", "2026-01-30T21:59:59.999999Z"),
            ("2026-01-31", "2026-01-30T22:00:00Z", "2026-01-31T21:59:59.999999Z"),
            ("2026-01-01T00:00:00Z", "2026-01-01T00:00:00Z", "2026-01-01T00:00:00.999999Z"),
            ("2026-01-01T00:00:00.5Z", "2026-01-01T00:00:00.5Z", "2026-01-01T00:00:00.5Z"),
            ("3d", "2026-01-28T12:00:00Z", "2026-01-28T12:00:00Z"),
        ] {
            assert_eq!(resolve(text), Some([start, end].map(str::to_owned)), "{text}");
        }
    }
}
