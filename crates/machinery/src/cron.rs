//! CronJob schedules: five fields, or a descriptor such as `@daily`.
//!
//! Syntax, error texts and daylight saving behaviour are those of Kubernetes' cron library, which cron crates do not
//! share: a local time that is skipped does not fire, and one that repeats fires twice.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, Zoned};

const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const DAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// A parsed schedule.
#[derive(Debug, Clone)]
pub struct Schedule {
    /// The zone of a `TZ=` or `CRON_TZ=` prefix.
    pub zone: Option<String>,
    rule: Rule,
}

#[derive(Debug, Clone)]
enum Rule {
    /// Minute, hour, day of the month, month, day of the week.
    Calendar([Field; 5]),
    /// A period in seconds, at least 1.
    Every(i64),
}

#[derive(Debug, Clone, Copy, Default)]
struct Field {
    /// One bit per matching value.
    values: u64,
    wildcard: bool,
}

impl Field {
    fn contains(self, value: i8) -> bool {
        self.values >> value & 1 == 1
    }
}

impl Schedule {
    /// Parses a schedule. The error is Kubernetes' text.
    pub fn parse(text: &str) -> Result<Self, String> {
        let Some(rest) = text.strip_prefix("TZ=").or_else(|| text.strip_prefix("CRON_TZ=")) else {
            return Ok(Self { zone: None, rule: parse_rule(text)? });
        };
        let (zone, text) = rest.split_once(' ').unwrap_or((rest, ""));
        Ok(Self { zone: Some(zone.to_owned()), rule: parse_rule(text.trim())? })
    }

    /// The first scheduled time after `after`, or `None` if there is none within eight years.
    pub fn next(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let [minutes, hours, days, months, weekdays] = match self.rule {
            Rule::Every(period) => return Timestamp::from_second(after.as_second() + period).ok(),
            Rule::Calendar(fields) => fields,
        };
        let day_matches = |time: &Zoned| {
            let (day, weekday) = (days.contains(time.day()), weekdays.contains(time.weekday().to_sunday_zero_offset()));
            months.contains(time.month())
                && if days.wildcard || weekdays.wildcard { day && weekday } else { day || weekday }
        };
        let mut time = Timestamp::from_second(after.as_second().div_euclid(60) * 60 + 60).ok()?.to_zoned(zone.clone());
        let last_year = time.year() + 8;
        while time.year() <= last_year && minutes.values != 0 {
            time = if !day_matches(&time) {
                time.date().tomorrow().ok()?.to_zoned(zone.clone()).ok()?
            } else if !hours.contains(time.hour()) {
                time.checked_add(SignedDuration::from_mins(60 - i64::from(time.minute()))).ok()?
            } else if !minutes.contains(time.minute()) {
                time.checked_add(SignedDuration::from_mins(1)).ok()?
            } else {
                return Some(time.timestamp());
            };
        }
        None
    }

    /// The last scheduled time in `(after, until]`. Its cost does not grow with the number of times in between.
    pub fn most_recent_time(&self, after: Timestamp, until: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let next_due = |second| self.next(Timestamp::from_second(second).ok()?, zone).filter(|time| *time <= until);
        let (mut low, mut high) = (after.as_second(), until.as_second());
        next_due(low)?;
        if let Rule::Every(period) = self.rule {
            return Timestamp::from_second(high - (high - low) % period).ok();
        }
        while high - low > 1 {
            let middle = low.midpoint(high);
            if next_due(middle).is_some() { low = middle } else { high = middle }
        }
        next_due(low)
    }
}

fn parse_rule(text: &str) -> Result<Rule, String> {
    if let Some(period) = text.strip_prefix("@every ") {
        let period =
            crate::duration::parse(period).map_err(|error| format!("failed to parse duration {text}: {error}"))?;
        return Ok(Rule::Every((period / 1_000_000_000).max(1)));
    }
    let text = match text {
        "@yearly" | "@annually" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * 0",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        _ if text.starts_with('@') => return Err(format!("unrecognized descriptor: {text}")),
        _ => text,
    };
    let fields: Vec<&str> = text.split_whitespace().collect();
    let [minute, hour, day, month, weekday] = fields[..] else {
        return Err(format!("expected exactly 5 fields, found {}: [{}]", fields.len(), fields.join(" ")));
    };
    Ok(Rule::Calendar([
        parse_field(minute, 0, 59, &[])?,
        parse_field(hour, 0, 23, &[])?,
        parse_field(day, 1, 31, &[])?,
        parse_field(month, 1, 12, &MONTHS)?,
        parse_field(weekday, 0, 6, &DAYS)?,
    ]))
}

fn parse_field(text: &str, min: u32, max: u32, names: &[&str]) -> Result<Field, String> {
    text.split(',').filter(|part| !part.is_empty()).try_fold(Field::default(), |acc, part| {
        let parsed = parse_range(part, min, max, names)?;
        Ok(Field { values: acc.values | parsed.values, wildcard: acc.wildcard || parsed.wildcard })
    })
}

