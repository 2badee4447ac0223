//! Finds out whether a cluster is at rest by asking its controllers, and lets the time pass that they wait for.

use std::time::Duration;

use jiff::SignedDuration;
use serde::Deserialize as _;
use serde_json::json;
use tokio::time::Instant;
use trireme_inspect::access::Api;
use trireme_machinery::meta;
use trireme_testing::{CLOCK_ADVANCES, Timer};

use super::objects;

/// The controllers whose timers finish a change: `minReadySeconds` and tolerations. The others start new work, or
/// depend on what containers do.
const FOLLOWED: [&str; 6] =
    ["replicaset", "replicationcontroller", "statefulset", "daemonset", "taint-eviction", "device-taint-eviction"];
const MAX_SIMULATED_TIME: Duration = Duration::from_hours(1);
const MAX_REAL_TIME: Duration = Duration::from_secs(30);
/// A timer that is computed again from a timestamp in whole seconds may move by this much.
const TOLERANCE: SignedDuration = SignedDuration::from_secs(2);
/// The shortest advance, which only waits for the controllers.
pub(crate) const NO_TIME: Duration = Duration::from_millis(1);

/// What the controllers report after an advance of the clock.
#[derive(Default)]
pub(crate) struct Progress {
    is_busy: bool,
    timers: Vec<Timer>,
    /// The time until each of the timers.
    delays: Vec<Duration>,
    /// The time that has passed in this advance and those that continued it.
    pub(crate) elapsed: Duration,
}

impl Progress {
    pub(crate) async fn after(api: &Api, duration: Duration) -> anyhow::Result<Self> {
        let spec = json!({"duration": format!("{}ms", duration.as_millis())});
        let advance = objects::create(api, CLOCK_ADVANCES, json!({"spec": spec}), false).await?;
        let timers = Vec::<Timer>::deserialize(&advance["status"]["timers"]).unwrap_or_default();
        let started = meta::creation_timestamp(&advance).unwrap_or_default();
        let delay = |timer: &Timer| Duration::try_from(timer.due.duration_since(started)).unwrap_or_default();
        let delays = timers.iter().map(|timer| delay(timer).saturating_sub(duration)).collect();
        Ok(Self { is_busy: advance["status"]["busy"] == true, timers, delays, elapsed: duration })
    }

    pub(crate) async fn advance(self, api: &Api, duration: Duration) -> anyhow::Result<Self> {
        Ok(Self { elapsed: self.elapsed + duration, ..Self::after(api, duration).await? })
    }

    /// Advances the clock past the timers that finish what has changed since `earlier`.
    pub(crate) async fn finish(mut self, api: &Api, earlier: &Self) -> anyhow::Result<Self> {
        let deadline = Instant::now() + MAX_REAL_TIME;
        let limit = self.elapsed + MAX_SIMULATED_TIME;
        while let Some(delay) = self.next_step(earlier).filter(|delay| self.elapsed + *delay <= limit)
            && Instant::now() < deadline
        {
            self = self.advance(api, delay.max(Duration::from_secs(1))).await?;
        }
        Ok(self)
    }

    pub(crate) fn is_finished(&self, earlier: &Self) -> bool {
        !self.is_busy && self.next_step(earlier).is_none()
    }

    /// The timers that `earlier` did not have, with the time until each.
    pub(crate) fn new_timers<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = (&'a Timer, Duration)> {
        let is_same = |a: &Timer, b: &Timer| {
            a.controller == b.controller && a.object == b.object && a.due.duration_since(b.due).abs() < TOLERANCE
        };
        let all = self.timers.iter().zip(self.delays.iter().copied());
        all.filter(move |(timer, _)| !earlier.timers.iter().any(|old| is_same(old, timer)))
    }

    fn next_step(&self, earlier: &Self) -> Option<Duration> {
        let followed = self.new_timers(earlier).filter(|(timer, _)| FOLLOWED.contains(&timer.controller.as_str()));
        followed.map(|(_, delay)| delay).min()
    }
}
