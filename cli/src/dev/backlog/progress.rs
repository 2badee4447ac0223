//! Measures the backlog, and turns the measurements into the rows of a table.

use std::{collections::VecDeque, time::Duration};

use http::Method;
use serde::Deserialize as _;
use tokio::time::Instant;
use trireme_client::leases;
use trireme_inspect::access::{Api, escape};
use trireme_machinery::tree;

use super::workload::Workload;
use crate::{
    cluster::report::{LEASES, WORKER_GROUP},
    dev::objects,
    ui::terminal,
};

pub(super) const HEADER: &str = "WORKERS  PODS LEFT  PODS/S  TIME LEFT  SHARDS OF EACH WORKER";
/// The rate is the average over this many intervals, so it is steady but soon follows a change.
const WINDOW: usize = 3;
/// A table without objects is the smallest list that can be counted.
const AS_TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

/// The state of the backlog at one moment.
pub(super) struct Sample {
    /// The time since the backlog was started.
    elapsed: Duration,
    created: u32,
    /// The number of shards that each worker holds.
    shards: Vec<usize>,
}

impl Sample {
    pub(super) async fn read(api: &Api, workload: &Workload, started: Instant) -> anyhow::Result<Self> {
        let elapsed = started.elapsed();
        let path = format!("/api/v1/pods?includeObject=None&labelSelector={}", escape(&workload.selector()));
        let pods = api.call(Method::GET, &path, AS_TABLE, None).await.map_err(objects::error)?.body;
        let created = tree::items(&pods["rows"]).count().try_into()?;

        let list = api.get(LEASES).await.map_err(objects::error)?.body;
        let workers = leases::worker_loads(WORKER_GROUP, &Vec::deserialize(&list["items"])?);
        let shards = workers.iter().map(|worker| worker.shards).collect();

        Ok(Self { elapsed, created, shards })
    }
}

/// The recent samples of a backlog.
pub(super) struct Progress {
    total: u32,
    samples: VecDeque<Sample>,
    last_change: Duration,
}

impl Progress {
    pub(super) fn new(total: u32) -> Self {
        Self { total, samples: VecDeque::new(), last_change: Duration::ZERO }
    }

    /// Records a sample, and returns its row.
    pub(super) fn add(&mut self, sample: Sample) -> String {
        if sample.created > self.created() {
            self.last_change = sample.elapsed;
        }
        if self.samples.len() > WINDOW {
            self.samples.pop_front();
        }

        let workers = sample.shards.len();
        let shards = Vec::from_iter(sample.shards.iter().map(usize::to_string)).join(" ");
        let left = self.total.saturating_sub(sample.created);
        self.samples.push_back(sample);

        let mut rate_text = "-".to_owned();
        let mut time_left = "-".to_owned();
        if let Some(rate) = self.rate() {
            rate_text = format!("{rate:.1}");
            // At a rate of zero, the quotient is not a duration.
            if let Ok(time) = Duration::try_from_secs_f64(f64::from(left) / rate) {
                time_left = terminal::whole_seconds(time);
            }
        }

        format!("{workers:<8} {left:<10} {rate_text:<7} {time_left:<10} {shards}")
    }

    pub(super) fn is_drained(&self) -> bool {
        self.created() >= self.total
    }

    /// The time from the start to the last sample that had new Pods.
    pub(super) fn last_change(&self) -> Duration {
        self.last_change
    }

    fn created(&self) -> u32 {
        self.samples.back().map_or(0, |sample| sample.created)
    }

    /// Pods per second, once there are two samples.
    fn rate(&self) -> Option<f64> {
        let first = self.samples.front()?;
        let last = self.samples.back()?;
        let time = last.elapsed.saturating_sub(first.elapsed);
        if time.is_zero() {
            return None;
        }

        Some(f64::from(last.created.saturating_sub(first.created)) / time.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(progress: &mut Progress, seconds: u64, created: u32, shards: &[usize]) -> String {
        let row = progress.add(Sample { elapsed: Duration::from_secs(seconds), created, shards: shards.to_vec() });
        Vec::from_iter(row.split_whitespace()).join(" ")
    }

    #[test]
    fn the_rate_follows_the_recent_samples() {
        let mut progress = Progress::new(400);
        assert_eq!(add(&mut progress, 0, 0, &[128]), "1 400 - - 128");
        assert_eq!(add(&mut progress, 4, 10, &[128]), "1 390 2.5 2m36s 128");

        add(&mut progress, 8, 30, &[64, 64]);
        add(&mut progress, 12, 50, &[64, 64]);
        assert_eq!(add(&mut progress, 16, 70, &[64, 64]), "2 330 5.0 1m6s 64 64");
        assert!(!progress.is_drained());

        add(&mut progress, 20, 400, &[64, 64]);
        assert!(progress.is_drained());
    }

    #[test]
    fn a_stalled_backlog_has_no_time_left() {
        let mut progress = Progress::new(10);
        for seconds in [4, 8, 12] {
            add(&mut progress, seconds, 5, &[]);
        }

        assert_eq!(add(&mut progress, 16, 5, &[]), "0 5 0.0 -");
        assert_eq!(progress.last_change(), Duration::from_secs(4));
    }
}
