//! Computes `Retry-After`, which grows with the number of recent rejections.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// The maximum Retry-After, in seconds.
const LONGEST: i32 = 32;

/// Computes a priority level's Retry-After for rejected requests.
#[derive(Debug, Default)]
pub(super) struct Retry {
    state: Mutex<RecentRejections>,
}

#[derive(Debug)]
struct RecentRejections {
    /// Rejection counts per second.
    refused: VecDeque<(i64, i32)>,
    pause: i32,
    /// When the delay was last increased.
    raised: i64,
}

impl Default for RecentRejections {
    fn default() -> Self {
        Self { refused: VecDeque::new(), pause: 1, raised: i64::MIN / 2 }
    }
}

// === impl Retry ===

impl Retry {
    /// Records a rejection in this second (on any clock) and returns the Retry-After in seconds.
    pub(super) fn refused(&self, now: i64) -> i32 {
        let mut lately = self.state.lock();
        match lately.refused.back_mut() {
            Some((second, count)) if *second == now => *count += 1,
            _ => {
                lately.begin(now);
                lately.refused.push_back((now, 1));
            }
        }
        lately.pause
    }
}

impl RecentRejections {
    /// Examines the preceding seconds, as many as the delay. Doubles the delay if many requests were rejected, and
    /// shortens it by one second if few were.
    fn begin(&mut self, now: i64) {
        while self.refused.front().is_some_and(|(second, _)| now - second > i64::from(LONGEST)) {
            self.refused.pop_front();
        }
        let pause = i64::from(self.pause);
        let refused: i32 =
            self.refused.iter().filter(|(second, _)| now - second <= pause).map(|(_, count)| count).sum();
        if now - self.raised >= pause && refused >= 3 * self.pause {
            self.pause = (self.pause * 2).min(LONGEST);
            self.raised = now;
        } else if refused < self.pause && self.pause > 1 {
            self.pause -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Upstream's table: seconds, rejections in each, and the resulting Retry-After.
    #[test]
    fn an_onslaught_is_told_to_stay_away_longer() {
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
        for (second, refused, told) in steps {
            let last = (0..refused).map(|_| retry.refused(second)).last();
            assert_eq!(last, Some(told), "in second {second}");
        }
    }
}
