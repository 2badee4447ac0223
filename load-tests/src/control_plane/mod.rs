//! Measures how the cost of creating and deleting Pods grows with the cluster, for Trireme's control plane and for
//! Kubernetes'.
//!
//! Each size runs on a new control plane ([`cluster`]) with simulated nodes ([`nodes`]), and goes through the same
//! [`Phase`]s. The sides run one after the other, so that neither pays for the other's heartbeats.

mod cluster;
mod latency;
mod nodes;
mod report;
mod workload;

use std::{path::PathBuf, str::FromStr, time::Duration};

use anyhow::{Context as _, ensure};
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{
    client::Client,
    machine::{CpuSnapshot, Machine},
};
use cluster::{Cluster, Side};
use latency::Latencies;
use report::{Phase, Run, Usage};

/// The largest cluster that Kubernetes supports.
const CAPACITY: Size = Size { pods: 150_000, nodes: 5000 };
/// The idle time between phases, in which status updates and Events are written.
const IDLE_TIME: Duration = Duration::from_secs(3);
/// The idle time in capacity mode, which spans several heartbeats of every node.
const CAPACITY_IDLE_TIME: Duration = Duration::from_secs(30);

/// Options of the control plane benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Cluster sizes, as PODS/NODES. The number of Pods must be a multiple of 50.
    #[arg(long, value_delimiter = ',', default_value = "2000/100,20000/1000")]
    sizes: Vec<Size>,
    /// Control planes to measure.
    #[arg(long, value_delimiter = ',', default_value = "trireme,kubernetes")]
    sides: Vec<Side>,
    /// Measure Trireme alone with 150,000 Pods on 5,000 nodes, and hold each state for 30 s.
    #[arg(long, conflicts_with_all = ["sizes", "sides"])]
    capacity: bool,
    /// How long to wait after the deletion for memory to be released, in seconds.
    #[arg(long, default_value_t = 135)]
    release_wait: u64,
    /// Timeout of each phase, in seconds.
    #[arg(long, default_value_t = 1200)]
    timeout: u64,
    #[command(flatten)]
    peers: UpstreamBinaries,
}

/// The binaries of the Kubernetes side.
#[derive(Debug, clap::Args)]
struct UpstreamBinaries {
    /// Path of the etcd binary.
    #[arg(long, env = "ETCD")]
    etcd: Option<PathBuf>,
    /// Path of the kube-apiserver binary.
    #[arg(long, env = "KUBE_APISERVER")]
    kube_apiserver: Option<PathBuf>,
    /// Path of the kube-controller-manager binary.
    #[arg(long, env = "KUBE_CONTROLLER_MANAGER")]
    kube_controller_manager: Option<PathBuf>,
    /// Path of the kube-scheduler binary.
    #[arg(long, env = "KUBE_SCHEDULER")]
    kube_scheduler: Option<PathBuf>,
}

/// The size of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Size {
    pods: usize,
    nodes: usize,
}

/// Measures the phases of one run.
struct Meter<'a> {
    cluster: &'a Cluster,
    client: &'a Client,
    latencies: &'a Latencies,
    machine: &'a mut Machine,
    timeout: Duration,
    phases: Vec<(Phase, Usage)>,
}

/// Prints a table for each run, then the comparison and the machine's load.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<()> {
    let (sizes, sides, idle_time) = if options.capacity {
        (&[CAPACITY][..], &[Side::Trireme][..], CAPACITY_IDLE_TIME)
    } else {
        (&options.sizes[..], &options.sides[..], IDLE_TIME)
    };
    let mut machine = Machine::sample().await?;
    let mut runs = Vec::new();
    for &size in sizes {
        for &side in sides {
            let cluster = Cluster::start(side, &options.peers).await?;
            println!("{}", report::header(side, size));
            let phases = run(&cluster, size, idle_time, options, &mut machine).await?;
            runs.push(Run { side, size, phases });
        }
    }
    println!("\n{}\n{}", report::comparison(&runs), machine.description()?);
    Ok(())
}

