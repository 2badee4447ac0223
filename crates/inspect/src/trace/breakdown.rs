//! Where the time of a trace went. No I/O.

use std::ops::Range;

use serde::Serialize;
use trireme_telemetry::TraceParent;
use trireme_telemetry::attributes::{NAMESPACE, OBJECT, RESOURCE, WAIT_ENDED_BY, WAIT_MESSAGE};

use super::critical_path::{self, Link};
use super::outline::outline;
use super::times::{self, ComponentTime, Slice};
use super::tree::{Subject, Tree};
use super::waits::{self, is_ongoing, is_wait};
use super::{Span, adopt_operator_requests, end, gaps, is_command, lines, notes};

/// Unexplained time gets a line if it is longer than the total divided by this.
const GAP_DIVISOR: u64 = 50;
/// An outline omits the leaves that are shorter than the total divided by this.
const SHORT_SPAN_DIVISOR: u64 = 500;

/// The critical path of a trace, and its time. All times are in microseconds.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Breakdown {
    /// The spans on the path, or an outline if the trace has no workload. A wait or an unexplained gap is a span
    /// without a service.
    pub path: Vec<Span>,
    /// The length of the path.
    pub total: u64,
    /// Whether the path ends in a wait that is still going on.
    pub ongoing: bool,
    /// The parts of the total, longest first: the services, `runtime`, `webhook`, `client`, `waiting` and `unexplained`.
    pub components: Vec<ComponentTime>,
    /// The parts of `waiting`, in the order of time.
    pub waits: Vec<WaitTime>,
    /// What the total leaves out.
    pub notes: Vec<String>,
}

/// A wait on the critical path.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WaitTime {
    /// The ID of its span.
    pub id: String,
    /// As in `scheduling`.
    pub reason: String,
    /// The details.
    pub message: String,
    /// The component that reported it.
    pub service: String,
    /// The resource of the object that waited, as in `replicasets.apps`.
    pub resource: String,
    /// That object's namespace.
    pub namespace: String,
    /// That object's name.
    pub name: String,
    /// Since the epoch.
    pub start: u64,
    /// Its share of the total.
    pub micros: u64,
    /// Whether it is still going on.
    pub ongoing: bool,
    /// The change after which the object could proceed, if that belongs to another trace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_by: Option<Unblocker>,
    /// The span that the component has named as the wait's end.
    #[serde(skip)]
    pub(super) ending_span: Option<TraceParent>,
}

/// A change that ended a wait.
#[derive(Debug, Clone, Serialize)]
pub struct Unblocker {
    /// The ID of its trace.
    pub trace: String,
    /// As in `PATCH nodes node-1 by ann`.
    pub change: String,
}

impl Breakdown {
    /// Analyzes spans at the time `now`. If the trace has several workloads, the path is that of `target`, or else that
    /// of the slowest.
    pub(super) fn new(spans: &[Span], target: Option<Subject<'_>>, now: u64) -> Self {
        let mut spans = waits::resolve(spans, now);
        adopt_operator_requests(&mut spans);
        spans.retain(|span| !is_command(span));
        let tree = Tree::new(&spans);
        let end = end::find(&tree, target);
        let notes = notes::omissions(&tree, target, end);
        let Some(end) = end else { return Self { notes, ..Self::of_outline(&spans) } };
        let recorded = critical_path::leading_to(&tree, end);
        let gaps = gaps::explain(&tree, &recorded);
        let mut links = Vec::new();
        for (gap, link) in gaps.iter().zip(recorded) {
            links.extend(gap.iter().map(|task| Link { task, handover: None, cutoff: task.end() }).chain([link]));
        }
        Self { notes, ..Self::of_path(&tree, &links, end) }
    }

    fn of_path<'a>(tree: &Tree<'a>, links: &[Link<'a>], end: &Span) -> Self {
        let start = links.iter().map(|link| link.task.start).min().unwrap_or(end.start);
        let total = end.end().saturating_sub(start);
        let mut covering = Vec::new();
        for link in links {
            covering.extend(tree.steps(link.task).into_iter().chain([link.task]).map(|span| (span, link.cutoff)));
        }
        let slices = times::divide(start..end.end(), covering);
        let waits = links.iter().map(|link| link.task).filter(|task| is_wait(task));
        Self {
            path: lines::select(tree, links, &slices, total / GAP_DIVISOR),
            total,
            ongoing: is_ongoing(end),
            components: times::by_component(&slices),
            waits: waits.map(|wait| WaitTime::new(wait, &slices, is_ongoing(wait) && wait.id == end.id)).collect(),
            notes: Vec::new(),
        }
    }

    fn of_outline(spans: &[Span]) -> Self {
        let whole = period(spans);
        let path = outline(spans, (whole.end - whole.start) / SHORT_SPAN_DIVISOR);
        // A span that is not shown must not stretch the total.
        let shown = period(&path);
        let total = shown.end - shown.start;
        let client = gaps::client(spans);
        let slices = times::divide(shown, client.iter().chain(spans).map(|span| (span, u64::MAX)).collect());
        Self { path, total, components: times::by_component(&slices), ..Self::default() }
    }
}

impl WaitTime {
    fn new(span: &Span, slices: &[Slice<'_>], ongoing: bool) -> Self {
        let text = |key| span.attribute(key).unwrap_or_default().to_owned();
        let own_slices = slices.iter().filter(|slice| slice.span.is_some_and(|other| other.id == span.id));
        Self {
            id: span.id.clone(),
            reason: waits::reason(span).unwrap_or_default().to_owned(),
            message: text(WAIT_MESSAGE),
            service: span.service.clone(),
            resource: text(RESOURCE),
            namespace: text(NAMESPACE),
            name: text(OBJECT),
            start: span.start,
            micros: own_slices.map(Slice::micros).sum(),
            ongoing,
            ended_by: None,
            ending_span: span.attribute(WAIT_ENDED_BY).and_then(TraceParent::parse),
        }
    }
}

/// From the first start to the last end.
pub(super) fn period(spans: &[Span]) -> Range<u64> {
    spans.iter().map(|span| span.start).min().unwrap_or_default()..spans.iter().map(Span::end).max().unwrap_or_default()
}
