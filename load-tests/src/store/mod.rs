//! Trireme's store compared with etcd, under etcd's own benchmark tool.
//!
//! Both run at the same time, with mutual TLS and fsync, and alternately receive the same load.

mod cluster;
mod growth;
mod tool;

use std::{path::PathBuf, time::Duration};

use trireme_pki::Pki;

use crate::{
    cpu,
    harness::{
        machine::{CpuSnapshot, Machine},
        table::Table,
    },
};
use cluster::Cluster;
use tool::{BenchmarkTool, Load, Request};

const PUT: Request = Request::Put { value_bytes: 256 };
const LOADS: [(&str, Load); 4] = [
    ("put, 1 client", Load { request: PUT, clients: 1, total: 1000 }),
    ("put, 100 clients", Load { request: PUT, clients: 100, total: 20_000 }),
    ("put, 1,000 clients", Load { request: PUT, clients: 1000, total: 30_000 }),
    ("linearizable read, 100 clients", Load { request: Request::Read, clients: 100, total: 20_000 }),
];
/// Lets a trial's background work finish, so that its CPU time is attributed to that trial.
const COOLDOWN: Duration = Duration::from_millis(200);

/// Options of the store benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Numbers of members to compare.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 3])]
    members: Vec<usize>,
    /// Number of rounds per cluster.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Maximum data size in MiB for the snapshot and restart measurements; 0 skips them.
    #[arg(long, default_value_t = 1024)]
    data_mib: usize,
    /// Path of the etcd binary to compare with.
    #[arg(long, env = "ETCD")]
    etcd: PathBuf,
    /// Path of etcd's benchmark tool.
    #[arg(long, env = "ETCD_BENCHMARK")]
    etcd_benchmark: PathBuf,
}

pub(crate) async fn measure(options: &Options) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let pki = Pki::open(dir.path())?;
    let tool = BenchmarkTool::new(&options.etcd_benchmark, &pki)?;
    let store = trireme_testkit::trireme_binary()?.with_file_name("trireme-store");
    let mut machine = Machine::sample().await?;
    for members in options.members.iter().filter(|_| options.rounds > 0) {
        let clusters =
            [Cluster::start(&store, *members, &pki).await?, Cluster::start(&options.etcd, *members, &pki).await?];
        let table = compare(&clusters, options.rounds, &tool, &mut machine).await?;
        println!("Members: {members}\n\n{table}");
    }
    if options.data_mib > 0 {
        println!("| data, MiB | write amplification | CPU per write, µs | memory, MiB | restart, s |");
        println!("|---|---|---|---|---|");
        for divisor in [4, 2, 1] {
            growth::measure(&store, options.data_mib.div_ceil(divisor), &tool, &pki).await?;
        }
    }
    println!("\n{}", machine.description()?);
    Ok(())
}

/// Runs every load on both clusters. The first is Trireme's.
async fn compare(
    clusters: &[Cluster; 2],
    rounds: usize,
    tool: &BenchmarkTool,
    machine: &mut Machine,
) -> anyhow::Result<Table> {
    let mut table = Table::default();
    let pids: Vec<i32> = clusters.iter().flat_map(Cluster::pids).collect();
    for round in 0..rounds {
        for (name, load) in LOADS {
            for side in [round % 2, 1 - round % 2] {
                let cluster = &clusters[side];
                let before = cpu::process_seconds(&cluster.pids())?;
                table.record(&format!("{name}, requests/s"), side, tool.run(cluster, load).await?);
                // The tool would count as background load, so the machine is sampled between trials.
                let idle = CpuSnapshot::now(&pids)?;
                tokio::time::sleep(COOLDOWN).await;
                machine.record(&idle, &pids)?;
                let cpu_seconds = cpu::process_seconds(&cluster.pids())? - before;
                table.record(&format!("{name}, requests per CPU-second"), side, load.total as f64 / cpu_seconds);
            }
        }
        for (side, cluster) in clusters.iter().enumerate() {
            table.record("memory of the largest member, MiB", side, cluster.max_resident_mib()?);
        }
    }
    Ok(table)
}
