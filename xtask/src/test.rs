//! `cargo xtask test`: schedules the suites and prints a summary.

mod nextest;
mod suite;
mod summary;

use std::{thread, time::Instant};

use clap::ValueEnum as _;

use self::{
    suite::Suite,
    summary::{Outcome, Row},
};
use crate::{
    build, images, netns,
    run::{join, run},
    setup, tools,
};

/// Which suites to run.
#[derive(clap::Args, Default)]
pub(crate) struct Options {
    /// Run only the suites that need no root, Go or Docker: lint, python, unit and golden.
    #[arg(long, conflicts_with = "only")]
    quick: bool,
    /// Run only these suites (comma-separated).
    #[arg(long, value_name = "SUITES", value_delimiter = ',')]
    only: Vec<Suite>,
    /// Exclude these suites (comma-separated).
    #[arg(long, value_name = "SUITES", value_delimiter = ',', hide_possible_values = true)]
    exclude: Vec<Suite>,
    /// Fail if a selected suite is skipped because a prerequisite is missing.
    #[arg(long)]
    no_skips: bool,
    /// Do not overlap the conformance and golden suites with the end-to-end tests.
    #[arg(long)]
    serial: bool,
}

impl Options {
    fn suites(&self) -> Vec<Suite> {
        let only = if self.quick { &Suite::QUICK[..] } else { &self.only };
        let included = |suite: &Suite| if only.is_empty() { *suite != Suite::Slow } else { only.contains(suite) };
        let selected = |suite: &Suite| included(suite) && !self.exclude.contains(suite);
        Suite::value_variants().iter().copied().filter(selected).collect()
    }
}

/// Runs every selected suite, whether or not earlier ones failed.
pub(crate) fn run_suites(options: &Options) -> anyhow::Result<()> {
    setup::require_linux()?;
    let started = Instant::now();
    let (lints, tests): (Vec<_>, Vec<_>) = options.suites().into_iter().partition(|suite| Suite::LINTS.contains(suite));
    let (lints, mut rows) = prepare(&lints);
    // With a cold cache, Go builds tools for many minutes; overlap that with cargo.
    let (built, (ready, unprepared)) = thread::scope(|scope| {
        let preparation = scope.spawn(|| prepare(&tests));
        rows.extend(run_in_order(&lints));
        let build = (!tests.is_empty()).then(|| Row::measure("build", build_tests));
        let built = build.as_ref().is_none_or(|row| row.outcome == Outcome::Passed);
        rows.extend(build);
        (built, join(preparation))
    });
    if !built {
        rows.extend(ready.iter().map(|suite| Row::skipped(&suite.name(), "the build failed")));
    } else if options.serial {
        rows.extend(run_in_order(&ready));
    } else {
        rows.extend(run_overlapped(&ready));
    }
    rows.extend(unprepared);
    print!("\n{}", summary::table(&rows, started.elapsed()));
    summary::check(&rows, options.no_skips)
}

/// `cargo xtask lint`.
pub(crate) fn lint() -> anyhow::Result<()> {
    run_suites(&Options { only: Suite::LINTS.to_vec(), ..Options::default() })
}

/// Installs prerequisites. Returns the suites that can run, and a row for each one that cannot.
fn prepare(suites: &[Suite]) -> (Vec<Suite>, Vec<Row>) {
    let (mut ready, mut rows) = (Vec::new(), Vec::new());
    for suite in suites {
        let row = Row::measure(&suite.name(), || suite.prepare());
        if row.outcome == Outcome::Passed {
            ready.push(*suite);
        } else {
            rows.push(row);
        }
    }
    (ready, rows)
}

fn run_in_order(suites: &[Suite]) -> Vec<Row> {
    let run = |suite: &Suite| {
        println!("test: running {}", suite.name());
        Row::measure(&suite.name(), || suite.run())
    };
    suites.iter().map(run).collect()
}

/// The end-to-end tests run one at a time and mostly wait. The conformance and golden suites start no node and have
/// their own network namespaces, so they run at the same time. Every other suite has the machine to itself.
fn run_overlapped(suites: &[Suite]) -> Vec<Row> {
    let group = |members: &[Suite]| suites.iter().copied().filter(|suite| members.contains(suite)).collect::<Vec<_>>();
    let (foreground, background) = (group(&[Suite::E2e]), group(&[Suite::Golden, Suite::Conformance]));
    let mut exclusive = suites.to_vec();
    exclusive.retain(|suite| !foreground.contains(suite) && !background.contains(suite));
    let mut rows = run_in_order(&exclusive);
    thread::scope(|scope| {
        let background = scope.spawn(|| run_in_order(&background));
        rows.extend(run_in_order(&foreground));
        rows.extend(join(background));
    });
    rows
}

/// One profile and one feature set for all suites, so that everything is compiled once.
pub(crate) fn build_tests() -> anyhow::Result<()> {
    build::all_targets()?;
    // The kubelet's integration tests import these archives.
    images::run().map(drop)
}

/// `cargo xtask e2e`.
pub(crate) fn e2e(arguments: &[String]) -> anyhow::Result<()> {
    Suite::E2e.prepare()?;
    build_tests()?;
    let tests = || run(nextest::select(nextest::E2E).args(arguments));
    // The bare-machine test downloads packages, and creates its own namespaces.
    if arguments.iter().any(|argument| argument == "bare") { tests() } else { netns::isolated(tests) }
}

/// `cargo xtask drop-in`.
pub(crate) fn drop_in(arguments: &[String]) -> anyhow::Result<()> {
    Suite::E2e.prepare()?;
    tools::COMPONENTS.iter().try_for_each(tools::GoBinary::ensure)?;
    build_tests()?;
    let mut tests = nextest::select_ignored(nextest::DROP_IN);
    tests.envs(tools::COMPONENTS.iter().map(|binary| (binary.env_var(), binary.path())));
    netns::isolated(|| run(tests.args(arguments)))
}

/// `cargo xtask compose`.
pub(crate) fn compose(arguments: &[String]) -> anyhow::Result<()> {
    Suite::Compose.prepare()?;
    build::all_targets()?;
    nextest::compose("all()", arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suites_are_selected_in_a_fixed_order() {
        assert_eq!([Options::default().suites(), vec![Suite::Slow]].concat(), Suite::value_variants());
        let only = Options { only: vec![Suite::E2e, Suite::Lint, Suite::E2e], ..Options::default() };
        assert_eq!(only.suites(), [Suite::Lint, Suite::E2e]);
        let quick = Options { quick: true, exclude: vec![Suite::Lint], ..Options::default() };
        assert_eq!(quick.suites(), [Suite::Python, Suite::Unit, Suite::Golden]);
    }
}
