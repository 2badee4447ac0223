//! Divides a period among the spans that cover it, so that the parts add up to the whole.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;

use serde::Serialize;

use super::Span;
use super::waits::is_wait;

/// The names that stand beside those of the services.
pub(super) const WAITING: &str = "waiting";
pub(super) const UNEXPLAINED: &str = "unexplained";
pub(super) const CLIENT: &str = "client";
const RUNTIME: &str = "runtime";
const WEBHOOK: &str = "webhook";

/// The time of one component in a trace, in microseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ComponentTime {
    pub(super) service: String,
    pub(super) micros: u64,
}

/// A part of the period, and the span that it is booked to.
pub(super) struct Slice<'a> {
    pub(super) span: Option<&'a Span>,
    pub(super) time: Range<u64>,
}

impl Slice<'_> {
    pub(super) fn micros(&self) -> u64 {
        self.time.end - self.time.start
    }
}

pub(super) fn is_runtime_call(span: &Span) -> bool {
    span.name.starts_with("cri.")
}

pub(super) fn is_webhook_call(span: &Span) -> bool {
    span.name == "admit.webhook"
}

/// The component that a span's own time is booked to.
pub(super) fn component(span: &Span) -> &str {
    match span {
        _ if is_wait(span) => WAITING,
        _ if is_runtime_call(span) => RUNTIME,
        _ if is_webhook_call(span) => WEBHOOK,
        _ => &span.service,
    }
}

/// Books each moment to one span: to a wait, or else to a call of the runtime, which status writes run beside, or else
/// to the span that started last. Each span comes with the time from which it no longer counts.
pub(super) fn divide<'a>(period: Range<u64>, mut spans: Vec<(&'a Span, u64)>) -> Vec<Slice<'a>> {
    spans.sort_by_key(|(span, _)| span.start);
    let mut upcoming = spans.iter().copied().enumerate().peekable();
    let mut started = BinaryHeap::new();
    let mut slices: Vec<Slice<'a>> = Vec::new();
    let mut now = period.start;
    while now < period.end {
        while let Some((index, (span, cutoff))) = upcoming.next_if(|(_, (span, _))| span.start <= now) {
            let rank = (is_wait(span), is_runtime_call(span), span.start, Reverse(span.duration));
            started.push((rank, index, span.end().min(cutoff)));
        }
        while started.peek().is_some_and(|(_, _, end)| *end <= now) {
            started.pop();
        }
        let next_start = upcoming.peek().map_or(period.end, |(_, (span, _))| span.start.min(period.end));
        let span = started.peek().map(|(_, index, _)| spans[*index].0);
        let end = started.peek().map_or(next_start, |(_, _, end)| next_start.min(*end));
        match slices.last_mut() {
            Some(last) if last.span.map(|span| &span.id) == span.map(|span| &span.id) => last.time.end = end,
            _ => slices.push(Slice { span, time: now..end }),
        }
        now = end;
    }
    slices
}

/// The components by their time, longest first.
pub(super) fn by_component(slices: &[Slice<'_>]) -> Vec<ComponentTime> {
    let mut sums = BTreeMap::<&str, u64>::new();
    for slice in slices {
        *sums.entry(slice.span.map_or(UNEXPLAINED, component)).or_default() += slice.micros();
    }
    let to_time = |(service, micros): (&str, u64)| ComponentTime { service: service.to_owned(), micros };
    let mut times = Vec::from_iter(sums.into_iter().map(to_time));
    times.sort_by_key(|time| Reverse(time.micros));
    times
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_moment_is_booked_once() {
        let spans = [
            Span::new(["a", "", "apiserver", "POST"], 0, 100),
            Span::new(["b", "a", "store", "kv.Txn"], 10, 40),
            // Concurrent with the other.
            Span::new(["c", "a", "store", "kv.Txn"], 30, 40),
            Span::new(["d", "a", "kubelet", "sync pod"], 110, 500),
            Span::new(["e", "d", "kubelet", "cri.RunPodSandbox"], 115, 70),
            Span::new(["f", "d", "apiserver", "PATCH"], 120, 5),
        ];
        let totals = by_component(&divide(0..200, spans.iter().map(|span| (span, u64::MAX)).collect()));
        let times = Vec::from_iter(totals.iter().map(|total| (total.service.as_str(), total.micros)));
        assert_eq!(times, [("runtime", 70), ("store", 60), ("apiserver", 40), ("kubelet", 20), ("unexplained", 10)]);
    }
}
