//! Controller workers, started with the same flags as in `trireme up` except for the API server's address.

use std::{
    collections::BTreeMap,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client, api::ListParams};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use trireme_testkit::{Cluster, poll};

/// The label selector of the workers' shard leases.
const SHARD_LEASES: &str = "trireme.dev/claims=trireme-controllers,trireme.dev/lease=claim";
/// The timeout for the workers to balance the shards.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The shard lease duration. It exceeds the time for which [`super::delay::DelayRelay::hold`] blocks the workers'
/// traffic, so that they do not consider their leases lost.
const LEASE_DURATION: Duration = Duration::from_secs(24);
/// How long the assignment must stay unchanged. A slight imbalance is tolerated for two lease durations before a shard
/// moves.
const STABLE_PERIOD: Duration = Duration::from_secs(2 * LEASE_DURATION.as_secs() + 6);

/// The command line of the worker that `trireme up` started.
pub(super) struct WorkerTemplate(Vec<String>);

impl WorkerTemplate {
    /// Stops the worker that `trireme up` started, and saves its command line.
    pub(super) fn stop_default_worker(cluster: &Cluster) -> anyhow::Result<Self> {
        let pid = cluster.pid("controllers")?;
        let cmdline = std::fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
        let args = cmdline.split_terminator('\0').map(str::to_owned).collect();
        cluster.signal("controllers", Signal::SIGTERM)?;
        poll::until("the default worker exits", TIMEOUT, || {
            match std::fs::read_to_string(format!("/proc/{pid}/cmdline")) {
                Ok(cmdline) if !cmdline.is_empty() => bail!("still running"),
                _ => Ok(()),
            }
        })?;
        Ok(Self(args))
    }

    /// Starts a worker that syncs one key at a time and connects to the API server's gRPC endpoint at `port`.
    fn start(&self, port: u16) -> anyhow::Result<Child> {
        let (binary, arguments) = self.0.split_first().context("no command line")?;
        let replaced = ["--resources-endpoint", "--health-bind-address", "--otlp-endpoint"];
        let retained = arguments.iter().filter(|a| !replaced.iter().any(|r| a.starts_with(r)));
        Command::new(binary)
            .args(retained)
            .arg(format!("--resources-endpoint=https://127.0.0.1:{port}"))
            .arg(format!("--health-bind-address=127.0.0.1:{}", trireme_testkit::ports::reserve()?))
            .arg(format!("--lease-duration={}s", LEASE_DURATION.as_secs()))
            .args(["--secure-port=0", "--concurrent-syncs=1"])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .with_context(|| binary.clone())
    }
}

/// Running workers; killed when dropped.
pub(super) struct WorkerPool(Vec<Child>);

impl WorkerPool {
    /// Starts `count` workers and waits until they share the shards.
    pub(super) async fn start(
        template: &WorkerTemplate,
        client: &Client,
        port: u16,
        count: usize,
    ) -> anyhow::Result<Self> {
        let pool = Self((0..count).map(|_| template.start(port)).collect::<anyhow::Result<_>>()?);
        let last = std::cell::RefCell::new((Instant::now(), BTreeMap::new()));
        let balanced = || async {
            tokio::time::sleep(super::POLL_INTERVAL).await;
            let holders = shard_holders(client).await.ok()?;
            let mut last = last.borrow_mut();
            if last.1 != holders {
                *last = (Instant::now(), holders);
            }
            let (since, holders) = &*last;
            // The workers balance objects, so one with larger shards holds fewer of them.
            let is_shared = is_balanced(holders.values().map(String::as_str), count, 0.5);
            (is_shared && since.elapsed() > STABLE_PERIOD).then_some(())
        };
        poll::until_some("the workers share the shards", TIMEOUT, balanced).await?;
        Ok(pool)
    }

    /// Waits until the workers share the parts of a split shard. A single worker splits none.
    pub(super) async fn wait_for_split(&self, client: &Client) -> anyhow::Result<()> {
        let leases: Api<Lease> = Api::namespaced(client.clone(), "kube-system");
        let is_part = |lease: &&Lease| lease.metadata.name.as_ref().is_some_and(|name| name.contains("-part-"));
        let shared = || async {
            tokio::time::sleep(super::POLL_INTERVAL).await;
            let leases = leases.list(&ListParams::default()).await.ok()?.items;
            let holders =
                leases.iter().filter(is_part).filter_map(|lease| lease.spec.as_ref()?.holder_identity.as_deref());
            (self.0.len() == 1 || is_balanced(holders, self.0.len(), 0.75)).then_some(())
        };
        poll::until_some("the workers share the parts of a split shard", TIMEOUT, shared).await
    }

    /// Shuts down a worker gracefully, and waits until it has exited.
    pub(super) fn stop_one(&mut self) -> anyhow::Result<()> {
        let mut child = self.0.pop().context("no worker is running")?;
        kill(Pid::from_raw(i32::try_from(child.id())?), Signal::SIGTERM)?;
        child.wait()?;
        Ok(())
    }

    pub(super) fn pids(&self) -> anyhow::Result<Vec<i32>> {
        self.0.iter().map(|child| Ok(i32::try_from(child.id())?)).collect()
    }
}

impl Drop for WorkerPool {
    fn drop(&mut self) {
        for child in &mut self.0 {
            if let Ok(pid) = i32::try_from(child.id()) {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
            let _ = child.wait();
        }
    }
}

/// The holder of each shard.
pub(super) async fn shard_holders(client: &Client) -> anyhow::Result<BTreeMap<u32, String>> {
    let leases: Api<Lease> = Api::namespaced(client.clone(), "kube-system");
    let leases = leases.list(&ListParams::default().labels(SHARD_LEASES)).await?;
    let holder = |lease: Lease| {
        let shard = lease.metadata.name?.rsplit_once('-')?.1.parse().ok()?;
        Some((shard, lease.spec?.holder_identity.unwrap_or_default()))
    };
    Ok(leases.items.into_iter().filter_map(holder).collect())
}

/// Whether this many workers hold shard leases, each at least this fraction of an even share.
fn is_balanced<'a>(holders: impl Iterator<Item = &'a str>, workers: usize, min_share: f64) -> bool {
    let mut counts = BTreeMap::<&str, usize>::new();
    holders.filter(|holder| !holder.is_empty()).for_each(|holder| *counts.entry(holder).or_default() += 1);
    let total: usize = counts.values().sum();
    counts.len() == workers && counts.values().all(|shards| (shards * workers) as f64 >= total as f64 * min_share)
}

#[cfg(test)]
mod tests {
    use super::is_balanced;

    #[test]
    fn balanced_requires_a_fair_share_per_worker() {
        let holders = |a: usize, b: usize| std::iter::repeat_n("a", a).chain(std::iter::repeat_n("b", b));
        let check = |a, b, workers, min_share| is_balanced(holders(a, b), workers, min_share);
        assert!(check(32, 32, 2, 0.75) && check(40, 25, 2, 0.75) && check(82, 46, 2, 0.5));
        assert!(!check(82, 46, 2, 0.75) && !check(64, 1, 2, 0.5) && !check(64, 0, 2, 0.5) && !check(32, 32, 3, 0.5));
    }
}
