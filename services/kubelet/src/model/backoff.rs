//! Exponential backoff, per container and per image.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::collections::HashMap;
use std::time::Duration;
use trireme_service::backoff::exponential;

const INITIAL_DELAY: Duration = Duration::from_secs(10);
/// The maximum delay (upstream's `maxContainerBackOff`).
pub(crate) const MAX_DELAY: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy)]
struct Entry {
    /// The number of failures before the last one.
    earlier_failures: u32,
    delay: Duration,
    since: Timestamp,
}

/// Backoffs by key.
#[derive(Debug, Clone, Default)]
pub(crate) struct Backoffs {
    entries: HashMap<String, Entry>,
    /// A lower cap than [`MAX_DELAY`].
    cap: Option<Duration>,
}

/// A backoff that has not expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ActiveBackoff {
    /// The total backoff delay.
    pub(crate) pause: Duration,
    /// The remaining time.
    pub(crate) left: Duration,
}

impl Backoffs {
    /// Backoffs that never exceed `cap`.
    pub(crate) fn with_cap(cap: Duration) -> Self {
        Self { cap: Some(cap), ..Self::default() }
    }

    /// Returns an error if the backoff that began at `from` has not expired.
    pub(crate) fn check(&self, key: &str, from: Timestamp, now: Timestamp) -> Result<(), ActiveBackoff> {
        let Some(entry) = self.entries.get(key).filter(|entry| !entry.is_stale(from)) else { return Ok(()) };
        let elapsed = Duration::try_from(now.duration_since(from)).unwrap_or_default();
        match entry.delay.checked_sub(elapsed).filter(|remaining| !remaining.is_zero()) {
            Some(remaining) => Err(ActiveBackoff { pause: entry.delay, left: remaining }),
            None => Ok(()),
        }
    }

    /// Like [`Backoffs::check`], counting from the last failure.
    pub(crate) fn check_since_failure(&self, key: &str, now: Timestamp) -> Result<(), ActiveBackoff> {
        match self.entries.get(key) {
            Some(entry) => self.check(key, entry.since, now),
            None => Ok(()),
        }
    }

    /// Records a failure, which doubles the delay.
    pub(crate) fn next(&mut self, key: &str, now: Timestamp) {
        let entry = self.entries.get(key).filter(|entry| !entry.is_stale(now));
        let earlier_failures = entry.map_or(0, |entry| entry.earlier_failures.saturating_add(1));
        let delay = exponential(INITIAL_DELAY, self.cap.unwrap_or(MAX_DELAY), earlier_failures);
        self.entries.insert(key.to_owned(), Entry { earlier_failures, delay, since: now });
    }

    /// Forgets the failures of a key.
    pub(crate) fn reset(&mut self, key: &str) {
        self.entries.remove(key);
    }
}

impl Entry {
    /// Whether the last failure is so old that the delay starts over.
    fn is_stale(&self, at: Timestamp) -> bool {
        at.duration_since(self.since) > SignedDuration::try_from(MAX_DELAY * 2).unwrap_or(SignedDuration::MAX)
    }
}

/// Formats a duration like Go: `10s`, `1m20s`, `5m0s`, `120ms`, `1.5s`.
pub(crate) fn go_duration(duration: Duration) -> String {
    let trim = |number: f64| {
        let text = format!("{number:.9}");
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    if duration.is_zero() {
        return "0s".into();
    }
    if duration < Duration::from_secs(1) {
        return match duration.as_nanos() {
            nanos @ 0..1_000 => format!("{nanos}ns"),
            nanos @ 1_000..1_000_000 => format!("{}µs", trim(nanos as f64 / 1e3)),
            nanos => format!("{}ms", trim(nanos as f64 / 1e6)),
        };
    }
    let (hours, minutes) = (duration.as_secs() / 3600, duration.as_secs() / 60 % 60);
    let seconds = trim((duration.as_secs() % 60) as f64 + f64::from(duration.subsec_nanos()) / 1e9);
    match (hours, minutes) {
        (0, 0) => format!("{seconds}s"),
        (0, minutes) => format!("{minutes}m{seconds}s"),
        (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + second).unwrap()
    }

    #[test]
    fn delays_double_and_reset() {
        let mut backoffs = Backoffs::default();
        assert!(backoffs.check("a", at(0), at(0)).is_ok(), "the first restart is immediate");
        backoffs.next("a", at(0));
        let active = backoffs.check("a", at(5), at(7)).unwrap_err();
        assert_eq!((active.pause.as_secs(), active.left.as_secs()), (10, 8));
        assert!(backoffs.check("a", at(5), at(15)).is_ok());
        for _ in 0..9 {
            backoffs.next("a", at(20));
        }
        assert_eq!(backoffs.check("a", at(20), at(20)).unwrap_err().pause, MAX_DELAY);
        assert!(backoffs.check("a", at(700), at(700)).is_ok(), "the backoff resets after ten minutes without failure");
        backoffs.next("a", at(700));
        assert_eq!(backoffs.check("a", at(700), at(700)).unwrap_err().pause, INITIAL_DELAY);
    }

    #[test]
    fn formats_durations_like_go() {
        for (millis, text) in [
            (10_000, "10s"),
            (80_000, "1m20s"),
            (300_000, "5m0s"),
            (3_600_000, "1h0m0s"),
            (120, "120ms"),
            (1_500, "1.5s"),
        ] {
            assert_eq!(go_duration(Duration::from_millis(millis)), text);
        }
    }
}
