//! Tracks which of a Pod's status reports have reached the API server.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// Shared by a worker and the reporter. Reports are numbered, and settling one also settles those that it replaced.
#[derive(Debug, Clone, Default)]
pub(crate) struct WriteTracker(Arc<Counters>);

#[derive(Debug, Default)]
struct Counters {
    sent: AtomicU64,
    settled: AtomicU64,
    revision: AtomicI64,
}

impl WriteTracker {
    /// The number of a report that is about to be sent.
    pub(crate) fn next(&self) -> u64 {
        self.0.sent.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Marks a report as written at a revision, or as abandoned.
    pub(crate) fn mark_finished(&self, number: u64, revision: Option<i64>) {
        self.0.revision.fetch_max(revision.unwrap_or_default(), Ordering::Relaxed);
        self.0.settled.fetch_max(number, Ordering::Release);
    }

    /// Whether this revision includes every report, so that any difference in it comes from another client.
    pub(crate) fn is_included_in(&self, revision: i64) -> bool {
        let settled = self.0.settled.load(Ordering::Acquire);
        settled >= self.0.sent.load(Ordering::Relaxed) && revision >= self.0.revision.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_report_is_not_included_in_any_revision() {
        let tracker = WriteTracker::default();
        assert!(tracker.is_included_in(5), "nothing was reported");
        let (first, second) = (tracker.next(), tracker.next());
        assert!(!tracker.is_included_in(5));
        tracker.mark_finished(first, Some(7));
        assert!(!tracker.is_included_in(8), "the second report is still in flight");
        tracker.mark_finished(second, Some(9));
        assert_eq!([tracker.is_included_in(8), tracker.is_included_in(9)], [false, true]);
        // A rejected report creates no revision, so the last written one is final.
        let third = tracker.next();
        tracker.mark_finished(third, None);
        assert!(tracker.is_included_in(9));
    }

    #[test]
    fn a_report_settles_those_it_replaced() {
        let tracker = WriteTracker::default();
        tracker.next();
        tracker.mark_finished(tracker.next(), Some(3));
        assert!(tracker.is_included_in(3));
    }
}
