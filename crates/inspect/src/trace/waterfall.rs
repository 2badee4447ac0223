//! Draws a trace as text, with one line and one bar per span.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Write as _;

use trireme_telemetry::attributes::{PART_OF, WAIT_MESSAGE, WEBHOOK, WEBHOOK_RESULT};

use super::breakdown::{Breakdown, period};
use super::times::WAITING;
use super::waits::{is_ongoing, resolve};
use super::{Span, adopt_operator_requests, now};

/// The minimum width of the time axis.
const MIN_AXIS_WIDTH: usize = 20;
/// The widths of the service, name and duration columns.
const SERVICE_WIDTH: usize = 12;
const NAME_WIDTH: usize = 52;
const DURATION_WIDTH: usize = 9;

/// Renders the critical path, or all spans, and each component's time.
pub fn draw(spans: &[Span], width: usize, show_all: bool) -> String {
    draw_breakdown(spans, &Breakdown::new(spans, None, now()), width, show_all)
}

/// Like [`draw`], with the breakdown that [`explain`](super::explain) has made of the spans.
#[must_use]
pub fn draw_breakdown(spans: &[Span], breakdown: &Breakdown, width: usize, show_all: bool) -> String {
    let mut all = resolve(spans, now());
    adopt_operator_requests(&mut all);
    let visible = if show_all { &all } else { &breakdown.path };
    let axis = period(visible);
    let axis_width = width.saturating_sub(SERVICE_WIDTH + NAME_WIDTH + DURATION_WIDTH + 4).max(MIN_AXIS_WIDTH);
    let mut text = String::new();
    for (depth, span) in depth_first(visible) {
        let indent = "  ".repeat(depth.min(12));
        let webhook = span.attribute(WEBHOOK).map(|name| format!(" {name}")).unwrap_or_default();
        let name = truncate(&format!("{indent}{}{webhook}", short_name(&span.name)), NAME_WIDTH);
        let bar = bar(span.start - axis.start, span.duration, (axis.end - axis.start).max(1), axis_width);
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "{:<SERVICE_WIDTH$} {name:<NAME_WIDTH$} {:>DURATION_WIDTH$} {bar}",
            span.service,
            format_duration(span.duration)
        );
        for note in notes(span, breakdown) {
            let _ = writeln!(text, "{:<SERVICE_WIDTH$} {indent}{note}", "");
        }
    }
    if spans.iter().all(|span| !span.parent.is_empty() && span.attribute(PART_OF).is_none()) {
        let _ = writeln!(text, "{:<SERVICE_WIDTH$} the root span is not available", "");
    }
    let omitted = all.len().saturating_sub(visible.iter().filter(|span| !span.id.starts_with("gap ")).count());
    if omitted > 0 {
        let _ = writeln!(text, "{:<SERVICE_WIDTH$} {omitted} more spans (use --all to show them)", "");
    }
    text + &totals(breakdown) + &String::from_iter(breakdown.notes.iter().map(|note| format!("note: {note}\n")))
}

/// The lines below a span: its error, or the details of a wait.
fn notes(span: &Span, breakdown: &Breakdown) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(error) = span.error.as_ref().filter(|error| !error.is_empty()) {
        let has_failed_open = span.attribute(WEBHOOK_RESULT) == Some("failed open");
        notes.push(format!("! {error}{}", if has_failed_open { " (failed open)" } else { "" }));
    }
    let wait = breakdown.waits.iter().find(|wait| wait.id == span.id);
    if let Some(message) = span.attribute(WAIT_MESSAGE) {
        let is_ongoing = wait.map_or(is_ongoing(span), |wait| wait.ongoing);
        notes.push(format!("  {}{message}", if is_ongoing { "still waiting: " } else { "" }));
    }
    if let Some(unblocker) = wait.and_then(|wait| wait.ended_by.as_ref()) {
        let trace = if unblocker.trace.is_empty() { String::new() } else { format!(" (trace {})", unblocker.trace) };
        notes.push(format!("  ended after {}{trace}", unblocker.change));
    }
    notes
}

