//! Exponential backoff.

use std::time::Duration;

/// A delay that grows up to a maximum. By default it doubles, and has up to a quarter of jitter added.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    factor: f64,
    jitter: f64,
    failures: i32,
}

impl Backoff {
    /// A backoff without failures.
    #[must_use]
    pub fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, factor: 2.0, jitter: 0.25, failures: 0 }
    }

    /// Sets the factor by which the delay grows.
    #[must_use]
    pub fn with_factor(self, factor: f64) -> Self {
        Self { factor, ..self }
    }

    /// Sets the largest fraction of the delay that is added at random.
    #[must_use]
    pub fn with_jitter(self, jitter: f64) -> Self {
        Self { jitter, ..self }
    }

    /// Records a failure and returns the delay.
    pub fn wait(&mut self) -> Duration {
        let grown = Duration::try_from_secs_f64(self.first.as_secs_f64() * self.factor.powi(self.failures));
        self.failures = self.failures.saturating_add(1);
        let delay = grown.map_or(self.longest, |delay| delay.min(self.longest));
        delay.saturating_add(delay.mul_f64(self.jitter * rand::random::<f64>()))
    }

    /// Records a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

/// `first` doubled `failures` times, at most `longest`.
#[must_use]
pub fn exponential(first: Duration, longest: Duration, failures: u32) -> Duration {
    first.checked_mul(2u32.saturating_pow(failures.min(31))).map_or(longest, |wait| wait.min(longest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_up_to_the_longest() {
        let (first, longest) = (Duration::from_millis(5), Duration::from_secs(1000));
        assert_eq!(exponential(first, longest, 0), first);
        assert_eq!(exponential(first, longest, 3), Duration::from_millis(40));
        assert_eq!(exponential(first, longest, 60), longest);
    }

    #[test]
    fn a_backoff_grows_by_its_factor_until_it_is_reset() {
        let mut backoff =
            Backoff::new(Duration::from_secs(2), Duration::from_secs(5)).with_factor(1.5).with_jitter(0.0);
        assert_eq!([(); 4].map(|()| backoff.wait().as_millis()), [2000, 3000, 4500, 5000]);
        backoff.reset();
        assert_eq!(backoff.wait(), Duration::from_secs(2));
    }
}
