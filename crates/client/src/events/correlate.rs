//! Decides whether an event is created, counted, aggregated with similar ones or dropped. No I/O.

use std::collections::HashMap;
use std::time::Duration;

use governor::clock::FakeRelativeClock;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;

use crate::limit::{self, Bucket};

/// From this many similar events (same object, type and reason) within the interval, they are aggregated.
const AGGREGATE_THRESHOLD: usize = 10;
const AGGREGATE_INTERVAL_SECONDS: i64 = 600;
/// The burst of events per object. One more is allowed every five minutes.
const BURST: u32 = 25;
const REFILL_INTERVAL: Duration = Duration::from_secs(300);
/// The size of the caches.
const CACHE_SIZE: usize = 4096;

/// How an event is to be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Correlation {
    /// The existing Event whose count increases, or `None` for a new one.
    pub(super) name: Option<String>,
    pub(super) count: i32,
    pub(super) text: String,
    /// The message under which it is counted; empty for aggregated events.
    dedup_text: String,
}

/// What events about one object with one reason have in common.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    object: String,
    reason: String,
}

pub(super) fn key(object: &ObjectReference, kind: &str, reason: &str) -> Key {
    let field = |f: &Option<String>| f.clone().unwrap_or_default();
    Key {
        object: [
            field(&object.kind),
            field(&object.namespace),
            field(&object.name),
            field(&object.uid),
            field(&object.api_version),
            field(&object.field_path),
            // The rate limit is per type, so that Normal events and Warnings do not crowd each other out.
            kind.to_owned(),
        ]
        .join("\n"),
        reason: reason.to_owned(),
    }
}

#[derive(Debug)]
struct AggregateRecord {
    texts: Vec<String>,
    last: Timestamp,
}

#[derive(Debug)]
struct EventRecord {
    name: String,
    count: i32,
}

#[derive(Debug, Default)]
pub(super) struct Correlator {
    similar: HashMap<Key, AggregateRecord>,
    records: HashMap<(Key, String), EventRecord>,
    buckets: HashMap<String, Bucket<FakeRelativeClock>>,
    /// The buckets' clock. It follows the events' timestamps, since events may wait in a queue.
    clock: FakeRelativeClock,
    previous_event: Option<Timestamp>,
}

impl Correlator {
    /// Correlates an event. Returns `None` if it is dropped.
    pub(super) fn correlate(&mut self, key: &Key, text: &str, now: Timestamp) -> Option<Correlation> {
        self.clear_full_caches();
        let similar = self
            .similar
            .entry(key.clone())
            .and_modify(|s| {
                if now.as_second() - s.last.as_second() > AGGREGATE_INTERVAL_SECONDS {
                    s.texts.clear();
                }
                s.last = now;
            })
            .or_insert_with(|| AggregateRecord { texts: Vec::new(), last: now });
        if !similar.texts.iter().any(|t| t == text) && similar.texts.len() < AGGREGATE_THRESHOLD {
            similar.texts.push(text.to_owned());
        }
        let merged = similar.texts.len() >= AGGREGATE_THRESHOLD;
        let (text, dedup_text) = if merged {
            (format!("(combined from similar events): {text}"), String::new())
        } else {
            (text.to_owned(), text.to_owned())
        };
        if !self.take_token(&key.object, now) {
            return None;
        }
        let existing = self.records.get(&(key.clone(), dedup_text.clone()));
        Some(Correlation {
            name: existing.map(|c| c.name.clone()),
            count: existing.map_or(1, |c| c.count.saturating_add(1)),
            text,
            dedup_text,
        })
    }

    /// Records the name of the Event that was written.
    pub(super) fn record_written(&mut self, key: &Key, correlation: &Correlation, name: String) {
        self.records
            .insert((key.clone(), correlation.dedup_text.clone()), EventRecord { name, count: correlation.count });
    }

    fn take_token(&mut self, object: &str, now: Timestamp) -> bool {
        if let Some(previous) = self.previous_event.replace(now) {
            self.clock.advance(Duration::try_from(now.duration_since(previous)).unwrap_or_default());
        }
        let new_bucket = || limit::bucket(REFILL_INTERVAL, BURST, self.clock.clone());
        self.buckets.entry(object.to_owned()).or_insert_with(new_bucket).check().is_ok()
    }

    /// The caches are only an optimization, so they are cleared when full.
    fn clear_full_caches(&mut self) {
        if self.similar.len() > CACHE_SIZE {
            self.similar.clear();
        }
        if self.records.len() > CACHE_SIZE {
            self.records.clear();
        }
        if self.buckets.len() > CACHE_SIZE {
            self.buckets.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + second).unwrap()
    }

    fn pod() -> Key {
        let object = ObjectReference { kind: Some("Pod".into()), name: Some("a".into()), ..Default::default() };
        key(&object, "Warning", "BackOff")
    }

    #[test]
    fn identical_events_are_counted() {
        let mut correlator = Correlator::default();
        let first = correlator.correlate(&pod(), "x", at(0)).unwrap();
        assert_eq!((first.name.as_deref(), first.count), (None, 1));
        correlator.record_written(&pod(), &first, "a.1".into());
        let second = correlator.correlate(&pod(), "x", at(1)).unwrap();
        assert_eq!((second.name.as_deref(), second.count), (Some("a.1"), 2));
    }

    #[test]
    fn similar_events_are_aggregated() {
        let mut correlator = Correlator::default();
        for i in 0..9 {
            assert_eq!(correlator.correlate(&pod(), &format!("x{i}"), at(i)).unwrap().text, format!("x{i}"));
        }
        let merged = correlator.correlate(&pod(), "x9", at(9)).unwrap();
        assert_eq!(merged.text, "(combined from similar events): x9");
        correlator.record_written(&pod(), &merged, "a.9".into());
        let next = correlator.correlate(&pod(), "x10", at(10)).unwrap();
        assert_eq!((next.name.as_deref(), next.count), (Some("a.9"), 2));
        assert_eq!(correlator.correlate(&pod(), "y", at(2000)).unwrap().text, "y");
    }

    #[test]
    fn events_are_rate_limited() {
        let mut correlator = Correlator::default();
        let allowed = (0..100).filter(|_| correlator.correlate(&pod(), "x", at(0)).is_some()).count();
        assert_eq!(allowed, 25);
        assert!(correlator.correlate(&pod(), "x", at(301)).is_some());
        assert!(correlator.correlate(&pod(), "x", at(302)).is_none());
    }
}