fn parse_range(text: &str, min: u32, max: u32, names: &[&str]) -> Result<Field, String> {
    let parts: Vec<&str> = text.split('/').collect();
    let bounds: Vec<&str> = parts[0].split('-').collect();
    let (start, mut end) = if matches!(bounds[0], "*" | "?") {
        (min, max)
    } else {
        let start = number_or_name(bounds[0], min, names)?;
        let end = match bounds.as_slice() {
            [_] => start,
            [_, end] => number_or_name(end, min, names)?,
            _ => return Err(format!("too many hyphens: {text}")),
        };
        (start, end)
    };
    let step = match parts.as_slice() {
        [_] => 1,
        [_, step] => {
            if bounds.len() == 1 {
                end = max;
            }
            number(step)?
        }
        _ => return Err(format!("too many slashes: {text}")),
    };
    if start < min {
        return Err(format!("beginning of range ({start}) below minimum ({min}): {text}"));
    }
    if end > max {
        return Err(format!("end of range ({end}) above maximum ({max}): {text}"));
    }
    if start > end {
        return Err(format!("beginning of range ({start}) beyond end of range ({end}): {text}"));
    }
    if step == 0 {
        return Err(format!("step of range should be a positive number: {text}"));
    }
    let values = (start..=end).step_by(step as usize).fold(0, |bits, value| bits | 1 << value);
    Ok(Field { values, wildcard: matches!(bounds[0], "*" | "?") && step == 1 })
}

fn number_or_name(text: &str, min: u32, names: &[&str]) -> Result<u32, String> {
    let lower = text.to_lowercase();
    match names.iter().position(|name| *name == lower) {
        Some(at) => Ok(min + u32::try_from(at).unwrap_or_default()),
        None => number(text),
    }
}

fn number(text: &str) -> Result<u32, String> {
    match text.parse::<i64>() {
        Ok(n) => u32::try_from(n).map_err(|_| format!("negative number ({n}) not allowed: {text}")),
        Err(_) => Err(format!("failed to parse int from {text}: strconv.Atoi: parsing {text:?}: invalid syntax")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(text: &str) -> Timestamp {
        format!("{text}Z").parse().unwrap()
    }

    #[test]
    fn syntax_errors_name_the_cause() {
        for valid in ["*/5 * * * *", "0 0 1 jan mon-fri", "@hourly", "@every 1h", "1,2,5-9 0 * * ?"] {
            assert!(Schedule::parse(valid).is_ok(), "{valid}");
        }
        assert_eq!(Schedule::parse("a").unwrap_err(), "expected exactly 5 fields, found 1: [a]");
        assert!(Schedule::parse("60 * * * *").unwrap_err().contains("above maximum (59)"));
        assert!(Schedule::parse("@never").unwrap_err().contains("unrecognized descriptor"));
    }

    #[test]
    fn next_follows_the_calendar_and_the_zone() {
        for (schedule, zone, after, next) in [
            ("*/15 * * * *", "UTC", "2026-01-01T10:15", Some("2026-01-01T10:30")),
            ("0 0 29 2 *", "UTC", "2026-01-01T00:00", Some("2028-02-29T00:00")),
            ("0 0 30 2 *", "UTC", "2026-01-01T00:00", None),
            // When both day fields are restricted, either matches. 5 January is a Monday.
            ("0 0 13 * mon", "UTC", "2026-01-01T00:00", Some("2026-01-05T00:00")),
            ("@daily", "Asia/Kolkata", "2026-01-01T00:00", Some("2026-01-01T18:30")),
            // 02:30 does not exist on 29 March, and occurs twice on 25 October.
            ("30 2 * * *", "Europe/Berlin", "2026-03-28T12:00", Some("2026-03-30T00:30")),
            ("30 2 * * *", "Europe/Berlin", "2026-10-25T00:30", Some("2026-10-25T01:30")),
        ] {
            let found = Schedule::parse(schedule).unwrap().next(time(after), &crate::time::zone(zone).unwrap());
            assert_eq!(found, next.map(time), "{schedule} in {zone}");
        }
    }

    #[test]
    fn latest_skips_missed_times() {
        for (schedule, after, latest) in [
            ("* * * * *", "1990-01-01T00:00", Some("2026-01-04T10:00")),
            ("30 6-16/4 * * 1-5", "2025-01-01T00:00", Some("2026-01-02T14:30")),
            ("@every 4h", "2026-01-04T00:07", Some("2026-01-04T08:07")),
            ("@daily", "2026-01-04T00:00", None),
        ] {
            let found = Schedule::parse(schedule).unwrap().most_recent_time(
                time(after),
                time("2026-01-04T10:00"),
                &TimeZone::UTC,
            );
            assert_eq!(found, latest.map(time), "{schedule}");
        }
    }
}
