//! Computes `Retry-After`, which grows with the number of recent rejections.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// The longest, in seconds.
const LONGEST: i32 = 32;

/// What a priority level tells those whom it refuses.
#[derive(Debug, Default)]
pub(super) struct Retry {
    state: Mutex<RecentRejections>,
}

#[derive(Debug)]
struct RecentRejections {
    /// Refusals of a second, by second.
    refused: VecDeque<(i64, i32)>,
    pause: i32,
    /// When the pause was made longer.
    raised: i64,
}

impl Default for RecentRejections {
    fn default() -> Self {
        Self { refused: VecDeque::new(), pause: 1, raised: i64::MIN / 2 }
    }
}

// === impl Retry ===

impl Retry {
    /// Notes a refusal in this second (of any clock); answers after how many it may be tried again.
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
    /// Looks at the seconds before this one: doubles the pause if many were refused in as many seconds, and shortens it by
    /// one if few were.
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

    /// Upstream's table: seconds, how many are refused in each, and what they are told.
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
