//! Holds back the inner spans of routine writes, and releases them for a write that turns out to be slow or to fail.
//!
//! The span IDs carry all that other processes need: two bytes that mark a compact write or one of its details, and three
//! that identify the write. The other three are random.

use std::collections::VecDeque;
use std::sync::LazyLock;

use opentelemetry::trace::SpanId;
use opentelemetry_sdk::trace::SpanData;
use parking_lot::Mutex;

use crate::step::{Record, TRACER};
use crate::{TraceParent, ids, processor};

const WRITE: [u8; 2] = [0xde, 0x7a];
const DETAIL: [u8; 2] = [0xde, 0x7b];
const MAX_HELD_SPANS: usize = 2048;
/// Some details end after their write, so released writes are remembered.
const MAX_RELEASED_WRITES: usize = 64;

/// Three bytes.
type WriteId = u32;

struct Held {
    /// A released span leaves a gap, so that the others need not move.
    spans: VecDeque<(WriteId, Option<HeldSpan>)>,
    released: VecDeque<WriteId>,
}

enum HeldSpan {
    Built(Box<SpanData>),
    Step(Record),
}

static HELD: Mutex<Held> = Mutex::new(Held { spans: VecDeque::new(), released: VecDeque::new() });

/// Whether `TRIREME_TRACE_DETAIL` asks this process for every span.
#[must_use]
pub fn is_full() -> bool {
    static IS_FULL: LazyLock<bool> =
        LazyLock::new(|| std::env::var("TRIREME_TRACE_DETAIL").is_ok_and(|it| it == "full"));
    *IS_FULL
}

/// Runs `start`, which first reads the context of one span. That span becomes a compact write.
pub fn compact<T>(start: impl FnOnce() -> T) -> T {
    ids::with_span_id(Some(new_id(WRITE, rand::random())), start)
}

/// Whether the details of this span are held back.
#[must_use]
pub fn is_compact(span: SpanId) -> bool {
    write_of(span).is_some()
}

/// Exports the details that this process has of a compact write, and those that end later.
pub fn release(write: SpanId) {
    let Some(write) = write_of(write) else { return };
    let mut held = HELD.lock();
    if held.released.len() >= MAX_RELEASED_WRITES {
        held.released.pop_front();
    }
    held.released.push_back(write);
    let spans =
        Vec::from_iter(held.spans.iter_mut().filter(|(id, _)| *id == write).filter_map(|(_, span)| span.take()));
    drop(held);
    for span in spans {
        match (span, TRACER.get()) {
            (HeldSpan::Built(span), _) => processor::export(*span),
            (HeldSpan::Step(step), Some(tracer)) => step.export(tracer),
            (HeldSpan::Step(_), None) => {}
        }
    }
}

/// The ID for a detail below this span, if that is part of a compact write.
pub(crate) fn child_id(parent: TraceParent) -> Option<SpanId> {
    write_of(parent.span_id()).map(|write| new_id(DETAIL, write))
}

/// Returns the span unless it is held back.
pub(crate) fn filter(span: SpanData) -> Option<SpanData> {
    hold(span.span_context.span_id(), span, |span| HeldSpan::Built(Box::new(span)))
}

/// Returns the step unless it is held back.
pub(crate) fn filter_step(step: Record) -> Option<Record> {
    hold(step.id, step, HeldSpan::Step)
}

fn hold<T>(id: SpanId, span: T, wrap: fn(T) -> HeldSpan) -> Option<T> {
    let Some(write) = write_of(id).filter(|_| id.to_bytes().starts_with(&DETAIL)) else { return Some(span) };
    let mut held = HELD.lock();
    if held.released.contains(&write) {
        return Some(span);
    }
    if held.spans.len() >= MAX_HELD_SPANS {
        held.spans.pop_front();
    }
    held.spans.push_back((write, Some(wrap(span))));
    None
}

/// An ID that is valid, and has neither mark.
pub(crate) fn unmarked(bits: u64) -> SpanId {
    SpanId::from(if is_compact(bits.into()) { !bits } else { bits.max(1) })
}

fn write_of(span: SpanId) -> Option<WriteId> {
    let [first, second, high, middle, low, ..] = span.to_bytes();
    [WRITE, DETAIL].contains(&[first, second]).then_some(u32::from_be_bytes([0, high, middle, low]))
}

fn new_id(mark: [u8; 2], write: WriteId) -> SpanId {
    let mut bytes = rand::random::<u64>().to_be_bytes();
    bytes[..2].copy_from_slice(&mark);
    bytes[2..5].copy_from_slice(&write.to_be_bytes()[1..]);
    SpanId::from_bytes(bytes)
}
