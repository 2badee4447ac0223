//! Compares Trireme's scheduler with kube-scheduler: Pods per CPU-second, and peak memory.
//!
//! Each run starts Trireme's store and API server, registers nodes without kubelets, and starts one of the schedulers.
//! Pods are created in batches. A batch ends when all its Pods have a `Scheduled` Event, so that neither scheduler
//! saves work by dropping Events. The first batch only warms up. At the end, the placements are verified.

mod cluster;
mod verify;
mod workload;

use std::path::PathBuf;

use anyhow::Context as _;

use crate::{cpu, harness::table::Table, memory::Memory};
use cluster::{Cluster, Side};
use workload::Workload;

/// The number of Pods per batch.
const BATCH_SIZE: usize = 500;

/// Options of the scheduler benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Numbers of nodes.
    #[arg(long, value_delimiter = ',', default_value = "1000,5000")]
    nodes: Vec<usize>,
    /// Number of measured Pods per run.
    #[arg(long, default_value_t = 4000)]
    pods: usize,
    /// Workloads to run.
    #[arg(long, value_delimiter = ',', default_value = "basic,spread,anti-affinity")]
    workloads: Vec<Workload>,
    /// Schedulers to run. The table needs both.
    #[arg(long, value_delimiter = ',', default_value = "trireme,kubernetes")]
    sides: Vec<Side>,
    /// Number of runs of each combination.
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Path of the kube-scheduler binary to compare with.
    #[arg(long, env = "KUBE_SCHEDULER")]
    kube_scheduler: PathBuf,
}

/// A scheduler's resource usage in one run.
struct Usage {
    pods_per_cpu_second: f64,
    peak_mib: f64,
}

/// Reports each run as it finishes, and then prints the results table.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<()> {
    let mut table = Table::default();
    let sizes = (0..options.rounds).flat_map(|_| &options.nodes);
    for (nodes, workload) in sizes.flat_map(|nodes| options.workloads.iter().map(|workload| (*nodes, *workload))) {
        let case = format!("{workload:?}, {nodes} nodes");
        for &side in &options.sides {
            let usage = run(options, side, workload, nodes).await.with_context(|| format!("{case}, {side:?}"))?;
            let Usage { pods_per_cpu_second, peak_mib } = usage;
            eprintln!("{case}, {side:?}: {pods_per_cpu_second:.0} Pods per CPU-second, {peak_mib:.0} MiB");
            table.record(&format!("{case}: Pods per CPU-second"), side as usize, pods_per_cpu_second);
            table.record(&format!("{case}: peak memory, MiB"), side as usize, peak_mib);
        }
    }
    println!("{table}");
    Ok(())
}

async fn run(options: &Options, side: Side, workload: Workload, nodes: usize) -> anyhow::Result<Usage> {
    let cluster = Cluster::start(nodes).await?;
    let scheduler = cluster.start_scheduler(side, &options.kube_scheduler)?;
    let mut scheduled = cluster.watch_scheduled().await?;
    let mut schedule = async |first: usize, end: usize| {
        cluster.create_pods((first..end).map(|number| workload.pod(number, nodes))).await?;
        scheduled.wait_for(end).await
    };
    schedule(0, BATCH_SIZE).await?;
    let (total, before) = (BATCH_SIZE + options.pods, cpu::process_seconds(&[scheduler.pid()])?);
    for first in (BATCH_SIZE..total).step_by(BATCH_SIZE) {
        schedule(first, total.min(first + BATCH_SIZE)).await?;
    }
    let seconds = cpu::process_seconds(&[scheduler.pid()])? - before;
    let peak_mib = Memory::peak(scheduler.pid())?;
    verify::validate_placements(workload, nodes, total, &cluster.placements().await?)?;
    Ok(Usage { pods_per_cpu_second: options.pods as f64 / seconds, peak_mib })
}
