//! Computes `Retry-After`, which grows with the number of recent rejections.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// The maximum Retry-After, in seconds.
const MAX_RETRY_AFTER: i32 = 32;

/// Computes a priority level's Retry-After for rejected requests.
#[derive(Debug, Default)]
pub(super) struct Retry {
    state: Mutex<RecentRejections>,
}

#[derive(Debug)]
struct RecentRejections {
    /// Rejection counts per second.
    rejected: VecDeque<(i64, i32)>,
    pause: i32,
    /// When the delay was last increased.
    raised: i64,
}

impl Default for RecentRejections {
    fn default() -> Self {
        Self { rejected: VecDeque::new(), pause: 1, raised: i64::MIN / 2 }
    }
}

// === impl Retry ===

impl Retry {
    /// Records a rejection in this second (on any clock) and returns the Retry-After in seconds.
    pub(super) fn rejected(&self, now: i64) -> i32 {
        let mut recent = self.state.lock();
        match recent.rejected.back_mut() {
            Some((second, count)) if *second == now => *count += 1,
            _ => {
                recent.begin(now);
                recent.rejected.push_back((now, 1));
            }
        }
        recent.pause
    }
}

impl RecentRejections {
    /// Examines the preceding seconds, as many as the delay. Doubles the delay if many requests were rejected, and
    /// shortens it by one second if few were.
    fn begin(&mut self, now: i64) {
        while self.rejected.front().is_some_and(|(second, _)| now - second > i64::from(MAX_RETRY_AFTER)) {
            self.rejected.pop_front();
        }
        let pause = i64::from(self.pause);
        let rejected: i32 =
            self.rejected.iter().filter(|(second, _)| now - second <= pause).map(|(_, count)| count).sum();
        if now - self.raised >= pause && rejected >= 3 * self.pause {
            self.pause = (self.pause * 2).min(MAX_RETRY_AFTER);
            self.raised = now;
        } else if rejected < self.pause && self.pause > 1 {
            self.pause -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Upstream's table: seconds, rejections in each, and the resulting Retry-After.
    #[test]
    fn retry_after_grows_under_overload() {
        let retry = Retry::default();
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
        for (second, rejected, reported) in steps {
            let last = (0..rejected).map(|_| retry.rejected(second)).last();
            assert_eq!(last, Some(reported), "in second {second}");
        }
    }
}
