//! Tracks which of a Pod's status reports have reached the API server.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// Shared by a worker and the reporter. Reports are numbered, and settling one also settles those that it replaced.
#[derive(Debug, Clone, Default)]
pub struct Written(Arc<Counters>);

#[derive(Debug, Default)]
struct Counters {
    sent: AtomicU64,
    settled: AtomicU64,
    revision: AtomicI64,
}

impl Written {
    /// The number of a report that is about to be sent.
    pub fn next(&self) -> u64 {
        self.0.sent.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Marks a report as written at a revision, or as abandoned.
    pub fn settle(&self, number: u64, revision: Option<i64>) {
        self.0.revision.fetch_max(revision.unwrap_or_default(), Ordering::Relaxed);
        self.0.settled.fetch_max(number, Ordering::Release);
    }

    /// Whether this revision includes every report, so that any difference in it comes from another client.
    pub fn is_in(&self, revision: i64) -> bool {
        let settled = self.0.settled.load(Ordering::Acquire);
        settled >= self.0.sent.load(Ordering::Relaxed) && revision >= self.0.revision.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pending_report_is_in_no_revision() {
        let written = Written::default();
        assert!(written.is_in(5), "nothing was reported");
        let (first, second) = (written.next(), written.next());
        assert!(!written.is_in(5));
        written.settle(first, Some(7));
        assert!(!written.is_in(8), "the second is on its way");
        written.settle(second, Some(9));
        assert_eq!([written.is_in(8), written.is_in(9)], [false, true]);
        // A rejected report creates no revision, so the last written one is final.
        let third = written.next();
        written.settle(third, None);
        assert!(written.is_in(9));
    }

    #[test]
    fn a_report_settles_those_it_replaced() {
        let written = Written::default();
        written.next();
        written.settle(written.next(), Some(3));
        assert!(written.is_in(3));
    }
}
