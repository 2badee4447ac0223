//! `cargo xtask test`: schedules the suites and prints a summary.

mod cgroup;
mod nextest;
pub(crate) mod slow;
mod slowest;
mod suite;
mod summary;

use std::{
    iter,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::SystemTime,
};

use clap::ValueEnum as _;

use self::{
    suite::{Stage, Suite},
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
    /// Run one suite at a time.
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
    let started = SystemTime::now();
    let suites = options.suites();
    let needs_build = suites.iter().any(|suite| !Suite::LINTS.contains(suite));
    // With a cold cache, Go builds tools for many minutes; overlap that with cargo.
    let (mut build, (mut ready, unprepared)) = thread::scope(|scope| {
        let preparation = scope.spawn(|| prepare(&suites));
        (needs_build.then(|| Row::measure("build", build_tests)), join(preparation))
    });
    let is_passed = |build: &Option<Row>| build.as_ref().is_none_or(|row| row.outcome == Outcome::Passed);
    if is_passed(&build) && ready.iter().any(|suite| suite.uses_nextest()) {
        let listing = Some(Row::measure("build", nextest::list_binaries));
        build = if is_passed(&listing) { build } else { listing };
    }
    let unbuilt: Vec<_> = ready.extract_if(.., |suite| !is_passed(&build) && !Suite::LINTS.contains(suite)).collect();
    let mut rows = Vec::from_iter(build);
    let cores = thread::available_parallelism().map_or(1, usize::from);
    rows.extend(run_concurrently(&ready, |stage| if options.serial { 1 } else { stage.concurrent_suites(cores) }));
    rows.extend(unbuilt.iter().map(|suite| Row::skipped(&suite.name(), "the build failed")));
    rows.extend(unprepared);
    print!("{}\n{}", slowest::table(started), summary::table(&rows, started.elapsed().unwrap_or_default()));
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

/// Runs one stage after another, and at most `limit` of its suites at once, the longest first. The rows are in the order
/// of `suites`.
fn run_concurrently(suites: &[Suite], limit: impl Fn(Stage) -> usize) -> Vec<Row> {
    let mut ordered = suites.to_vec();
    let rank = |suite: &Suite| Suite::LONGEST_FIRST.iter().position(|long| long == suite).unwrap_or(usize::MAX);
    ordered.sort_by_key(|suite| (suite.stage(), rank(suite)));
    let run = |suite: Suite| {
        println!("test: running {}", suite.name());
        let row = Row::measure(&suite.name(), || suite.run());
        print!("test: {row}");
        (suite, row)
    };
    let mut rows = Vec::new();
    for queue in ordered.chunk_by(|a, b| a.stage() == b.stage()) {
        let next = AtomicUsize::new(0);
        let take = || queue.get(next.fetch_add(1, Ordering::Relaxed)).copied();
        let worker = |index| {
            cgroup::enter(index);
            iter::from_fn(take).map(run).collect::<Vec<_>>()
        };
        thread::scope(|scope| {
            let workers: Vec<_> =
                (0..limit(queue[0].stage())).map(|index| scope.spawn(move || worker(index))).collect();
            rows.extend(workers.into_iter().flat_map(join));
        });
    }
    rows.sort_by_key(|(suite, _)| suites.iter().position(|selected| selected == suite));
    rows.into_iter().map(|(_, row)| row).collect()
}

/// One profile and one feature set for all suites, so that everything is compiled once.
pub(crate) fn build_tests() -> anyhow::Result<()> {
    build::all_targets()?;
    // The kubelet's integration tests import these archives.
    images::run().map(drop)
}

/// Installs and builds what [`slow::run_part`] needs.
pub(crate) fn prepare_slow() -> anyhow::Result<()> {
    Suite::Slow.prepare()?;
    build_tests()?;
    nextest::list_binaries()
}

/// `cargo xtask e2e`.
pub(crate) fn e2e(arguments: &[String]) -> anyhow::Result<()> {
    Suite::E2e.prepare()?;
    build_tests()?;
    nextest::list_binaries()?;
    let tests = || run(nextest::select(nextest::Profile::E2e, nextest::E2E).args(arguments));
    // The bare-machine test downloads packages, and creates its own namespaces.
    if arguments.iter().any(|argument| argument == "bare") { tests() } else { netns::isolated(tests) }
}

/// `cargo xtask reference`: the tests that compare the generated pages with the code write them instead.
pub(crate) fn update_reference() -> anyhow::Result<()> {
    nextest::prepare()?;
    build::all_targets()?;
    nextest::list_binaries()?;
    let mut tests = nextest::select(nextest::Profile::Default, "test(/::the_reference_is_current$/)");
    run(tests.env("TRIREME_UPDATE_REFERENCE", "1"))
}

/// `cargo xtask drop-in`.
pub(crate) fn drop_in(arguments: &[String]) -> anyhow::Result<()> {
    Suite::E2e.prepare()?;
    tools::COMPONENTS.iter().try_for_each(tools::GoBinary::ensure)?;
    build_tests()?;
    nextest::list_binaries()?;
    let mut tests = nextest::select_ignored(nextest::DROP_IN);
    tests.envs(tools::COMPONENTS.iter().map(|binary| (binary.env_var(), binary.path())));
    netns::isolated(|| run(tests.args(arguments)))
}

/// `cargo xtask compose`.
pub(crate) fn compose(arguments: &[String]) -> anyhow::Result<()> {
    Suite::Compose.prepare()?;
    build::all_targets()?;
    nextest::list_binaries()?;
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
