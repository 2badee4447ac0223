//! The cost of a write as the data grows, and the time to restart.
//!
//! A member is filled, and its keys are then overwritten while old versions are compacted. This triggers snapshots at
//! the same rate as in a long-running cluster of this size.

use std::path::Path;

use trireme_pki::Pki;

use super::{
    cluster::Cluster,
    tool::{BenchmarkTool, Load, Request},
};
use crate::cpu;

const VALUE_BYTES: usize = 15_000;
const CLIENTS: usize = 100;
/// How many times each key is overwritten.
const PASSES: usize = 2;

/// Prints a table row for one member with this much data.
pub(super) async fn measure(binary: &Path, mib: usize, tool: &BenchmarkTool, pki: &Pki) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(binary, 1, pki).await?;
    let keys = (mib << 20) / VALUE_BYTES;
    let pass = Load { request: Request::PutSequential { value_bytes: VALUE_BYTES }, clients: CLIENTS, total: keys };
    tool.run(&cluster, pass).await?;
    let (cpu, written) = (cpu::process_seconds(&cluster.pids())?, cluster.written_bytes()?);
    for _ in 0..PASSES {
        tool.run(&cluster, pass).await?;
    }
    let writes = (PASSES * keys) as f64;
    let cpu = (cpu::process_seconds(&cluster.pids())? - cpu) * 1e6 / writes;
    let amplification = (cluster.written_bytes()? - written) / writes / VALUE_BYTES as f64;
    let memory = cluster.max_resident_mib()?;
    let restart = cluster.restart().await?.as_secs_f64();
    println!("| {mib} | {amplification:.2} | {cpu:.0} | {memory:.0} | {restart:.2} |");
    Ok(())
}