/// The total and its parts, with one part for each reason of a wait.
fn totals(breakdown: &Breakdown) -> String {
    let mut sums = BTreeMap::<String, u64>::new();
    for wait in &breakdown.waits {
        *sums.entry(format!("{WAITING}: {}", wait.reason)).or_default() += wait.micros;
    }
    let work = breakdown.components.iter().filter(|part| part.service != WAITING);
    let mut parts = Vec::from_iter(work.map(|part| (part.service.clone(), part.micros)).chain(sums));
    parts.sort_by_key(|(_, micros)| Reverse(*micros));
    let width = parts.iter().map(|(name, _)| name.len()).fold(SERVICE_WIDTH, usize::max);
    let so_far = if breakdown.ongoing { " so far" } else { "" };
    let mut text = format!("\ntotal {}{so_far}; time by component:\n", format_duration(breakdown.total));
    for (name, micros) in parts {
        let _ = writeln!(text, "  {name:<width$} {:>DURATION_WIDTH$}", format_duration(micros));
    }
    text
}

/// Shortens a request to its verb and resource: `POST deployments`, `PATCH pods/status`.
pub(super) fn short_name(name: &str) -> String {
    let Some((verb, path)) = name.split_once(" /api") else { return name.to_owned() };
    let path = match path.split_once("/{namespace}/") {
        Some((_, path)) => path,
        // `/v1/nodes`, `s/storage.k8s.io/v1/storageclasses`
        None => path.splitn(if path.starts_with('s') { 4 } else { 3 }, '/').last().unwrap_or(path),
    };
    format!("{verb} {}", path.replace("/{name}", ""))
}

/// Orders every span after its parent, with its depth. Orphans are at the top level.
fn depth_first(spans: &[Span]) -> Vec<(usize, &Span)> {
    let by_id: HashMap<&str, &Span> = spans.iter().map(|span| (span.id.as_str(), span)).collect();
    let mut children: HashMap<&str, Vec<&Span>> = HashMap::new();
    let mut stack = Vec::new();
    for span in spans {
        if by_id.contains_key(span.parent.as_str()) {
            children.entry(&span.parent).or_default().push(span);
        } else {
            stack.push((0, span));
        }
    }
    stack.reverse();
    let mut ordered = Vec::new();
    while let Some((depth, span)) = stack.pop() {
        ordered.push((depth, span));
        let direct_children = children.remove(span.id.as_str()).unwrap_or_default();
        stack.extend(direct_children.into_iter().rev().map(|child| (depth + 1, child)));
    }
    ordered
}

fn bar(start: u64, duration: u64, total: u64, axis_width: usize) -> String {
    let column =
        |at: u64| usize::try_from(u128::from(at) * axis_width as u128 / u128::from(total)).unwrap_or(axis_width);
    let from = column(start).min(axis_width - 1);
    let to = column(start.saturating_add(duration)).clamp(from + 1, axis_width);
    format!("{}{}", " ".repeat(from), "█".repeat(to - from))
}

fn truncate(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    let head: String = text.chars().take(width - 1).collect();
    format!("{head}…")
}

pub(super) fn format_duration(micros: u64) -> String {
    match micros {
        0..1_000 => format!("{micros} µs"),
        1_000..1_000_000 => format!("{}.{} ms", micros / 1_000, micros % 1_000 / 100),
        _ => format!("{}.{:02} s", micros / 1_000_000, micros % 1_000_000 / 10_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(id: &str, parent: &str, service: &str, start: u64, duration: u64) -> Span {
        Span::new([id, parent, service, id], start, duration)
    }

    #[test]
    fn parents_precede_children_and_bars_match_timing() {
        let spans = [
            span("apply", "", "apiserver", 1_000, 500_000),
            span("authorize", "apply", "apiserver", 1_100, 10),
            span("txn", "apply", "store", 2_000, 250_000),
            span("reconcile", "txn", "controllers", 501_000, 500_000),
        ];
        let chart = draw(&spans, 0, false);
        let lines: Vec<&str> = chart.lines().collect();
        assert!(lines[0].starts_with("apiserver    apply ") && lines[0].ends_with(" 500.0 ms ██████████"), "{chart}");
        assert!(lines[1].starts_with("controllers    reconcile "), "{chart}");
        assert!(lines[1].ends_with(" 500.0 ms           ██████████"), "{chart}");
        assert!(lines[2].contains("2 more spans"), "{chart}");
        assert!(draw(&spans, 0, true).contains("  authorize "));
    }

    #[test]
    fn requests_have_short_names() {
        for (long, short) in [
            ("POST /apis/apps/v1/namespaces/{namespace}/deployments", "POST deployments"),
            ("PATCH /api/v1/namespaces/{namespace}/pods/{name}/status", "PATCH pods/status"),
            ("PUT /api/v1/nodes/{name}", "PUT nodes"),
            ("reconcile deployment default/web", "reconcile deployment default/web"),
        ] {
            assert_eq!(short_name(long), short);
        }
    }
}
