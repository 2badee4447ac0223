//! The memory usage of processes.

use std::time::Duration;

use anyhow::Context as _;
use trireme_testkit::Cluster;

/// The idle time before memory is measured.
const IDLE_TIME: Duration = Duration::from_secs(30);

/// The memory of a process, in MiB.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Memory {
    pub(crate) resident: f64,
    /// The part that is not file-backed.
    pub(crate) anonymous: f64,
}

impl Memory {
    /// The current usage of a process (proc(5): `smaps_rollup`).
    pub(crate) fn of(pid: i32) -> anyhow::Result<Self> {
        let rollup = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
        Ok(Self { resident: kib(&rollup, "Rss:")? / 1024.0, anonymous: kib(&rollup, "Anonymous:")? / 1024.0 })
    }

    /// The peak resident memory of a process, in MiB (proc(5): `status`).
    pub(crate) fn peak(pid: i32) -> anyhow::Result<f64> {
        Ok(kib(&std::fs::read_to_string(format!("/proc/{pid}/status"))?, "VmHWM:")? / 1024.0)
    }
}

/// Prints each service's idle memory usage.
pub(crate) fn print_idle(cluster: &Cluster) -> anyhow::Result<()> {
    std::thread::sleep(IDLE_TIME);
    for process in cluster.processes()? {
        let Memory { resident, anonymous } = Memory::of(cluster.pid(&process)?)?;
        println!("| idle memory of {process} | {resident:.1} MiB, {anonymous:.1} anonymous |");
    }
    Ok(())
}

fn kib(text: &str, name: &str) -> anyhow::Result<f64> {
    let line = text.lines().find_map(|l| l.strip_prefix(name)).context(name.to_owned())?;
    Ok(line.trim().trim_end_matches("kB").trim().parse()?)
}
