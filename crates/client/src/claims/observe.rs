//! Decides when a worker's Lease has expired, from the times and contents of reads. No I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::record::Heartbeat;

/// Tracks how long other workers' Leases have been unchanged.
///
/// Only reads at most a quarter of the lease duration apart count as continuous, since an observer that was frozen or
/// disconnected knows nothing about the gap.
#[derive(Debug)]
pub(super) struct ExpiryTracker {
    duration: Duration,
    seen: BTreeMap<Arc<str>, Seen>,
    /// When the last read was sent and when it returned.
    last: Option<(Instant, Instant)>,
}

#[derive(Debug)]
struct Seen {
    revision: i64,
    /// The worker expires after this long without a renewal.
    duration: Duration,
    unchanged_since: Instant,
}

// === impl Silences ===

impl ExpiryTracker {
    /// A worker expires after `duration` without a renewal, or after its own Lease's duration if that is longer.
    pub(super) fn new(duration: Duration) -> Self {
        Self { duration, seen: BTreeMap::new(), last: None }
    }

    /// Records a read of all Leases that was sent at `asked` and returned at `answered`.
    pub(super) fn read<'a>(
        &mut self,
        leases: impl IntoIterator<Item = (&'a Arc<str>, &'a Heartbeat)>,
        asked: Instant,
        answered: Instant,
    ) {
        if self.last.is_some_and(|(_, last)| answered.saturating_duration_since(last) > self.duration / 4) {
            self.seen.clear();
        }
        self.last = Some((asked, answered));
        let mut before = std::mem::take(&mut self.seen);
        for (worker, sign) in leases {
            let unchanged = before.remove(worker).filter(|seen| seen.revision == sign.revision);
            let duration = self.duration.max(sign.duration);
            let seen = unchanged.unwrap_or(Seen { revision: sign.revision, duration, unchanged_since: answered });
            self.seen.insert(worker.clone(), seen);
        }
    }

    /// How long the worker had not renewed, as of the last read.
    pub(super) fn silent(&self, worker: &str) -> Duration {
        match (self.seen.get(worker), self.last) {
            // The result was current at some time after the read was sent.
            (Some(seen), Some((asked, _))) => asked.saturating_duration_since(seen.unchanged_since),
            _ => Duration::ZERO,
        }
    }

    /// Whether the worker has expired.
    pub(super) fn is_gone(&self, worker: &str) -> bool {
        self.seen.get(worker).is_some_and(|seen| self.silent(worker) >= seen.duration)
    }

    /// When the worker's Lease was first seen in its current version.
    pub(super) fn heard(&self, worker: &str) -> Option<Instant> {
        self.seen.get(worker).map(|seen| seen.unchanged_since)
    }

    /// The next expiry, if no worker renews.
    pub(super) fn next_gone(&self, now: Instant) -> Option<Instant> {
        self.seen.values().map(|seen| seen.unchanged_since + seen.duration).filter(|gone| *gone > now).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DURATION: Duration = Duration::from_secs(8);

    struct Watcher {
        start: Instant,
        silences: ExpiryTracker,
        worker: Arc<str>,
    }

    impl Watcher {
        fn new() -> Self {
            Self { start: Instant::now(), silences: ExpiryTracker::new(DURATION), worker: "a".into() }
        }

        /// Reads the worker's Lease between two times in seconds, and returns how long it had not been renewed.
        fn read(&mut self, revision: i64, asked: u64, answered: u64) -> u64 {
            let sign = Heartbeat { revision, ..Heartbeat::default() };
            let at = |seconds| self.start + Duration::from_secs(seconds);
            self.silences.read([(&self.worker, &sign)], at(asked), at(answered));
            self.silences.silent("a").as_secs()
        }
    }

    #[test]
    fn a_worker_that_renews_is_never_gone() {
        let mut watcher = Watcher::new();
        for second in 0..20 {
            assert!(watcher.read(i64::try_from(second / 2).unwrap() + 1, second, second) <= 2);
        }
    }

    #[test]
    fn silence_counts_over_close_reads() {
        let mut watcher = Watcher::new();
        for second in 0..8 {
            assert_eq!(watcher.read(7, second, second), second);
            assert!(!watcher.silences.is_gone("a"));
        }
        assert_eq!(watcher.silences.next_gone(watcher.start), Some(watcher.start + DURATION));
        watcher.read(7, 8, 8);
        assert!(watcher.silences.is_gone("a") && !watcher.silences.is_gone("b"));
        assert_eq!(watcher.silences.next_gone(watcher.start + DURATION), None);
    }

    #[test]
    fn a_frozen_reader_counts_anew() {
        let mut watcher = Watcher::new();
        watcher.read(7, 0, 0);
        assert_eq!(watcher.read(7, 3600, 3600), 0);
        assert_eq!(watcher.read(7, 3601, 3601), 1);
    }

    #[test]
    fn a_slow_answer_counts_from_its_question() {
        let mut watcher = Watcher::new();
        watcher.read(7, 0, 0);
        assert_eq!(watcher.read(7, 1, 2), 1);
    }

    #[test]
    fn who_was_not_there_counts_anew() {
        let mut watcher = Watcher::new();
        watcher.read(7, 0, 0);
        watcher.silences.read([], watcher.start, watcher.start);
        assert_eq!(watcher.read(7, 1, 1), 0);
    }
}
