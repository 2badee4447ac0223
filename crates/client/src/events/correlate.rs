//! Decides whether an event is created, counted, aggregated with similar ones or dropped. No I/O.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use trireme_service::cache::LookupCache;
use trireme_service::rate_limit::{ManualClock, TokenBucket};

/// The number of similar events (same object, type and reason) within the interval at which aggregation starts.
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
    pub(super) dedup_text: String,
}

/// Identifies the events with the same object, type and reason.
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

#[derive(Debug, Clone)]
struct AggregateRecord {
    texts: Vec<String>,
    last: Timestamp,
}

#[derive(Debug, Clone)]
struct EventRecord {
    name: String,
    count: i32,
}

#[derive(Debug)]
pub(super) struct Correlator {
    similar: LookupCache<AggregateRecord, Key>,
    records: LookupCache<EventRecord, (Key, String)>,
    buckets: LookupCache<Arc<TokenBucket<ManualClock>>, String>,
    /// The buckets' clock. It follows the events' timestamps, since events may wait in a queue.
    clock: ManualClock,
    previous_event: Option<Timestamp>,
}

impl Default for Correlator {
    fn default() -> Self {
        Self {
            similar: LookupCache::new(CACHE_SIZE),
            records: LookupCache::new(CACHE_SIZE),
            buckets: LookupCache::new(CACHE_SIZE),
            clock: ManualClock::default(),
            previous_event: None,
        }
    }
}

impl Correlator {
    /// Correlates an event. Returns `None` if it is dropped.
    pub(super) fn correlate(&mut self, key: &Key, text: &str, now: Timestamp) -> Option<Correlation> {
        let is_recent =
            |similar: &AggregateRecord| now.as_second() - similar.last.as_second() <= AGGREGATE_INTERVAL_SECONDS;
        let mut texts = self.similar.get(key).filter(is_recent).map(|similar| similar.texts).unwrap_or_default();
        if !texts.iter().any(|t| t == text) && texts.len() < AGGREGATE_THRESHOLD {
            texts.push(text.to_owned());
        }
        let is_aggregated = texts.len() >= AGGREGATE_THRESHOLD;
        self.similar.put_without_ttl(key.clone(), AggregateRecord { texts, last: now });
        let (text, dedup_text) = if is_aggregated {
            (format!("(combined from similar events): {text}"), String::new())
        } else {
            (text.to_owned(), text.to_owned())
        };
        if !self.take_token(&key.object, now) {
            return None;
        }
        let existing = self.records.get(&(key.clone(), dedup_text.clone()));
        Some(Correlation {
            count: existing.as_ref().map_or(1, |record| record.count.saturating_add(1)),
            name: existing.map(|record| record.name),
            text,
            dedup_text,
        })
    }

    /// Records the name of the Event that was written.
    pub(super) fn record_written(&mut self, key: &Key, correlation: &Correlation, name: String) {
        self.records.put_without_ttl(
            (key.clone(), correlation.dedup_text.clone()),
            EventRecord { name, count: correlation.count },
        );
    }

    fn take_token(&mut self, object: &str, now: Timestamp) -> bool {
        if let Some(previous) = self.previous_event.replace(now) {
            self.clock.advance(Duration::try_from(now.duration_since(previous)).unwrap_or_default());
        }
        let rate = REFILL_INTERVAL.as_secs_f64().recip();
        let new_bucket = || Arc::new(TokenBucket::with_clock(rate, BURST, self.clock.clone()));
        self.buckets.get_or_insert_with(object.to_owned(), new_bucket).try_take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + second).unwrap()
    }

    fn pod_key() -> Key {
        let object = ObjectReference { kind: Some("Pod".into()), name: Some("a".into()), ..Default::default() };
        key(&object, "Warning", "BackOff")
    }

    #[test]
    fn identical_events_are_counted() {
        let mut correlator = Correlator::default();
        let first = correlator.correlate(&pod_key(), "x", at(0)).unwrap();
        assert_eq!((first.name.as_deref(), first.count), (None, 1));
        correlator.record_written(&pod_key(), &first, "a.1".into());
        let second = correlator.correlate(&pod_key(), "x", at(1)).unwrap();
        assert_eq!((second.name.as_deref(), second.count), (Some("a.1"), 2));
    }

    #[test]
    fn similar_events_are_aggregated() {
        let mut correlator = Correlator::default();
        for i in 0..9 {
            assert_eq!(correlator.correlate(&pod_key(), &format!("x{i}"), at(i)).unwrap().text, format!("x{i}"));
        }
        let merged = correlator.correlate(&pod_key(), "x9", at(9)).unwrap();
        assert_eq!(merged.text, "(combined from similar events): x9");
        correlator.record_written(&pod_key(), &merged, "a.9".into());
        let next = correlator.correlate(&pod_key(), "x10", at(10)).unwrap();
        assert_eq!((next.name.as_deref(), next.count), (Some("a.9"), 2));
        assert_eq!(correlator.correlate(&pod_key(), "y", at(2000)).unwrap().text, "y");
    }

    #[test]
    fn a_noisy_object_stays_rate_limited_among_many_others() {
        let mut correlator = Correlator::default();
        let allowed = (0..2 * CACHE_SIZE).filter(|other| {
            let object = ObjectReference { name: Some(other.to_string()), ..ObjectReference::default() };
            correlator.correlate(&key(&object, "Normal", "Created"), "x", at(0));
            correlator.correlate(&pod_key(), "x", at(0)).is_some()
        });
        assert_eq!(allowed.count(), 25);
    }

    #[test]
    fn events_are_rate_limited() {
        let mut correlator = Correlator::default();
        let allowed = (0..100).filter(|_| correlator.correlate(&pod_key(), "x", at(0)).is_some()).count();
        assert_eq!(allowed, 25);
        assert!(correlator.correlate(&pod_key(), "x", at(301)).is_some());
        assert!(correlator.correlate(&pod_key(), "x", at(302)).is_none());
    }
}
