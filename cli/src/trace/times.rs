//! Computes each component's own time: its spans minus the time spent waiting for children.

use std::collections::{BTreeMap, HashMap};

use serde::Serialize;

use super::Span;

/// The time of one component in a trace, in microseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct ComponentTime {
    pub(super) service: String,
    pub(super) micros: u64,
}

/// The components by time taken, longest first. A component's concurrent work counts once.
pub(super) fn by_service(spans: &[Span]) -> Vec<ComponentTime> {
    let mut children: HashMap<&str, Vec<Part>> = HashMap::new();
    for span in spans {
        children.entry(&span.parent).or_default().push((span.start, span.end()));
    }
    let mut own: BTreeMap<&str, Vec<Part>> = BTreeMap::new();
    for span in spans {
        let inside = children.remove(span.id.as_str()).unwrap_or_default();
        own.entry(&span.service).or_default().extend(between((span.start, span.end()), merged(inside)));
    }
    let sum = |parts| merged(parts).into_iter().map(|(start, end)| end - start).sum();
    let mut all: Vec<ComponentTime> = own
        .into_iter()
        .map(|(service, parts)| ComponentTime { service: service.to_owned(), micros: sum(parts) })
        .collect();
    all.sort_by_key(|took| std::cmp::Reverse(took.micros));
    all
}

/// A time interval: its start and end.
type Part = (u64, u64);

/// Merges intervals into sorted, non-overlapping ones.
fn merged(mut parts: Vec<Part>) -> Vec<Part> {
    parts.sort_unstable();
    let mut merged: Vec<Part> = Vec::new();
    for (start, end) in parts {
        match merged.last_mut() {
            Some(last) if start <= last.1 => last.1 = last.1.max(end),
            _ => merged.push((start, end)),
        }
    }
    merged
}

/// The parts of an interval that `parts` do not cover. A child may start after its parent has ended.
fn between((start, end): Part, parts: Vec<Part>) -> Vec<Part> {
    let mut free = Vec::new();
    let mut from = start;
    for (start, until) in parts.into_iter().filter(|(part, _)| *part < end) {
        free.push((from, start.max(from)));
        from = from.max(until);
    }
    free.push((from.min(end), end));
    free.retain(|(start, end)| start < end);
    free
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(id: &str, parent: &str, service: &str, start: u64, duration: u64) -> Span {
        let text = str::to_owned;
        Span { id: text(id), parent: text(parent), service: text(service), start, duration, ..Span::default() }
    }

    #[test]
    fn time_is_attributed_to_the_working_service() {
        let spans = [
            span("a", "", "apiserver", 0, 100),
            span("b", "a", "store", 10, 40),
            // Concurrent with the other, and outlasts its parent.
            span("c", "a", "store", 30, 40),
            span("d", "a", "controllers", 200, 50),
        ];
        let took = by_service(&spans);
        let times: Vec<(&str, u64)> = took.iter().map(|took| (took.service.as_str(), took.micros)).collect();
        assert_eq!(times, [("store", 60), ("controllers", 50), ("apiserver", 40)]);
    }
}
