//! Formats a history as text: changes, Events and gaps in chronological order.

use console::style;
use jiff::Timestamp;
use trireme_history::{Action, Change, Event, Gap, History, Origin};
use trireme_inspect::history::summary;
use trireme_inspect::text::{one_line, sanitize};
use trireme_machinery::time::format_micro;

pub(super) fn text(history: &History) -> String {
    let mut entries: Vec<(Timestamp, String)> = history.gaps.iter().map(|gap| (gap.to, self::gap(gap))).collect();
    let mut latest = Timestamp::MIN;
    for change in &history.changes {
        // Changes stay in the store's order even if the API servers' clocks disagree.
        latest = latest.max(change.origin.time);
        entries.push((latest, self::change(change)));
    }
    entries.extend(history.events.iter().flatten().map(|event| (event.origin.time, self::event(event))));
    entries.sort_by_key(|(time, _)| *time);
    entries.into_iter().map(|(_, text)| text).collect::<Vec<_>>().join("\n")
}

pub(crate) fn gap(gap: &Gap) -> String {
    let period = match gap.from {
        Some(from) => format!("from {} to {}", format_micro(from), format_micro(gap.to)),
        None => format!("before {}", format_micro(gap.to)),
    };
    format!("gap: records {period} may be missing: {}", one_line(&gap.reason))
}

pub(crate) fn user(origin: &Origin) -> String {
    one_line(&match (origin.user.as_str(), origin.impersonator.as_str()) {
        ("", _) => "an unknown user".to_owned(),
        (user, "") => user.to_owned(),
        (user, impersonator) => format!("{user} (impersonated by {impersonator})"),
    })
}

fn change(change: &Change) -> String {
    let Change { origin, revision, .. } = change;
    let action = match change.action {
        _ if change.status_only => format!("status updated by {}", user(origin)),
        Action::Created => format!("created by {}", user(origin)),
        Action::Updated => format!("updated by {}", user(origin)),
        Action::Deleted => format!("deleted by {}", user(origin)),
        Action::Observed => "found after a gap".to_owned(),
    };
    let heading = format!("{}  revision {revision}  {action}", format_micro(origin.time));
    if change.status_only {
        return format!("{heading}\n    {}", style(summary(change)).dim());
    }
    let mut lines = vec![style(heading).bold().to_string()];
    let trace = [&origin.trace_url, &origin.trace_id].into_iter().find(|trace| !trace.is_empty());
    lines.extend(trace.map(|trace| format!("    trace: {}", one_line(trace))));
    lines.extend(sanitize(&change.diff).lines().map(|line| match line.chars().next() {
        Some('+') => format!("    {}", style(line).green()),
        Some('-') => format!("    {}", style(line).red()),
        _ => format!("    {line}"),
    }));
    lines.join("\n")
}

fn event(event: &Event) -> String {
    let count = if event.count > 1 { format!(" (x{})", event.count) } else { String::new() };
    let text = format!("{} {}{count}: {}", event.r#type, event.reason, event.message);
    format!("{}  event  {}", format_micro(event.origin.time), one_line(&text))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn records_are_merged_by_time_and_sanitized() {
        let history = json!({
            "changes": [{
                "action": "Updated", "revision": 7, "uid": "u", "time": "2026-01-01T00:00:02Z", "user": "ann\n\u{1b}[2J",
                "traceUrl": "http://jaeger/trace/1", "statusOnly": false, "fields": [], "diff": "-a: 1\n+a: \u{9b}2\n",
            }],
            "events": [{
                "name": "e", "revision": 8, "time": "2026-01-01T00:00:03Z",
                "type": "Warning", "reason": "BackOff", "message": "a\nb", "count": 2,
            }],
            "gaps": [{"from": null, "to": "2026-01-01T00:00:01Z", "reason": "recording had not begun"}],
        });
        console::set_colors_enabled(false);
        assert_eq!(
            text(&serde_json::from_value(history).unwrap()).lines().collect::<Vec<_>>(),
            [
                "gap: records before 2026-01-01T00:00:01.000000Z may be missing: recording had not begun",
                "2026-01-01T00:00:02.000000Z  revision 7  updated by ann \u{fffd}[2J",
                "    trace: http://jaeger/trace/1",
                "    -a: 1",
                "    +a: \u{fffd}2",
                "2026-01-01T00:00:03.000000Z  event  Warning BackOff (x2): a b",
            ]
        );
    }
}
