//! Formats table cells.

use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::labels::Selector;
use trireme_machinery::quantity::Quantity;

use crate::json::{at, int, list, str};

/// A cell with the string at a path.
pub(crate) fn text(obj: &Value, path: &str) -> Value {
    Value::from(str(obj, path))
}

/// A cell with the string at a path, or `fallback` if there is none.
pub(crate) fn text_or(obj: &Value, path: &str, fallback: &str) -> Value {
    let text = str(obj, path);
    Value::from(if text.is_empty() { fallback } else { text })
}

/// A cell with the number at a path.
pub(crate) fn number(obj: &Value, path: &str) -> Value {
    Value::from(int(obj, path))
}

/// A cell with the boolean at a path.
pub(crate) fn boolean(obj: &Value, path: &str, fallback: bool) -> Value {
    Value::from(at(obj, path).as_bool().unwrap_or(fallback))
}

/// A cell with the number of items or keys at a path.
pub(crate) fn count(obj: &Value, path: &str) -> Value {
    Value::from(match at(obj, path) {
        Value::Array(items) => items.len(),
        Value::Object(map) => map.len(),
        _ => 0,
    })
}

/// A cell with the age of the object.
pub(crate) fn age(obj: &Value, now: Timestamp) -> Value {
    Value::from(since(at(obj, "metadata.creationTimestamp"), now))
}

/// The time elapsed since `time`.
pub(crate) fn since(time: &Value, now: Timestamp) -> String {
    match time.as_str().and_then(|t| t.parse::<Timestamp>().ok()) {
        Some(then) => human_duration(now.as_second() - then.as_second()),
        None => "<unknown>".to_owned(),
    }
}

/// A human-readable duration in at most two units.
pub(crate) fn human_duration(seconds: i64) -> String {
    let (minutes, hours) = (seconds / 60, seconds / 3600);
    let days = hours / 24;
    let two_units = |major: i64, unit: &str, minor: i64, minor_unit: &str| {
        if minor == 0 { format!("{major}{unit}") } else { format!("{major}{unit}{minor}{minor_unit}") }
    };
    match seconds {
        s if s < -1 => "<invalid>".to_owned(),
        s if s < 0 => "0s".to_owned(),
        s if s < 120 => format!("{s}s"),
        _ if minutes < 10 => two_units(minutes, "m", seconds % 60, "s"),
        _ if minutes < 180 => format!("{minutes}m"),
        _ if hours < 8 => two_units(hours, "h", minutes % 60, "m"),
        _ if hours < 48 => format!("{hours}h"),
        _ if hours < 192 => two_units(days, "d", hours % 24, "h"),
        _ if days < 365 * 2 => format!("{days}d"),
        _ if days < 365 * 8 => two_units(days / 365, "y", days % 365, "d"),
        _ => format!("{}y", days / 365),
    }
}

/// A cell with labels as `a=b,c=d`.
pub(crate) fn labels(obj: &Value, path: &str) -> Value {
    let pairs: Vec<String> = at(obj, path)
        .as_object()
        .into_iter()
        .flatten()
        .map(|(k, v)| format!("{k}={}", v.as_str().unwrap_or_default()))
        .collect();
    Value::from(if pairs.is_empty() { "<none>".to_owned() } else { pairs.join(",") })
}

/// A cell with a label selector.
pub(crate) fn selector(obj: &Value, path: &str) -> Value {
    let selector = at(obj, path);
    let text = match Selector::from_label_selector(selector) {
        Ok(_) if selector.is_null() => String::new(),
        Ok(selector) => selector.to_string(),
        Err(_) => return Value::from("<error>"),
    };
    Value::from(if text.is_empty() { "<none>".to_owned() } else { text })
}

/// A cell with one string field of each container.
fn container_field(obj: &Value, path: &str, key: &str) -> Value {
    let texts: Vec<&str> = list(obj, path).iter().map(|c| c[key].as_str().unwrap_or_default()).collect();
    Value::from(texts.join(","))
}

/// A cell with the names of containers.
pub(crate) fn container_names(obj: &Value, path: &str) -> Value {
    container_field(obj, path, "name")
}

/// A cell with the images of containers.
pub(crate) fn images(obj: &Value, path: &str) -> Value {
    container_field(obj, path, "image")
}

/// At most `max` strings, followed by a count of the rest.
pub(crate) fn truncated_list(texts: &[String], max: usize, placeholder: &str) -> String {
    match texts.len() {
        0 => placeholder.to_owned(),
        n if n > max => format!("{} + {} more...", texts[..max].join(","), n - max),
        _ => texts.join(","),
    }
}

/// Access modes in their short forms.
pub(crate) fn access_modes(obj: &Value, path: &str) -> Value {
    let modes: Vec<&str> = list(obj, path).iter().filter_map(Value::as_str).collect();
    let abbreviations =
        [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")];
    let short: Vec<&str> =
        abbreviations.iter().filter(|(long, _)| modes.contains(long)).map(|(_, short)| *short).collect();
    Value::from(short.join(","))
}

/// A quantity, `0` if there is none.
pub(crate) fn quantity(value: &Value) -> String {
    value.as_str().and_then(|t| Quantity::parse(t).ok()).unwrap_or_else(Quantity::zero).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_human_readable() {
        for (seconds, expected) in
            [(-5, "<invalid>"), (0, "0s"), (119, "119s"), (120, "2m"), (330, "5m30s"), (3600, "60m"), (10800, "3h")]
        {
            assert_eq!(human_duration(seconds), expected);
        }
        assert_eq!(human_duration(3600 * 7 + 60 * 5), "7h5m");
        assert_eq!(human_duration(86400 * 3 + 3600 * 2), "3d2h");
        assert_eq!(human_duration(86400 * 400), "400d");
        assert_eq!(human_duration(86400 * 800), "2y70d");
    }
}
