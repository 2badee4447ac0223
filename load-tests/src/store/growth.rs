//! The cost of a write as the data grows, and the time to restart.
//!
//! A member is filled, and its keys are then overwritten while old versions are compacted. That takes snapshots at the
//! rate of a long-running cluster of this size.

use std::path::Path;

use trireme_pki::Pki;

use super::{
    cluster::Cluster,
    tool::{Load, Request, Tool},
};
use crate::processor;

const VALUE_BYTES: usize = 15_000;
const CLIENTS: usize = 100;
/// How many times each key is overwritten.
const PASSES: usize = 2;

/// Prints a table row for one member with this much data.
pub(super) async fn measure(program: &Path, mib: usize, tool: &Tool, pki: &Pki) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(program, 1, pki).await?;
    let keys = (mib << 20) / VALUE_BYTES;
    let pass = Load { request: Request::PutEach { value_bytes: VALUE_BYTES }, clients: CLIENTS, total: keys };
    tool.run(&cluster, pass).await?;
    let (cpu, written) = (processor::used(&cluster.pids())?, cluster.written_bytes()?);
    for _ in 0..PASSES {
        tool.run(&cluster, pass).await?;
    }
    let writes = (PASSES * keys) as f64;
    let cpu = (processor::used(&cluster.pids())? - cpu) * 1e6 / writes;
    let amplification = (cluster.written_bytes()? - written) / writes / VALUE_BYTES as f64;
    let memory = cluster.memory()?;
    let restart = cluster.restart().await?.as_secs_f64();
    println!("| {mib} | {amplification:.2} | {cpu:.0} | {memory:.0} | {restart:.2} |");
    Ok(())
}
