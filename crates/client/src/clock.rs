//! The source of time. In tests, tokio's time is paused and the wall clock follows it, so hours pass in milliseconds
//! regardless of the machine's speed. An [adjustable](Clock::adjustable) clock can also be moved ahead in a running
//! cluster.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::{self, BoxStream, StreamExt as _};
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::key::ObjectKey;

/// Monotonic time, wall time and sleeping.
#[derive(Debug, Clone, Default)]
pub struct Clock {
    anchor: Option<(Instant, Timestamp)>,
    timeline: Option<Arc<Timeline>>,
}

/// What the clones of an adjustable clock share.
#[derive(Debug, Default)]
struct Timeline {
    offset: watch::Sender<Duration>,
    stops: Mutex<BTreeSet<Instant>>,
    participants: Mutex<Vec<Weak<dyn Participant>>>,
}

/// A controller that must finish its work before the clock moves on.
pub(crate) trait Participant: Send + Sync {
    /// Its activity, once it has seen everything that was written before the call.
    fn activity(&self) -> BoxFuture<'_, Activity>;

    /// At most this many of its earliest timers.
    fn timers(&self, limit: usize) -> BoxFuture<'_, Vec<Timer>>;

    /// Whether its delays are [`Delays::Background`].
    fn is_in_background(&self) -> bool;
}

/// A key that a controller will reconcile later, although nothing has changed or failed.
#[derive(Debug, Clone)]
pub struct Timer {
    /// The controller's name.
    pub controller: &'static str,
    /// The key.
    pub key: ObjectKey,
    /// When it is due, in [monotonic](Clock::monotonic) time.
    pub due: Instant,
}

/// What controllers have left to do.
#[derive(Debug, Clone, Copy, Default)]
pub struct Activity {
    /// A key is queued or being reconciled, or a controller has not started.
    pub is_busy: bool,
    /// The earliest [monotonic](Clock::monotonic) time at which there is more work.
    pub next_deadline: Option<Instant>,
}

/// What a controller's delayed keys mean to a clock that is moved ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delays {
    /// The clock must stop at each.
    Deadlines,
    /// The controller only polls, so the clock may skip any number of periods.
    Polling,
    /// Like `Polling`, but the clock moves on while the controller works. Only [`Clock::is_any_busy`] includes it.
    Background,
}

impl Clock {
    /// The machine's time.
    #[must_use]
    pub fn system() -> Self {
        Self::default()
    }

    /// The machine's time, until [`Self::set_offset`] moves it ahead.
    #[must_use]
    pub fn adjustable() -> Self {
        Self { anchor: None, timeline: Some(Arc::default()) }
    }

    /// How far it is ahead of the machine's time.
    #[must_use]
    pub fn offset(&self) -> Duration {
        self.timeline.as_ref().map_or(Duration::ZERO, |timeline| *timeline.offset.borrow())
    }

    /// Moves an adjustable clock ahead. The controllers that use it then run the keys that have become due.
    pub fn set_offset(&self, offset: Duration) {
        if let Some(timeline) = &self.timeline {
            timeline.offset.send_modify(|current| *current = offset.max(*current));
        }
    }

    /// Adds a deadline to the [`Activity`], for a controller that otherwise only polls.
    pub fn stop_after(&self, delay: Duration) {
        if let Some(timeline) = &self.timeline {
            let now = self.monotonic();
            let mut stops = timeline.stops.lock();
            *stops = stops.split_off(&now);
            stops.insert(now + delay);
        }
    }

    /// The activity of the controllers that [hold](crate::Controller::holds_clock) this clock.
    pub async fn activity(&self) -> Activity {
        let Some(timeline) = &self.timeline else { return Activity::default() };
        let participants = self.participants(false);
        let all = join_all(participants.iter().map(|participant| participant.activity())).await;
        let stop = timeline.stops.lock().range(self.monotonic()..).next().copied();
        Activity {
            is_busy: all.iter().any(|activity| activity.is_busy),
            next_deadline: all.iter().filter_map(|activity| activity.next_deadline).chain(stop).min(),
        }
    }

    /// Whether any controller of this clock has work, including those in the background.
    pub async fn is_any_busy(&self) -> bool {
        let participants = self.participants(true);
        let all = join_all(participants.iter().map(|participant| participant.activity())).await;
        all.iter().any(|activity| activity.is_busy)
    }

    /// The timers of the controllers that hold this clock, with at most `limit` for each.
    pub async fn timers(&self, limit: usize) -> Vec<Timer> {
        join_all(self.participants(false).iter().map(|participant| participant.timers(limit))).await.concat()
    }

    fn participants(&self, with_background: bool) -> Vec<Arc<dyn Participant>> {
        let all = self.timeline.as_ref().map(|timeline| timeline.participants.lock().clone()).unwrap_or_default();
        all.iter().filter_map(Weak::upgrade).filter(|it| with_background || !it.is_in_background()).collect()
    }

    pub(crate) fn add_participant(&self, participant: Weak<dyn Participant>) {
        if let Some(timeline) = &self.timeline {
            let mut participants = timeline.participants.lock();
            participants.retain(|other| other.strong_count() > 0);
            participants.push(participant);
        }
    }

    /// Yields whenever the clock has been moved.
    pub(crate) fn moves(&self) -> BoxStream<'static, ()> {
        let Some(timeline) = &self.timeline else { return stream::pending().boxed() };
        let next = |mut offset: watch::Receiver<_>| async move { offset.changed().await.ok().map(|()| ((), offset)) };
        stream::unfold(timeline.offset.subscribe(), next).boxed()
    }

    /// Monotonic time, for durations and never for stored timestamps.
    #[must_use]
    pub fn monotonic(&self) -> Instant {
        Instant::now() + self.offset()
    }

    /// Wall time, for stored timestamps.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        match self.anchor {
            None => Timestamp::now().saturating_add(self.offset()).unwrap_or(Timestamp::MAX),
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

    /// The time since `earlier`, or zero if that is in the future.
    #[must_use]
    pub fn since(&self, earlier: Timestamp) -> Duration {
        Duration::try_from(self.now().duration_since(earlier)).unwrap_or_default()
    }
}
