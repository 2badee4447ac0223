//! Computes `Retry-After`, which grows with the number of recent rejections.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// The maximum Retry-After, in seconds.
const MAX_RETRY_AFTER: i32 = 32;

/// Computes a priority level's Retry-After for rejected requests.
#[derive(Debug, Default)]
pub(super) struct RetryAfter {
    state: Mutex<RecentRejections>,
}

#[derive(Debug)]
struct RecentRejections {
    /// Rejection counts per second.
    counts: VecDeque<(i64, i32)>,
    delay: i32,
    /// When the delay was last increased.
    raised_at: i64,
}

impl Default for RecentRejections {
    fn default() -> Self {
        Self { counts: VecDeque::new(), delay: 1, raised_at: i64::MIN / 2 }
    }
}

// === impl RetryAfter ===

impl RetryAfter {
    /// Records a rejection in this second (on any clock) and returns the Retry-After in seconds.
    pub(super) fn record_rejection(&self, now: i64) -> i32 {
        let mut recent = self.state.lock();
        match recent.counts.back_mut() {
            Some((second, count)) if *second == now => *count += 1,
            _ => {
                recent.adjust_delay(now);
                recent.counts.push_back((now, 1));
            }
        }
        recent.delay
    }
}

impl RecentRejections {
    /// Counts the rejections of the last `delay` seconds. Doubles the delay if there were many, and shortens it by one
    /// second if there were few.
    fn adjust_delay(&mut self, now: i64) {
        while self.counts.front().is_some_and(|(second, _)| now - second > i64::from(MAX_RETRY_AFTER)) {
            self.counts.pop_front();
        }
        let delay = i64::from(self.delay);
        let rejected: i32 =
            self.counts.iter().filter(|(second, _)| now - second <= delay).map(|(_, count)| count).sum();
        if now - self.raised_at >= delay && rejected >= 3 * self.delay {
            self.delay = (self.delay * 2).min(MAX_RETRY_AFTER);
            self.raised_at = now;
        } else if rejected < self.delay && self.delay > 1 {
            self.delay -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Upstream's table: seconds, rejections in each, and the resulting Retry-After.
    #[test]
    fn retry_after_grows_under_overload() {
        let retry = RetryAfter::default();
        let steps = [
            (0, 5, 1),
            (1, 11, 2),
            (2, 1, 2),
            (3, 11, 4),
            (4, 1, 4),
            (7, 1, 8),
            (11, 1, 8),
            (15, 1, 7),
            (17, 1, 6),
            (21, 14, 5),
            (22, 1, 10),
        ];
        for (second, rejections, expected) in steps {
            let last = (0..rejections).map(|_| retry.record_rejection(second)).last();
            assert_eq!(last, Some(expected), "in second {second}");
        }
    }
}
