//! `--kube-api-qps` and `--kube-api-burst`.

use std::num::NonZeroU32;
use std::time::Duration;

use governor::clock::Clock;
use governor::middleware::NoOpMiddleware;
use governor::state::{InMemoryState, NotKeyed};
use governor::{Quota, RateLimiter};
use tokio::sync::Mutex;

const MAX_REFILL_TIME: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// A token bucket on the clock `C`.
pub(crate) type Bucket<C> = RateLimiter<NotKeyed, InMemoryState, C, NoOpMiddleware<<C as Clock>::Instant>>;

/// A full bucket of `burst` tokens, which gains one per `interval`.
pub(crate) fn bucket<C: Clock>(interval: Duration, burst: u32, clock: C) -> Bucket<C> {
    // Only an interval of zero is rejected, and that means no limit.
    let quota = Quota::with_period(interval).unwrap_or(Quota::per_second(NonZeroU32::MAX));
    RateLimiter::direct_with_clock(quota.allow_burst(NonZeroU32::new(burst).unwrap_or(NonZeroU32::MIN)), clock)
}

/// Delays requests that exceed a rate.
#[derive(Debug)]
pub(crate) struct Limiter {
    /// The mutex is fair, so requests get their tokens in order and only the first one sleeps.
    bucket: Mutex<Bucket<TokioClock>>,
}

/// tokio's time, which tests can pause.
#[derive(Debug, Clone)]
struct TokioClock;

impl Clock for TokioClock {
    type Instant = std::time::Instant;

    fn now(&self) -> Self::Instant {
        tokio::time::Instant::now().into_std()
    }
}

impl Limiter {
    pub(crate) fn new(per_second: f64, burst: u32) -> Self {
        let interval = Duration::from_secs_f64(1.0 / per_second.max(0.001));
        // governor counts the time to refill the whole bucket in 64 bits of nanoseconds.
        let burst = burst.min((MAX_REFILL_TIME.as_secs_f64() / interval.as_secs_f64()) as u32);
        Self { bucket: Mutex::new(bucket(interval, burst, TokioClock)) }
    }

    /// Waits for a token.
    pub(crate) async fn acquire(&self) {
        let bucket = self.bucket.lock().await;
        while let Err(denied) = bucket.check() {
            tokio::time::sleep(denied.wait_time_from(TokioClock.now())).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn allows_a_burst_then_limits_the_rate() {
        let limiter = Limiter::new(10.0, 5);
        let start = Instant::now();
        for _ in 0..5 {
            limiter.acquire().await;
        }
        assert!(start.elapsed() < Duration::from_millis(2));
        for _ in 0..10 {
            limiter.acquire().await;
        }
        let elapsed = start.elapsed();
        assert!(elapsed >= Duration::from_millis(990) && elapsed < Duration::from_millis(1100), "{elapsed:?}");
    }
}
