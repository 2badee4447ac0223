//! Waits for an operator to recover from a fault, and decides when to give up.

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{
    baseline::Baseline,
    runner::Runner,
    testbed::{POLL_INTERVAL, Slot},
    trial::{self, Trial},
};

/// How often the objects are read at first while the operator writes nothing.
const IDLE_READ_INTERVAL: Duration = Duration::from_secs(3);

/// How long a run waits for the expected state.
#[derive(Clone, Copy)]
pub(super) struct Timeouts {
    /// How long the operator must make no write before the objects are read.
    pub(super) quiet: Duration,
    /// The time within which the operator should reach the expected state.
    pub(super) recovery: Duration,
    /// How much longer a difference must last to be reported.
    pub(super) confirm: Duration,
}

/// How the state of a run compares with the expected one in the end.
#[derive(Default)]
pub(super) struct Ending {
    pub(super) differences: Vec<String>,
    /// The final state, if it differs.
    pub(super) objects: Vec<Value>,
    /// The differences that have turned out to occur without a fault too.
    pub(super) dismissed: Vec<String>,
    /// The earlier trial in which a lagging watch has led to the same differences.
    pub(super) race: Option<Trial>,
    /// Whether the differences were still changing.
    pub(super) is_changing: bool,
    /// Whether the operator has written after `--recovery`.
    pub(super) wrote_late: bool,
    /// How long the operator took, if that exceeded `--recovery`.
    pub(super) delay: Option<Duration>,
}

/// The cluster's objects at one moment, and how they differed from the expected state.
struct Reading {
    objects: Vec<Value>,
    differences: Vec<String>,
}

impl Runner<'_> {
    /// Reads the objects again and again after a fault, until they are as expected or the timeouts have passed.
    pub(super) async fn wait_for_recovery(&self, baseline: &Baseline, timeouts: Timeouts) -> anyhow::Result<Ending> {
        let Timeouts { quiet, recovery, confirm } = timeouts;
        let started = Instant::now();

        let mut previous: Option<Reading> = None;
        // When the differences last changed from one reading to the next.
        let mut changed_at = None;
        // The number of the operator's writes when the time for its recovery ran out.
        let mut timely_writes = None;

        loop {
            let was_quiet = self.wait_until_quiet(quiet).await?;
            let read_at = Instant::now();
            let objects = self.testbed.objects().await?;
            let differences = baseline.differences(&objects);

            let is_repeated = previous.as_ref().is_some_and(|previous| previous.differences == differences);
            if previous.is_some() && !is_repeated {
                changed_at = Some(read_at);
            }

            // A reading counts only if no restart of the operator has overlapped it, and the timeouts start over after one.
            let start = match self.restarted_at.get() {
                Some(restarted_at) if restarted_at <= read_at => started.max(restarted_at),
                _ => continue,
            };
            let elapsed = (read_at - start).saturating_sub(quiet);

            // The operator has recovered. It may never stop writing, so two good readings in a row count as well.
            if differences.is_empty() && (was_quiet || is_repeated) {
                let is_slow = elapsed > recovery && (is_repeated || still_differs(previous.as_ref(), baseline));
                return Ok(Ending { delay: is_slow.then_some(elapsed), ..Ending::default() });
            }

            // Differences that an earlier trial has shown to come from timing alone need no confirmation.
            if elapsed >= recovery
                && let Some(race) = baseline.race_with(&differences)
            {
                return Ok(Ending { differences, race: Some(race), ..Ending::default() });
            }

            let writes = self.count_writes().await?;
            if elapsed < recovery || timely_writes.is_none() {
                timely_writes = Some(writes);
            }

            // The time is up. Differences that have changed in its last quarter may only need more of it.
            if elapsed >= recovery + confirm {
                let is_changing = changed_at.is_some_and(|at| read_at - at < elapsed / 4);
                let wrote_late = timely_writes.is_some_and(|timely| writes > timely);
                return Ok(Ending { differences, objects, is_changing, wrote_late, ..Ending::default() });
            }

            // Reading all objects is expensive, so a wrong state is read again only after a write or a long pause.
            if !differences.is_empty() {
                self.wait_for_write(start + recovery + confirm, elapsed).await?;
            }
            previous = Some(Reading { objects, differences });
        }
    }

    /// Waits until the operator has made no new write for the time `quiet`, and returns true. An operator may never stop
    /// writing, so this gives up after three times as long, and returns false.
    pub(super) async fn wait_until_quiet(&self, quiet: Duration) -> anyhow::Result<bool> {
        let poll_interval = (quiet / 5).clamp(POLL_INTERVAL, POLL_INTERVAL * 10);

        let mut started = Instant::now();
        let mut last_write_at = started;
        let mut known_writes = self.count_distinct_writes().await?;
        loop {
            sleep(poll_interval).await;

            let writes = self.count_distinct_writes().await?;
            if writes != known_writes {
                known_writes = writes;
                last_write_at = Instant::now();
            }

            // An operator that is down is silent but not finished, so the wait starts over at the end of a restart.
            started = match self.restarted_at.get() {
                Some(restarted_at) => started.max(restarted_at),
                None => Instant::now(),
            };

            if last_write_at.max(started).elapsed() >= quiet {
                return Ok(true);
            }
            if started.elapsed() >= quiet * 3 {
                return Ok(false);
            }
        }
    }

    /// Waits for a new write of the operator, at most until `deadline`. `waited` is how long the caller has waited so far.
    pub(super) async fn wait_for_write(&self, deadline: Instant, waited: Duration) -> anyhow::Result<()> {
        let known_writes = self.count_distinct_writes().await?;

        // Other controllers change objects too, so this also returns without a write, after a pause that grows over time.
        let deadline = deadline.min(Instant::now() + IDLE_READ_INTERVAL.max(waited / 3));
        while Instant::now() < deadline && self.count_distinct_writes().await? == known_writes {
            sleep(POLL_INTERVAL * 10).await;
        }
        Ok(())
    }

    /// The number of the operator's writes, without those that it only repeats.
    async fn count_distinct_writes(&self) -> anyhow::Result<usize> {
        let requests = self.testbed.status(Slot::Operator).await?.requests;
        Ok(trial::distinct_writes(&requests).len())
    }

    /// The number of the operator's writes. Each request that the record has no room for counts as one.
    pub(super) async fn count_writes(&self) -> anyhow::Result<u64> {
        let status = self.testbed.status(Slot::Operator).await?;
        let other_requests = status.requests.iter().filter(|request| !trial::is_work(request)).count();
        Ok(status.matched.saturating_sub(other_requests as u64))
    }
}

/// Whether there was anything to recover from. Another job may have shown meanwhile that the previous reading was normal.
fn still_differs(previous: Option<&Reading>, baseline: &Baseline) -> bool {
    previous.is_none_or(|previous| !baseline.differences(&previous.objects).is_empty())
}
