//! Draws a trace as text, with one line and one bar per span.

use std::collections::{HashMap, HashSet};
use std::fmt::Write as _;

use super::{Span, times};

/// The minimum width of the time axis.
const NARROW: usize = 20;
/// The widths of the service, name and duration columns.
const SERVICE: usize = 12;
const NAME: usize = 52;
const DURATION: usize = 9;
/// Leaf spans shorter than this fraction of the trace are omitted.
const SHORT: u64 = 500;
/// Steps within a service that get their own line.
const STEPS: [&str; 2] = ["cri.", "nft "];

/// The terminal's width.
pub(super) fn width() -> usize {
    console::Term::stdout().size_checked().map_or(120, |(_, columns)| columns.into())
}

/// Renders the waterfall and each component's time.
pub(super) fn draw(spans: &[Span], width: usize, all: bool) -> String {
    let begin = spans.iter().map(|span| span.start).min().unwrap_or_default();
    let end = spans.iter().map(Span::end).max().unwrap_or_default();
    let whole = (end - begin).max(1);
    let axis = width.saturating_sub(SERVICE + NAME + DURATION + 4).max(NARROW);
    let shown: Vec<Span> = if all { spans.to_vec() } else { outline(spans, whole / SHORT) };
    let mut text = String::new();
    for (depth, span) in ordered(&shown) {
        let name = cut(&format!("{}{}", "  ".repeat(depth.min(12)), name(&span.name)), NAME);
        let bar = bar(span.start - begin, span.duration, whole, axis);
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{:<SERVICE$} {name:<NAME$} {:>DURATION$} {bar}", span.service, duration(span.duration));
        if let Some(error) = span.error.as_ref().filter(|error| !error.is_empty()) {
            let _ = writeln!(text, "{:<SERVICE$} {}! {error}", "", "  ".repeat(depth.min(12)));
        }
    }
    if spans.iter().all(|span| !span.parent.is_empty()) {
        let _ = writeln!(text, "{:<SERVICE$} the root span is not available", "");
    }
    let left_out = spans.len() - shown.len();
    if left_out > 0 {
        let _ = writeln!(text, "{:<SERVICE$} {left_out} more spans (use --all to show them)", "");
    }
    let _ = writeln!(text, "\ntotal {}; time by component:", duration(whole));
    for took in times::by_service(spans) {
        let _ = writeln!(text, "  {:<SERVICE$} {:>DURATION$}", took.service, duration(took.micros));
    }
    text
}

/// Selects the spans that hand work to another component, and those that failed. Omits the store's spans, recorded
/// Events and no-op reconciliations.
fn outline(spans: &[Span], short: u64) -> Vec<Span> {
    let known: HashMap<&str, &Span> = spans.iter().map(|span| (span.id.as_str(), span)).collect();
    let parent = |span: &Span| known.get(span.parent.as_str()).copied();
    let causes: HashSet<&str> = spans.iter().map(|span| span.parent.as_str()).collect();
    let is_shown = |span: &Span| {
        let enters = parent(span).is_none_or(|parent| parent.service != span.service);
        let is_step = STEPS.iter().any(|step| span.name.starts_with(step));
        let is_idle = span.duration < short && !causes.contains(span.id.as_str());
        let is_aside = span.service == "store" || span.name.ends_with("/events") || span.name == "watch.dispatch";
        span.error.is_some() || (enters || is_step) && !is_idle && !is_aside
    };
    let mut shown: Vec<Span> = spans.iter().filter(|span| is_shown(span)).cloned().collect();
    let ids: HashSet<String> = shown.iter().map(|span| span.id.clone()).collect();
    for span in &mut shown {
        // The closest ancestor that is also shown.
        let above = std::iter::successors(known.get(span.parent.as_str()).copied(), |span| parent(span));
        let above = above.into_iter().find(|span| ids.contains(&span.id));
        span.parent = above.map(|span| span.id.clone()).unwrap_or_default();
    }
    shown
}

/// Shortens a request to its verb and resource: `POST deployments`, `PATCH pods/status`.
fn name(name: &str) -> String {
    let Some((verb, path)) = name.split_once(" /api") else { return name.to_owned() };
    let path = match path.split_once("/{namespace}/") {
        Some((_, path)) => path,
        // `/v1/nodes`, `s/storage.k8s.io/v1/storageclasses`
        None => path.splitn(if path.starts_with('s') { 4 } else { 3 }, '/').last().unwrap_or(path),
    };
    format!("{verb} {}", path.replace("/{name}", ""))
}

/// Orders every span after its parent, with its depth. Orphans are at the top level.
fn ordered(spans: &[Span]) -> Vec<(usize, &Span)> {
    let known: HashMap<&str, &Span> = spans.iter().map(|span| (span.id.as_str(), span)).collect();
    let mut children: HashMap<&str, Vec<&Span>> = HashMap::new();
    let mut stack = Vec::new();
    for span in spans {
        if known.contains_key(span.parent.as_str()) {
            children.entry(&span.parent).or_default().push(span);
        } else {
            stack.push((0, span));
        }
    }
    stack.reverse();
    let mut ordered = Vec::new();
    while let Some((depth, span)) = stack.pop() {
        ordered.push((depth, span));
        let below = children.remove(span.id.as_str()).unwrap_or_default();
        stack.extend(below.into_iter().rev().map(|child| (depth + 1, child)));
    }
    ordered
}

fn bar(start: u64, duration: u64, whole: u64, axis: usize) -> String {
    let column = |at: u64| usize::try_from(u128::from(at) * axis as u128 / u128::from(whole)).unwrap_or(axis);
    let from = column(start).min(axis - 1);
    let to = column(start + duration).clamp(from + 1, axis);
    format!("{}{}", " ".repeat(from), "█".repeat(to - from))
}

fn cut(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    let head: String = text.chars().take(width - 1).collect();
    format!("{head}…")
}

fn duration(micros: u64) -> String {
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
        let text = str::to_owned;
        Span {
            id: text(id),
            parent: text(parent),
            service: text(service),
            name: text(id),
            start,
            duration,
            error: None,
        }
    }

    #[test]
    fn causes_come_before_what_follows_and_bars_lie_in_time() {
        let spans = [
            span("apply", "", "apiserver", 1_000, 500_000),
            span("authorize", "apply", "apiserver", 1_100, 10),
            span("txn", "apply", "store", 2_000, 250_000),
            span("reconcile", "txn", "controllers", 501_000, 500_000),
        ];
        let drawn = draw(&spans, 0, false);
        let lines: Vec<&str> = drawn.lines().collect();
        assert!(lines[0].starts_with("apiserver    apply ") && lines[0].ends_with(" 500.0 ms ██████████"), "{drawn}");
        assert!(lines[1].starts_with("controllers    reconcile "), "{drawn}");
        assert!(lines[1].ends_with(" 500.0 ms           ██████████"), "{drawn}");
        assert!(lines[2].contains("2 more spans"), "{drawn}");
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
            assert_eq!(name(long), short);
        }
    }
}
