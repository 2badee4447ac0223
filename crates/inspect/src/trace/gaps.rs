//! Names the time before a task of the critical path, if it was spent in a queue, an operator or the user's command.

use std::ops::Range;

use trireme_telemetry::attributes::{PART_OF, QUEUED, USER};

use super::critical_path::Link;
use super::times::CLIENT;
use super::tree::Tree;
use super::{Span, is_inferred, waits};

/// In microseconds. A shorter gap is the delivery of a watch event.
const MIN_GAP: u64 = 100_000;

/// For each link, a span that covers the gap before it.
pub(super) fn explain(tree: &Tree<'_>, links: &[Link<'_>]) -> Vec<Option<Span>> {
    let mut covered = links.first().map_or(0, |first| first.task.start);
    let before = |link: &Link<'_>| {
        let gap = covered..link.task.start;
        let end = link.handover.map_or(0, Span::end).max(link.task.end());
        covered = covered.max(end.min(link.cutoff));
        (gap.start.saturating_add(MIN_GAP) <= gap.end).then(|| before(tree, link.task, gap)).flatten()
    };
    links.iter().map(before).collect()
}

/// A span from the first request of a command to its last.
pub(super) fn client(spans: &[Span]) -> Option<Span> {
    let requests = || spans.iter().filter(|span| span.attribute(PART_OF).is_some());
    Some(pause(requests().map(|span| span.start).min()?..requests().map(Span::end).max()?))
}

fn pause(gap: Range<u64>) -> Span {
    let texts = [&format!("gap {}", gap.start), "", CLIENT, "other requests and pauses of the command"];
    Span::new::<&str>(texts, gap.start, gap.end - gap.start)
}

fn before(tree: &Tree<'_>, task: &Span, gap: Range<u64>) -> Option<Span> {
    if tree.own_writes.iter().any(|write| write.id == task.id) {
        return Some(pause(gap));
    }
    if is_inferred(task) {
        let message = format!("until the next write of {}", task.attribute(USER)?);
        return Some(waits::implied(task, "operator", message, gap));
    }
    let queued = task.attribute(QUEUED)?.parse::<u64>().ok()?.saturating_mul(1000);
    let time = gap.start.max(gap.end.saturating_sub(queued))..gap.end;
    Some(waits::implied(task, "queue", "the controller was busy with other work".to_owned(), time))
}
