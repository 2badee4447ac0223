//! Token buckets on tokio's clock.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use governor::clock::Clock;
use governor::middleware::NoOpMiddleware;
use governor::state::{InMemoryState, NotKeyed};
use governor::{Quota, RateLimiter};

/// The longest time to refill a whole bucket. governor counts nanoseconds in 64 bits, which larger settings overflow.
const MAX_REFILL: Duration = Duration::from_hours(100 * 365 * 24);

/// A token bucket that starts full.
pub(crate) struct TokenBucket(RateLimiter<NotKeyed, InMemoryState, TokioClock, NoOpMiddleware<Instant>>);

/// Lets tests pause and advance time.
#[derive(Clone)]
struct TokioClock;

impl Clock for TokioClock {
    type Instant = Instant;

    fn now(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }
}

impl TokenBucket {
    /// Creates a bucket of `burst` tokens (at least one) that gains `rate` tokens per second.
    pub(crate) fn new(rate: f64, burst: u32) -> Self {
        let burst = NonZeroU32::new(burst).unwrap_or(NonZeroU32::MIN);
        let period = Duration::try_from_secs_f64(rate.recip()).unwrap_or(MAX_REFILL).min(MAX_REFILL / burst.get());
        // A period of zero means more than a token per nanosecond.
        let quota = Quota::with_period(period).unwrap_or(Quota::per_second(NonZeroU32::MAX));
        Self(RateLimiter::direct_with_clock(quota.allow_burst(burst), TokioClock))
    }

    /// Takes a token if there is one.
    pub(crate) fn try_take(&self) -> bool {
        self.0.check().is_ok()
    }

    /// Waits for a token and takes it.
    pub(crate) async fn take(&self) {
        while let Err(not_until) = self.0.check() {
            tokio::time::sleep_until(not_until.earliest_possible().into()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn idle_bucket_is_capped_at_burst() {
        let bucket = TokenBucket::new(2.0, 3);
        for _ in 0..2 {
            assert_eq!([(); 4].map(|()| bucket.try_take()), [true, true, true, false]);
            tokio::time::advance(Duration::from_secs(60)).await;
        }
    }

    #[test]
    fn extreme_settings_do_not_overflow() {
        for (rate, burst) in [(f64::MIN_POSITIVE, u32::MAX), (f64::MIN_POSITIVE, 1), (f64::MAX, u32::MAX)] {
            assert!(TokenBucket::new(rate, burst).try_take(), "{rate} {burst}");
        }
    }
}