/// Takes a cluster through all phases.
async fn run(
    cluster: &Cluster,
    size: Size,
    idle_time: Duration,
    options: &Options,
    machine: &mut Machine,
) -> anyhow::Result<Vec<(Phase, Usage)>> {
    let (client, latencies) = (&cluster.connect().await?, &Latencies::default());
    workload::create_namespace(client, latency::NAMESPACE).await?;
    workload::create_namespace(client, workload::NAMESPACE).await?;
    let timeout = Duration::from_secs(options.timeout);
    let mut meter = Meter { cluster, client, latencies, machine, timeout, phases: Vec::new() };
    meter.phase(Phase::Register, nodes::register(client, size.nodes)).await?;
    let phases = async {
        let idle = |duration| async move {
            sleep(duration).await;
            Ok(())
        };
        meter.phase(Phase::Untaint, nodes::wait_until_schedulable(client)).await?;
        workload::warm_up(client).await?;
        meter.phase(Phase::Empty, idle(idle_time)).await?;
        meter.phase(Phase::Create, workload::deploy(client, workload::NAMESPACE, size.pods)).await?;
        meter.phase(Phase::Hold, idle(idle_time)).await?;
        meter.phase(Phase::Delete, workload::delete_namespace(client, workload::NAMESPACE)).await?;
        cluster.compact(workload::revision(client).await?).await?;
        meter.phase(Phase::Compacted, idle(Duration::from_secs(options.release_wait))).await
    };
    let (heartbeats, probes) = (cluster.connect().await?, cluster.connect().await?);
    tokio::select! {
        finished = phases => finished?,
        failed = nodes::renew_leases(&heartbeats, size.nodes, latencies) => failed.context("heartbeat")?,
        failed = latency::probe(&probes, latencies) => failed.context("latency probe")?,
    }
    Ok(meter.phases)
}

impl Meter<'_> {
    /// Runs `work`, and prints and records what the cluster used meanwhile.
    async fn phase(&mut self, phase: Phase, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        let pids = self.cluster.pids();
        let (revision, snapshot) = (workload::revision(self.client).await?, CpuSnapshot::now(&pids)?);
        let before = report::sample_components(pids)?;
        self.latencies.clear();
        let started = Instant::now();
        timeout(self.timeout, work).await.with_context(|| format!("{phase}: timed out"))??;
        let usage = Usage {
            seconds: started.elapsed().as_secs_f64(),
            components: report::delta(before, report::sample_components(pids)?),
            slowest_p99: self.latencies.slowest_p99(),
            writes: workload::revision(self.client).await? - revision,
        };
        self.machine.record(&snapshot, &pids)?;
        println!("| {phase} | {usage} |");
        self.phases.push((phase, usage));
        Ok(())
    }
}

impl FromStr for Size {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (pods, nodes) = text.split_once('/').context("expected PODS/NODES")?;
        let (pods, nodes): (usize, usize) = (pods.parse()?, nodes.parse()?);
        let replicas = workload::REPLICAS_PER_DEPLOYMENT;
        ensure!(pods > 0 && pods.is_multiple_of(replicas), "the number of Pods must be a multiple of {replicas}");
        ensure!(pods < nodes * nodes::MAX_PODS, "a node holds at most {} Pods", nodes::MAX_PODS);
        Ok(Self { pods, nodes })
    }
}

impl std::fmt::Display for Size {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} Pods on {} nodes", self.pods, self.nodes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_sizes() {
        assert_eq!("2000/100".parse().ok(), Some(Size { pods: 2000, nodes: 100 }));
        for invalid in ["2000", "0/1", "75/10", "2000/10", "50/0"] {
            assert!(invalid.parse::<Size>().is_err(), "{invalid}");
        }
    }
}
