//! Reports a cache, queue or lease that has stopped advancing, in the log and in the gauge `trireme_stalled`.

use std::sync::LazyLock;
use std::task;
use std::time::Duration;

use metrics::Gauge;
use trireme_service::actor::Timer;

/// Waiting for this long without advancing is a stall.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// A hidden setting, with which tests of a stall do not have to wait for the default.
const TIMEOUT_VARIABLE: &str = "TRIREME_STALL_TIMEOUT";

static TIMEOUT: LazyLock<Duration> = LazyLock::new(configured_timeout);

fn configured_timeout() -> Duration {
    let Ok(text) = std::env::var(TIMEOUT_VARIABLE) else { return DEFAULT_TIMEOUT };
    trireme_service::args::parse_duration(&text).unwrap_or_else(|error| {
        tracing::warn!(%error, "ignoring {TIMEOUT_VARIABLE}");
        DEFAULT_TIMEOUT
    })
}

/// Times the waits of one part of a component.
pub(crate) struct StallDetector {
    kind: &'static str,
    name: String,
    /// Counts the stalled parts, since several informers may watch one resource.
    gauge: Gauge,
    timer: Timer,
    is_stalled: bool,
}

impl StallDetector {
    pub(crate) fn new(kind: &'static str, name: String) -> Self {
        Self { kind, gauge: gauge(kind, name.clone()), name, timer: Timer::default(), is_stalled: false }
    }

    /// Records whether there is something to wait for.
    pub(crate) fn set_waiting(&mut self, is_waiting: bool) {
        if !is_waiting {
            self.advanced();
        } else if !self.is_stalled {
            self.timer.start(*TIMEOUT);
        }
    }

    /// Ends a stall, and the current wait.
    pub(crate) fn advanced(&mut self) {
        self.timer.set(None);
        if std::mem::take(&mut self.is_stalled) {
            self.gauge.decrement(1);
            tracing::info!(name = self.name, "the {} is no longer stalled", self.kind);
        }
    }

    /// Returns true once, when a stall begins.
    pub(crate) fn poll_stalled(&mut self, cx: &mut task::Context<'_>) -> bool {
        let has_stalled = self.timer.poll_expired(cx);
        if has_stalled {
            self.is_stalled = true;
            self.gauge.increment(1);
            tracing::warn!(name = self.name, "the {} has not advanced for {:?}", self.kind, *TIMEOUT);
        }
        has_stalled
    }
}

impl Drop for StallDetector {
    fn drop(&mut self) {
        self.gauge.decrement(u8::from(self.is_stalled));
    }
}

pub(crate) fn gauge(kind: &'static str, name: String) -> Gauge {
    metrics::gauge!("trireme_stalled", "kind" => kind, "name" => name)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn stalls_within(detector: &mut StallDetector, seconds: u64) -> bool {
        let stalled =
            std::future::poll_fn(
                |cx| if detector.poll_stalled(cx) { task::Poll::Ready(()) } else { task::Poll::Pending },
            );
        tokio::time::timeout(Duration::from_secs(seconds), stalled).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_long_wait_without_progress_is_a_stall() {
        let mut detector = StallDetector::new("queue", "test".to_owned());
        assert!(!stalls_within(&mut detector, 100).await, "idle");
        for _ in 0..3 {
            detector.advanced();
            detector.set_waiting(true);
            assert!(!stalls_within(&mut detector, 29).await, "busy");
        }
        detector.set_waiting(true);
        assert!(stalls_within(&mut detector, 2).await);
        detector.set_waiting(true);
        assert!(!stalls_within(&mut detector, 100).await, "reported twice");
        detector.set_waiting(false);
        assert!(!detector.is_stalled);
    }
}
