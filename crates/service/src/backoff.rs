//! Exponential backoff: backon's delays, with the proportional jitter of client-go's `wait.Backoff`.

use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};

/// The delay stops growing after this many failures, even if it has not reached its maximum.
const MAX_STEPS: u32 = 1000;

/// A delay that grows up to a maximum. By default it doubles, and has up to a quarter of jitter added.
#[derive(Debug, Clone)]
pub struct Backoff {
    delays: ExponentialBuilder,
    jitter: f64,
    failures: u32,
}

impl Backoff {
    /// Creates a backoff that starts at `initial` and is capped at `max`.
    #[must_use]
    pub fn new(initial: Duration, max: Duration) -> Self {
        let delays = ExponentialBuilder::new().with_min_delay(initial.min(max)).with_max_delay(max).without_max_times();
        Self { delays, jitter: 0.25, failures: 0 }
    }

    /// Sets the factor by which the delay grows.
    #[must_use]
    pub fn with_factor(self, factor: f32) -> Self {
        Self { delays: self.delays.with_factor(factor), ..self }
    }

    /// Sets the largest fraction of the delay that is added at random.
    #[must_use]
    pub fn with_jitter(self, jitter: f64) -> Self {
        Self { jitter, ..self }
    }

    /// Records a failure and returns the delay.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay_after(self.failures);
        self.failures = self.failures.saturating_add(1);
        delay.saturating_add(delay.mul_f64(self.jitter * rand::random::<f64>()))
    }

    /// Records a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    fn delay_after(&self, failures: u32) -> Duration {
        self.delays.build().nth(failures.min(MAX_STEPS) as usize).map_or(Duration::MAX, round_to_millis)
    }
}

/// `initial` doubled `failures` times, at most `max`.
#[must_use]
pub fn exponential(initial: Duration, max: Duration, failures: u32) -> Duration {
    Backoff::new(initial, max).delay_after(failures)
}

/// Removes the error of backon's `f32` arithmetic. Timers are no finer than a millisecond.
fn round_to_millis(delay: Duration) -> Duration {
    let millis = delay.as_micros().saturating_add(500) / 1000;
    if millis == 0 { delay } else { u64::try_from(millis).map_or(delay, Duration::from_millis) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_up_to_the_maximum() {
        let (initial, max) = (Duration::from_millis(5), Duration::from_secs(1000));
        for failures in 0..18 {
            assert_eq!(exponential(initial, max, failures), initial * (1 << failures));
        }
        assert_eq!([18, 60, u32::MAX].map(|failures| exponential(initial, max, failures)), [max; 3]);
        assert_eq!(exponential(max, initial, 0), initial, "the maximum limits the first delay too");
    }

    #[test]
    fn jitter_adds_at_most_its_fraction() {
        let delay = Duration::from_secs(4);
        let mut backoff = Backoff::new(delay, delay);
        let delays: Vec<_> = (0..100).map(|_| backoff.next_delay()).collect();
        assert!(delays.iter().all(|jittered| (delay..=Duration::from_secs(5)).contains(jittered)), "{delays:?}");
        assert!(delays.iter().any(|jittered| *jittered != delays[0]));
    }

    #[test]
    fn a_backoff_grows_by_its_factor_until_it_is_reset() {
        let mut backoff =
            Backoff::new(Duration::from_secs(2), Duration::from_secs(5)).with_factor(1.5).with_jitter(0.0);
        assert_eq!([(); 4].map(|()| backoff.next_delay().as_millis()), [2000, 3000, 4500, 5000]);
        backoff.reset();
        assert_eq!(backoff.next_delay(), Duration::from_secs(2));
    }
}
