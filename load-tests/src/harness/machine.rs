//! Checks whether the machine was otherwise idle. Benchmarks on a busy machine are unreliable.

use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::table::median;
use crate::processor;

/// How long CPU usage is sampled before anything starts.
const BASELINE_PERIOD: Duration = Duration::from_secs(5);
/// The share of CPU time that other processes may use in the median turn.
const MAX_MEDIAN_SHARE: f64 = 0.05;
/// The share that they may use in any turn.
const MAX_PEAK_SHARE: f64 = 0.2;

/// The share of CPU time that other processes used in each turn.
pub(crate) struct Machine {
    load: String,
    before: f64,
    others: Vec<f64>,
}

/// The start of an interval in which other processes' CPU usage is measured.
pub(crate) struct Moment {
    at: Instant,
    /// The CPU seconds that other processes had used by then.
    others: f64,
}

impl Machine {
    /// Samples the machine before any server is started.
    pub(crate) async fn sample() -> anyhow::Result<Self> {
        let load = std::fs::read_to_string("/proc/loadavg")?;
        let load = load.split(' ').next().unwrap_or_default().to_owned();
        let started = Moment::now(&[])?;
        tokio::time::sleep(BASELINE_PERIOD).await;
        Ok(Self { load, before: started.share_of_others(&[])?, others: Vec::new() })
    }

    /// Records the usage since `since`. `own` are the measured processes and those that wait for their turn.
    pub(crate) fn record(&mut self, since: &Moment, own: &[i32]) -> anyhow::Result<()> {
        self.others.push(since.share_of_others(own)?);
        Ok(())
    }

    /// Whether other processes stayed within the limits.
    fn was_quiet(&self) -> bool {
        median(&self.others) <= MAX_MEDIAN_SHARE && self.peak() <= MAX_PEAK_SHARE
    }

    fn peak(&self) -> f64 {
        self.others.iter().copied().fold(0.0, f64::max)
    }

    /// Describes the machine and its load in a paragraph.
    pub(crate) fn description(&self) -> anyhow::Result<String> {
        let cpus = std::fs::read_to_string("/proc/cpuinfo")?;
        let model = cpus.lines().find(|line| line.starts_with("model name")).and_then(|line| line.split(": ").nth(1));
        let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease")?;
        let percent = |part: f64| format!("{:.0} %", part * 100.0);
        let mut description = format!(
            "{} cores ({}), Linux {}, load average {} before. Others took {} of the cores' time before, {} in the median turn \
             and {} at most.",
            cores()?,
            model.unwrap_or("unknown model"),
            kernel.trim(),
            self.load,
            percent(self.before),
            percent(median(&self.others)),
            percent(self.peak()),
        );
        if !self.was_quiet() {
            description.push_str(" **The machine was busy: these results are unreliable.**");
        }
        Ok(description)
    }
}

impl Moment {
    pub(crate) fn now(own: &[i32]) -> anyhow::Result<Self> {
        Ok(Self { at: Instant::now(), others: others(own)? })
    }

    fn share_of_others(&self, own: &[i32]) -> anyhow::Result<f64> {
        let all = self.at.elapsed().as_secs_f64() * cores()? as f64;
        // The kernel accounts total and per-process time differently.
        Ok(((others(own)? - self.others) / all).max(0.0))
    }
}

/// The CPU seconds used by all processes except `own` and this one.
fn others(own: &[i32]) -> anyhow::Result<f64> {
    let this = i32::try_from(std::process::id())?;
    Ok(processor::busy()? - processor::used(own)? - processor::used(&[this])?)
}

fn cores() -> anyhow::Result<usize> {
    Ok(std::thread::available_parallelism().context("cores")?.get())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_others_used_says_so() -> anyhow::Result<()> {
        let machine = |others: &[f64]| Machine { load: "0.01".to_owned(), before: 0.0, others: others.to_vec() };
        for (others, quiet) in [(&[0.0, 0.01, 0.1][..], true), (&[0.06, 0.07, 0.0], false), (&[0.0, 0.0, 0.3], false)] {
            assert_eq!(machine(others).description()?.contains("was busy"), !quiet, "{others:?}");
        }
        Ok(())
    }
}
