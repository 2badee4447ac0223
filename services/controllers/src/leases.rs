//! A worker's shard leases: for its share of the namespaces, and for the leadership.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use trireme_client::claims::{Overview, Settings};
use trireme_client::{Client, ShardLease, Tasks};
use trireme_service::pages::{self, Page};

use crate::Config;

/// How often each shard's objects are counted, for balancing.
const COUNT: Duration = Duration::from_secs(2);
/// While counts change quickly, the last stable ones are reported for up to this long. The worker that counted later
/// would seem to have more, and a moved shard would wait behind its new worker's backlog. A steady rate becomes stable
/// much sooner, so this limit applies only to constant churn.
const STORM: Duration = Duration::from_secs(600);
/// Counts are stable when they change by at most one part in this many.
const QUIET: u64 = 100;

/// A worker's two leases.
#[derive(Debug, Clone)]
pub(crate) struct Leases {
    /// For its share of the namespaces.
    pub(crate) shards: ShardLease,
    /// For the cluster-wide controllers.
    pub(crate) leader: ShardLease,
}

impl Leases {
    /// Starts acquiring both.
    pub(crate) fn start(client: &Client, config: &Config, tasks: &Tasks) -> anyhow::Result<Self> {
        let (name, host) = (&config.leader_elect_resource_name, trireme_service::hostname()?);
        let start = |settings: Settings| {
            let settings = if config.leader_elect_single { settings.alone() } else { settings.doing(&config.list()) };
            ShardLease::start(client, settings.duration(config.claim_duration), tasks)
        };
        let shards = start(Settings::sharded(name, config.shards, &host));
        let leader = start(Settings::single(format!("{name}-leader"), &host));
        Ok(Self { shards, leader })
    }

    /// Serves the assignment at `/debug/shards`.
    pub(crate) fn show(&self, pages: &pages::Own) {
        let claims = self.clone();
        pages.add("shards", move || {
            let all: [Overview; 2] = [claims.shards.overview(), claims.leader.overview()];
            Page::json(&all)
        });
    }

    /// Reports this worker's object counts to the others, until dropped.
    pub(crate) async fn weigh(self, count: impl Fn() -> BTreeMap<u32, u64>) {
        let mut calm = WeightFilter { before: 0, told: Instant::now() };
        loop {
            tokio::time::sleep(COUNT).await;
            let counted = count();
            if calm.tells(counted.values().sum(), Instant::now()) {
                self.shards.weigh(counted);
            }
        }
    }
}

/// Decides which counts are reported.
struct WeightFilter {
    before: u64,
    told: Instant,
}

impl WeightFilter {
    /// Whether to report this count: it is stable, or none has been for too long.
    fn tells(&mut self, total: u64, now: Instant) -> bool {
        let is_quiet = total.abs_diff(std::mem::replace(&mut self.before, total)) <= total / QUIET;
        let tells = is_quiet || now.duration_since(self.told) > STORM;
        if tells {
            self.told = now;
        }
        tells
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_a_storm_are_not_told_until_it_lasts() {
        let begun = Instant::now();
        let mut calm = WeightFilter { before: 1000, told: begun };
        let mut tells = |total, seconds| calm.tells(total, begun + Duration::from_secs(seconds));
        assert!(tells(1010, 2));
        // A worker that creates a Pod for each of 500 Deployments.
        assert!((2..31).all(|look| !tells(1010 + 27 * (look - 1), 2 * look)));
        assert!(!tells(1820, 62) && tells(1830, 64));
        // Hundreds come and go.
        let mut restless = |seconds: u64| tells(if seconds.is_multiple_of(4) { 1800 } else { 2300 }, seconds);
        assert!((33..333).all(|look| !restless(2 * look)));
        assert!(restless(666) && !restless(668));
    }
}
