//! The source of time. In tests, tokio's time is paused and the wall clock follows it, so hours pass in milliseconds
//! regardless of the machine's speed.

use std::time::Duration;

use jiff::Timestamp;
use tokio::time::Instant;

/// Monotonic time, wall time and sleeping.
#[derive(Debug, Clone, Default)]
pub struct Clock {
    anchor: Option<(Instant, Timestamp)>,
}

impl Clock {
    /// The machine's time.
    #[must_use]
    pub fn system() -> Self {
        Self { anchor: None }
    }

    /// A wall clock that starts at `wall` and follows tokio's (possibly paused) time.
    #[must_use]
    pub fn starting_at(wall: Timestamp) -> Self {
        Self { anchor: Some((Instant::now(), wall)) }
    }

    /// Monotonic time, for durations and never for stored timestamps.
    #[must_use]
    pub fn monotonic(&self) -> Instant {
        Instant::now()
    }

    /// Wall time, for stored timestamps.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        match self.anchor {
            None => Timestamp::now(),
            Some((start, wall)) => {
                let elapsed = jiff::SignedDuration::try_from(start.elapsed()).unwrap_or_default();
                wall.checked_add(elapsed).unwrap_or(wall)
            }
        }
    }

    /// Wall time as Kubernetes writes it in `metadata`: whole seconds.
    #[must_use]
    pub fn now_seconds(&self) -> Timestamp {
        let now = self.now();
        Timestamp::from_second(now.as_second()).unwrap_or(now)
    }

    /// Sleeps for `duration`.
    pub async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    /// The time since `earlier`, or zero if that is in the future.
    #[must_use]
    pub fn since(&self, earlier: Timestamp) -> Duration {
        Duration::try_from(self.now().duration_since(earlier)).unwrap_or_default()
    }
}
