//! The result and duration of each suite.

use std::{
    fmt,
    time::{Duration, Instant},
};

use anyhow::ensure;

use crate::setup::Unavailable;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    Failed,
    Skipped(String),
}

pub(super) struct Row {
    name: String,
    pub(super) outcome: Outcome,
    duration: Duration,
}

impl Row {
    /// Runs and times `work`. A failure is printed immediately.
    pub(super) fn measure(name: &str, work: impl FnOnce() -> anyhow::Result<()>) -> Self {
        let started = Instant::now();
        let outcome = match work().map_err(anyhow::Error::downcast) {
            Ok(()) => Outcome::Passed,
            Err(Ok(Unavailable(reason))) => Outcome::Skipped(reason),
            Err(Err(error)) => {
                eprintln!("test: {name} failed: {error:#}");
                Outcome::Failed
            }
        };
        Self { name: name.to_owned(), outcome, duration: started.elapsed() }
    }

    pub(super) fn skipped(name: &str, reason: &str) -> Self {
        Self { name: name.to_owned(), outcome: Outcome::Skipped(reason.to_owned()), duration: Duration::ZERO }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match &self.outcome {
            Outcome::Passed => line(&self.name, "passed", &minutes(self.duration)),
            Outcome::Failed => line(&self.name, "FAILED", &minutes(self.duration)),
            Outcome::Skipped(reason) => line(&self.name, "skipped", reason),
        })
    }
}

pub(super) fn table(rows: &[Row], elapsed: Duration) -> String {
    rows.iter().map(Row::to_string).chain([line("elapsed", "", &minutes(elapsed))]).collect()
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
        let table = table(&rows, Duration::from_secs(65));
        assert!(
            table.ends_with("e2e               skipped  needs root\nelapsed                    1m05s\n"),
            "{table}"
        );
        assert!(check(&rows, false).is_ok());
        assert_eq!(check(&rows, true).unwrap_err().to_string(), "skipped despite --no-skips: e2e");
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
