//! Parts of dates and durations: `created.getFullYear()`.

use jiff::Zoned;
use jiff::tz::{Offset, TimeZone};

use crate::error::Error;
use crate::function::{Body, Function};
use crate::types::Type;
use crate::value::Value;

pub(super) fn functions() -> Vec<Function> {
    let timestamp_getters: [(&'static str, Body); 10] = [
        ("getFullYear", |args, _| timestamp_part(args, |at| at.year().into())),
        ("getMonth", |args, _| timestamp_part(args, |at| i64::from(at.month()) - 1)),
        ("getDayOfYear", |args, _| timestamp_part(args, |at| i64::from(at.day_of_year()) - 1)),
        ("getDayOfMonth", |args, _| timestamp_part(args, |at| i64::from(at.day()) - 1)),
        ("getDate", |args, _| timestamp_part(args, |at| at.day().into())),
        ("getDayOfWeek", |args, _| timestamp_part(args, |at| at.weekday().to_sunday_zero_offset().into())),
        ("getHours", |args, _| timestamp_part(args, |at| at.hour().into())),
        ("getMinutes", |args, _| timestamp_part(args, |at| at.minute().into())),
        ("getSeconds", |args, _| timestamp_part(args, |at| at.second().into())),
        ("getMilliseconds", |args, _| timestamp_part(args, |at| at.millisecond().into())),
    ];
    let duration_getters: [(&'static str, Body); 4] = [
        ("getHours", |args, _| whole_units(args, 3_600_000_000_000)),
        ("getMinutes", |args, _| whole_units(args, 60_000_000_000)),
        ("getSeconds", |args, _| whole_units(args, 1_000_000_000)),
        ("getMilliseconds", |args, _| whole_units(args, 1_000_000)),
    ];
    let dates = timestamp_getters.into_iter().map(|(name, body)| {
        Function::new(name).member(&[Type::Timestamp], Type::Int, body).member(
            &[Type::Timestamp, Type::String],
            Type::Int,
            body,
        )
    });
    let durations =
        duration_getters.into_iter().map(|(name, body)| Function::new(name).member(&[Type::Duration], Type::Int, body));
    dates.chain(durations).collect()
}

/// How many whole `unit`s a duration has.
fn whole_units(args: &[Value], unit: i64) -> Result<Value, Error> {
    match args {
        [Value::Duration(nanoseconds)] => Ok(Value::Int(nanoseconds / unit)),
        _ => Err(Error::no_such_overload()),
    }
}

/// A part of a date, in UTC or in the given time zone.
fn timestamp_part(args: &[Value], extract: fn(&Zoned) -> i64) -> Result<Value, Error> {
    let (at, zone) = match args {
        [Value::Timestamp(at)] => (at, TimeZone::UTC),
        [Value::Timestamp(at), Value::String(name)] => (at, parse_zone(name)?),
        _ => return Err(Error::no_such_overload()),
    };
    Ok(Value::Int(extract(&at.to_zoned(zone))))
}

/// Parses a time zone name or a UTC offset such as `-08:00`.
fn parse_zone(name: &str) -> Result<TimeZone, Error> {
    let Some((hours, minutes)) = name.split_once(':') else {
        return match name {
            "" | "UTC" => Ok(TimeZone::UTC),
            _ => {
                trireme_machinery::time::zone(name).ok_or_else(|| Error::evaluate(format!("unknown time zone {name}")))
            }
        };
    };
    let number = |text: &str| {
        let parse_error = || Error::evaluate(format!("strconv.Atoi: parsing {text:?}: invalid syntax"));
        text.parse::<i32>().map_err(|_| parse_error())
    };
    let (hours, minutes) = (number(hours)?, number(minutes)?);
    if !(0..60).contains(&minutes) {
        return Err(Error::evaluate(format!("timezone offset minutes out of range [0, 59]: {name}")));
    }
    let minutes = if name.starts_with('-') { -minutes } else { minutes };
    hours
        .checked_mul(3600)
        .and_then(|seconds| Offset::from_seconds(seconds.checked_add(minutes * 60)?).ok())
        .map(Offset::to_time_zone)
        .ok_or_else(|| Error::evaluate(format!("unknown time zone {name}")))
}
