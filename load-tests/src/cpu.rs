//! CPU time, in total and per process.

use anyhow::Context as _;

/// The CPU seconds that these processes have used so far (proc(5): fields 14 and 15 of `stat`).
pub(crate) fn process_seconds(pids: &[i32]) -> anyhow::Result<f64> {
    pids.iter().map(|pid| stat_seconds(*pid, 2)).sum()
}

/// The CPU seconds of a process and of its children that have exited (proc(5): fields 14 to 17 of `stat`).
pub(crate) fn seconds_with_children(pid: i32) -> anyhow::Result<f64> {
    stat_seconds(pid, 4)
}

fn stat_seconds(pid: i32, field_count: usize) -> anyhow::Result<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').context("stat")?;
    Ok(sum(fields.split_whitespace().skip(11).take(field_count))? / ticks_per_second()?)
}

/// The CPU seconds that this machine's processes used or that were stolen (proc(5): `user`, `nice`, `system` and
/// `steal` of `/proc/stat`).
pub(crate) fn busy_seconds() -> anyhow::Result<f64> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    let totals = stat.lines().find_map(|line| line.strip_prefix("cpu ")).context("/proc/stat")?;
    let fields = || totals.split_whitespace();
    Ok((sum(fields().take(3))? + sum(fields().skip(7).take(1))?) / ticks_per_second()?)
}

fn sum<'a>(fields: impl Iterator<Item = &'a str>) -> anyhow::Result<f64> {
    fields.map(|field| anyhow::Ok(field.parse::<f64>()?)).sum()
}

/// The number of clock ticks per second.
fn ticks_per_second() -> anyhow::Result<f64> {
    Ok(nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK)?.context("CLK_TCK")? as f64)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    #[test]
    fn cpu_time_is_measured() -> anyhow::Result<()> {
        let pids = [i32::try_from(std::process::id())?];
        let (used, busy) = (super::process_seconds(&pids)?, super::busy_seconds()?);
        let started = Instant::now();
        while started.elapsed() < Duration::from_secs(10) && super::process_seconds(&pids)? < used + 0.1 {}
        assert!(super::process_seconds(&pids)? >= used + 0.1);
        // The kernel's total may lag by one tick.
        assert!(super::busy_seconds()? >= busy + 0.05);
        Ok(())
    }
}
