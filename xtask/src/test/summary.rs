//! The result, duration and CPU time of each suite.

use std::{
    fmt,
    time::{Duration, Instant},
};

use anyhow::ensure;

use super::{budgets::Budgets, suite::Suite};
use crate::setup::Unavailable;

/// Growth of less than this, or of less than a tenth of the budget, is noise.
const MIN_GROWTH: Duration = Duration::from_secs(15);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    Failed,
    Skipped(String),
}

pub(super) struct Row {
    pub(super) name: String,
    pub(super) outcome: Outcome,
    duration: Duration,
    /// The whole machine's, because clusters are daemons.
    pub(super) cpu: Duration,
    /// Whether another suite ran at the same time, so that `cpu` is not this one's alone.
    pub(super) is_shared: bool,
}

impl Row {
    /// Runs and times `work`. A failure is printed immediately.
    pub(super) fn measure(name: &str, work: impl FnOnce() -> anyhow::Result<()>) -> Self {
        let started = Instant::now();
        let cpu_before = cpu_time();
        let outcome = match work().map_err(anyhow::Error::downcast) {
            Ok(()) => Outcome::Passed,
            Err(Ok(Unavailable(reason))) => Outcome::Skipped(reason),
            Err(Err(error)) => {
                eprintln!("test: {name} failed: {error:#}");
                Outcome::Failed
            }
        };
        let cpu = cpu_time().saturating_sub(cpu_before);
        Self { name: name.to_owned(), outcome, duration: started.elapsed(), cpu, is_shared: false }
    }

    pub(super) fn skipped(name: &str, reason: &str) -> Self {
        let outcome = Outcome::Skipped(reason.to_owned());
        Self { name: name.to_owned(), outcome, duration: Duration::ZERO, cpu: Duration::ZERO, is_shared: false }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let times = format!("{:>7}  {:>7} of CPU", minutes(self.duration), minutes(self.cpu));
        f.write_str(&match &self.outcome {
            Outcome::Passed => line(&self.name, "passed", &times),
            Outcome::Failed => line(&self.name, "FAILED", &times),
            Outcome::Skipped(reason) => line(&self.name, "skipped", reason),
        })
    }
}

/// The time that all CPUs have been busy since the boot.
fn cpu_time() -> Duration {
    busy_time(&std::fs::read_to_string("/proc/stat").unwrap_or_default())
}

fn busy_time(stat: &str) -> Duration {
    // Hundredths of a second in user, nice, system, idle, iowait, irq and softirq.
    let ticks = stat.split_whitespace().skip(1).take(7).enumerate().filter(|(column, _)| ![3, 4].contains(column));
    Duration::from_millis(10 * ticks.filter_map(|(_, ticks)| ticks.parse::<u64>().ok()).sum::<u64>())
}

pub(super) fn table(rows: &[Row], budgets: &Budgets, elapsed: Duration) -> String {
    let lines = rows.iter().map(|row| match budgets.get(&row.name) {
        Some(budget) if !matches!(row.outcome, Outcome::Skipped(_)) => {
            format!("{}{}\n", row.to_string().trim_end(), compare(row, budget))
        }
        _ => row.to_string(),
    });
    lines.chain([line("elapsed", "", &format!("{:>7}", minutes(elapsed)))]).collect()
}

fn compare(row: &Row, budget: Duration) -> String {
    let growth = row.cpu.saturating_sub(budget);
    let remark = if row.is_shared {
        "; includes other suites, so compare with --serial".to_owned()
    } else if growth > MIN_GROWTH.max(budget / 10) {
        format!("; warning: {} over", minutes(growth))
    } else {
        String::new()
    };
    format!(", budget {:>6}{remark}", minutes(budget))
}

/// Lists the suites that were left out, by the command that runs them.
pub(super) fn not_run(suites: &[Suite]) -> String {
    let (in_ci, in_verify): (Vec<Suite>, Vec<Suite>) = suites.iter().partition(|suite| Suite::CI.contains(suite));

    let mut text = String::new();
    for (command, suites) in [(".ci/run", in_ci), ("cargo xtask verify", in_verify)] {
        if !suites.is_empty() {
            let names = Vec::from_iter(suites.into_iter().map(Suite::name));
            text += &format!("Not run, but part of `{command}`: {}\n", names.join(", "));
        }
    }
    text
}

fn line(name: &str, result: &str, detail: &str) -> String {
    format!("{name:18}{result:9}{detail}\n")
}

fn minutes(duration: Duration) -> String {
    format!("{}m{:02}s", duration.as_secs() / 60, duration.as_secs() % 60)
}

/// Fails if a suite failed, if nothing was run, or, with `no_skips`, if a suite was skipped.
pub(super) fn check(rows: &[Row], no_skips: bool) -> anyhow::Result<()> {
    let names = |predicate: fn(&Outcome) -> bool| {
        rows.iter().filter(|row| predicate(&row.outcome)).map(|row| row.name.as_str()).collect::<Vec<_>>().join(", ")
    };
    let failed = names(|outcome| *outcome == Outcome::Failed);
    ensure!(failed.is_empty(), "failed: {failed}");
    let skipped = names(|outcome| matches!(outcome, Outcome::Skipped(_)));
    ensure!(!no_skips || skipped.is_empty(), "skipped despite --no-skips: {skipped}");
    ensure!(rows.iter().any(|row| row.outcome == Outcome::Passed && row.name != "build"), "no suite was run");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::require;

    #[test]
    fn a_missing_prerequisite_is_a_skip_that_fails_only_on_request() {
        let rows = [Row::measure("unit", || Ok(())), Row::measure("e2e", || require(false, "needs root"))];
        let table = table(&rows, &Budgets::default(), Duration::from_secs(65));
        assert!(
            table.ends_with("e2e               skipped  needs root\nelapsed                      1m05s\n"),
            "{table}"
        );
        assert!(check(&rows, false).is_ok());
        assert_eq!(check(&rows, true).unwrap_err().to_string(), "skipped despite --no-skips: e2e");
    }

    #[test]
    fn growth_is_reported_and_fails_nothing() {
        let budget = Duration::from_secs(200);
        let row = |seconds| Row { cpu: Duration::from_secs(seconds), ..Row::measure("unit", || Ok(())) };
        assert_eq!(compare(&row(220), budget), ", budget  3m20s");
        assert_eq!(compare(&row(300), budget), ", budget  3m20s; warning: 1m40s over");
        assert!(!compare(&Row { is_shared: true, ..row(300) }, budget).contains("warning"));
        assert!(check(&[row(300)], true).is_ok());
    }

    #[test]
    fn idle_and_stolen_time_is_not_cpu_time() {
        assert_eq!(busy_time("cpu  100 200 300 9000 9000 400 500 9000 0 0\ncpu0 1 1"), Duration::from_secs(15));
    }

    #[test]
    fn any_other_error_is_a_failure() {
        let rows = [Row::measure("lint", || anyhow::bail!("exit status: 1")), Row::measure("unit", || Ok(()))];
        assert_eq!(check(&rows, false).unwrap_err().to_string(), "failed: lint");
    }

    #[test]
    fn a_run_that_tested_nothing_fails() {
        assert!(check(&[Row::measure("build", || Ok(())), Row::skipped("e2e", "needs root")], false).is_err());
    }
}
