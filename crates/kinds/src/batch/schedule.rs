//! CronJob schedules: five fields, or a keyword such as `@daily`.

use trireme_machinery::cron::Schedule;
use trireme_machinery::field::{self, ErrorList};

use crate::check::JsonField;

/// Validates a spec's schedule. It may name a time zone only if the old one did (`had_zone`).
pub(super) fn validate(spec: &JsonField<'_>, had_zone: bool, errors: &mut ErrorList) {
    let text = spec.str("schedule");
    if let Err(detail) = Schedule::parse(text) {
        spec.invalid("schedule", detail, errors);
    }
    if text.contains("TZ") {
        if !had_zone {
            spec.invalid("schedule", "cannot use TZ or CRON_TZ in schedule, use timeZone field instead", errors);
        } else if spec.has("timeZone") {
            spec.invalid("schedule", "cannot use both timeZone field and TZ or CRON_TZ in schedule", errors);
        }
    }
}

/// Validates a time zone name.
pub(super) fn validate_time_zone(zone: &JsonField<'_>, errors: &mut ErrorList) {
    let name = zone.text();
    if name.is_empty() {
        errors.push(field::invalid(&zone.path, name, "timeZone must be nil or non-empty string"));
        return;
    }
    let is_well_formed = name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '_' | '/' | '.'))
        && !name.contains("..");
    if !is_well_formed {
        errors.push(field::invalid(&zone.path, name, format!("unknown time zone {name}")));
        return;
    }
    if name.eq_ignore_ascii_case("local") {
        errors.push(field::invalid(
            &zone.path,
            name,
            "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones",
        ));
        return;
    }
    if trireme_machinery::time::zone(name).is_none() {
        errors.push(field::invalid(&zone.path, name, format!("unknown time zone {name}")));
    }
}
