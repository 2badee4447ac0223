//! A worker's shard leases: for its share of the namespaces, and for the leadership.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;
use trireme_client::leases::{Overview, Settings, SplitOverview};
use trireme_client::{Client, ShardLease, Tasks};
use trireme_service::endpoints::{self, EndpointResponse};

use crate::Config;

/// How often each shard's objects are counted, for balancing.
const COUNT_INTERVAL: Duration = Duration::from_secs(2);
/// How often the total, which is cheap to read, is checked between counts. A burst is counted immediately, so that its
/// shard is split early.
const BURST_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum growth since the last count that is treated as a burst. It must also be a quarter of the total.
const MIN_BURST: usize = 100;
/// Added to the controller set, so that these workers never share shards with older ones that do not support splits.
const PROTOCOL: &str = "splits";
/// While counts change quickly, the last stable ones are reported for up to this long. Otherwise the worker that
/// counted later would appear more loaded, and a moved shard would wait behind its new worker's backlog. A steady rate
/// becomes stable much sooner, so this limit applies only to constant churn.
const MAX_REPORT_DELAY: Duration = Duration::from_secs(600);
/// Counts are stable when they change by at most `total / STABLE_DIVISOR`.
const STABLE_DIVISOR: u64 = 100;

/// A worker's two leases.
#[derive(Debug, Clone)]
pub(crate) struct Leases {
    /// For its share of the namespaces.
    pub(crate) shards: ShardLease,
    /// For the cluster-wide controllers.
    pub(crate) leader: ShardLease,
}

/// A group of leases at `/debug/shards`.
#[derive(Serialize)]
struct Group {
    #[serde(flatten)]
    overview: Overview,
    splits: Vec<SplitOverview>,
}

impl Leases {
    /// Starts acquiring both leases.
    pub(crate) fn start(client: &Client, config: &Config, tasks: &Tasks) -> anyhow::Result<Self> {
        let (name, host) = (&config.leader_elect_resource_name, trireme_service::hostname()?);
        let controllers = format!("{};{PROTOCOL}", config.controller_list());
        let start = |settings: Settings| {
            let settings =
                if config.leader_elect_single { settings.exclusive() } else { settings.controller_set(&controllers) };
            ShardLease::start(client, settings.duration(config.lease_duration), tasks)
        };
        let shards = start(Settings::sharded(name, config.shards, &host).split_threshold(config.shard_split_threshold));
        let leader = start(Settings::single(format!("{name}-leader"), &host));
        Ok(Self { shards, leader })
    }

    /// Serves the assignment at `/debug/shards`.
    pub(crate) fn serve_debug_endpoint(&self, endpoints: &endpoints::DebugEndpoints) {
        let leases = self.clone();
        endpoints.add("shards", move || {
            let group = |lease: &ShardLease| Group { overview: lease.overview(), splits: lease.splits() };
            EndpointResponse::json(&[&leases.shards, &leases.leader].map(group))
        });
    }

    /// Reports this worker's object counts, until dropped. `total` is the sum of what `count` returns.
    pub(crate) async fn report_weights(self, total: impl Fn() -> usize, count: impl Fn() -> BTreeMap<u32, u64>) {
        let mut filter = WeightFilter { last_total: 0, last_report: Instant::now() };
        let (mut last_total, mut next_report) = (0, Instant::now() + COUNT_INTERVAL);
        let mut interval = BURST_CHECK_INTERVAL;
        loop {
            tokio::time::sleep(interval).await;
            let (total, now) = (total(), Instant::now());
            let is_burst = total.saturating_sub(last_total) >= MIN_BURST.max(total / 4);
            if now < next_report && !is_burst {
                continue;
            }
            let counts = count();
            last_total = total;
            self.shards.set_shard_sizes(counts.clone());
            if now >= next_report {
                next_report = now + COUNT_INTERVAL;
                // A worker that is alone splits no shard.
                interval =
                    if self.shards.overview().workers.len() == 1 { COUNT_INTERVAL } else { BURST_CHECK_INTERVAL };
                if filter.should_report(counts.values().sum(), now) {
                    self.shards.report_key_counts(counts);
                }
            }
        }
    }
}

/// Decides which counts are reported.
struct WeightFilter {
    last_total: u64,
    last_report: Instant,
}

impl WeightFilter {
    /// Whether to report this count: it is stable, or nothing has been reported for too long.
    fn should_report(&mut self, total: u64, now: Instant) -> bool {
        let is_stable = total.abs_diff(std::mem::replace(&mut self.last_total, total)) <= total / STABLE_DIVISOR;
        let should_report = is_stable || now.duration_since(self.last_report) > MAX_REPORT_DELAY;
        if should_report {
            self.last_report = now;
        }
        should_report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unstable_counts_are_reported_only_after_the_maximum_delay() {
        let start = Instant::now();
        let mut filter = WeightFilter { last_total: 1000, last_report: start };
        let mut should_report = |total, seconds| filter.should_report(total, start + Duration::from_secs(seconds));
        assert!(should_report(1010, 2));
        // A worker that creates a Pod for each of 500 Deployments.
        assert!((2..31).all(|tick| !should_report(1010 + 27 * (tick - 1), 2 * tick)));
        assert!(!should_report(1820, 62) && should_report(1830, 64));
        // Constant churn of hundreds of objects.
        let mut churning = |seconds: u64| should_report(if seconds.is_multiple_of(4) { 1800 } else { 2300 }, seconds);
        assert!((33..333).all(|tick| !churning(2 * tick)));
        assert!(churning(666) && !churning(668));
    }
}
