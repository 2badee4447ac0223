//! Token buckets, on governor.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use governor::clock::Clock;
use governor::middleware::NoOpMiddleware;
use governor::state::{InMemoryState, NotKeyed};
use governor::{Quota, RateLimiter};

/// A clock that its owner advances.
pub use governor::clock::FakeRelativeClock as ManualClock;

/// The longest time to refill a whole bucket. governor counts nanoseconds in 64 bits, which larger settings overflow.
const MAX_REFILL: Duration = Duration::from_hours(100 * 365 * 24);

/// A token bucket that starts full.
#[derive(Debug)]
pub struct TokenBucket<C: Clock = TokioClock> {
    limiter: RateLimiter<NotKeyed, InMemoryState, C, NoOpMiddleware<C::Instant>>,
    burst: NonZeroU32,
}

/// tokio's clock, which tests can pause and advance.
#[derive(Clone, Debug)]
pub struct TokioClock;

impl Clock for TokioClock {
    type Instant = Instant;

    fn now(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }
}

impl<C: Clock> TokenBucket<C> {
    /// Like [`TokenBucket::new`], on another clock.
    pub fn with_clock(rate: f64, burst: u32, clock: C) -> Self {
        let burst = NonZeroU32::new(burst).unwrap_or(NonZeroU32::MIN);
        let period = Duration::try_from_secs_f64(rate.recip()).unwrap_or(MAX_REFILL).min(MAX_REFILL / burst.get());
        // A period of zero means more than a token per nanosecond.
        let quota = Quota::with_period(period).unwrap_or(Quota::per_second(NonZeroU32::MAX));
        Self { limiter: RateLimiter::direct_with_clock(quota.allow_burst(burst), clock), burst }
    }

    /// Takes a token if there is one.
    pub fn try_take(&self) -> bool {
        self.limiter.check().is_ok()
    }
}

impl TokenBucket {
    /// Creates a bucket of `burst` tokens (at least one) that gains `rate` tokens per second.
    #[must_use]
    pub fn new(rate: f64, burst: u32) -> Self {
        Self::with_clock(rate, burst, TokioClock)
    }

    /// Waits for a token and takes it. Concurrent callers are served in no particular order.
    pub async fn take(&self) {
        self.take_many(1).await;
    }

    /// Waits for `count` tokens, which may be more than the burst, and takes them.
    pub async fn take_many(&self, mut count: u32) {
        // Taking half the burst at a time leaves room for the tokens that accrue while a timer is late.
        while let Some(batch) = NonZeroU32::new(count.min(self.burst.get().div_ceil(2))) {
            match self.limiter.check_n(batch) {
                Ok(Err(not_until)) => tokio::time::sleep_until(not_until.earliest_possible().into()).await,
                _ => count -= batch.get(),
            }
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

    #[tokio::test(start_paused = true)]
    async fn allows_a_burst_and_then_the_rate() {
        for (requests, size) in [(1100, 1), (11, 100), (1, 1100)] {
            let (bucket, start) = (TokenBucket::new(1000.0, 100), tokio::time::Instant::now());
            for _ in 0..requests {
                bucket.take_many(size).await;
            }
            assert_eq!(start.elapsed(), Duration::from_secs(1), "{requests} requests of {size} tokens");
        }
    }

    #[test]
    fn extreme_settings_do_not_overflow() {
        for (rate, burst) in [(f64::MIN_POSITIVE, u32::MAX), (f64::MIN_POSITIVE, 1), (f64::MAX, u32::MAX)] {
            assert!(TokenBucket::new(rate, burst).try_take(), "{rate} {burst}");
        }
    }
}
