//! `cargo xtask test`: schedules the suites and prints a summary.

mod binaries;
mod budgets;
mod cgroup;
mod e2e_list;
pub(crate) mod environment;
mod nextest;
mod selection;
pub(crate) mod slow;
mod suite;
mod summary;
mod tally;
mod together;
mod unit;

use std::{
    iter,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::Instant,
};

use anyhow::anyhow;
use clap::ValueEnum as _;

pub(crate) use self::selection::Options;
use self::{
    budgets::Budgets,
    suite::Suite,
    summary::{Outcome, Row},
};
use crate::{
    build, images, netns,
    run::join,
    setup::{self, requirements},
    tools,
};

/// Runs every selected suite, whether or not earlier ones failed.
pub(crate) fn run_suites(options: &Options) -> anyhow::Result<()> {
    if options.record {
        return budgets::record();
    }
    setup::require_linux()?;

    let started = Instant::now();
    let budgets = Budgets::read(&budgets::committed_file())?;
    let selection = options.select();
    if options.is_core_only() {
        // Before the build, which takes minutes.
        setup::check(&[requirements::STATIC_LIBC, requirements::PYTHON])?;
        setup::python()?;
    } else if selection.run.iter().any(|suite| !Suite::LINTS.contains(suite)) {
        netns::prepare()?;
    }

    let rows = build_and_run(&selection.run, options);
    println!("{}", tally::slowest());
    print!("{}", summary::table(&rows, &budgets, started.elapsed()));
    print!("{}{}", tally::counts()?, summary::not_run(&selection.unselected));

    save_cpu_times(&rows)?;
    summary::check(&rows, options.no_skips)
}

/// Saves the times from which `--record` makes the budgets.
fn save_cpu_times(rows: &[Row]) -> anyhow::Result<()> {
    let earlier = Budgets::read(&budgets::local_file())?;
    let mut times = Vec::new();
    for row in rows.iter().filter(|row| row.outcome == Outcome::Passed && !row.is_shared) {
        let mut cpu = row.cpu;
        // What these cost depends on the cache, so their budget is the most that they have cost.
        if ["build", "lint"].contains(&row.name.as_str()) {
            cpu = cpu.max(earlier.get(&row.name).unwrap_or_default());
        }
        times.push((row.name.clone(), cpu));
    }
    Budgets::update(&budgets::local_file(), times)
}

fn build_and_run(suites: &[Suite], options: &Options) -> Vec<Row> {
    // Before the build, so that a missing prerequisite is reported at once.
    let (mut ready, unprepared) = prepare(suites);
    let needs_build = |suite: &Suite| !Suite::LINTS.contains(suite);
    let uses_nextest = ready.iter().any(|suite| suite.uses_nextest());
    let targets = if options.is_core_only() { build::Tests::Core } else { build::Tests::All };
    let build = ready.iter().any(needs_build).then(|| {
        Row::measure("build", || {
            binaries::remember(&build::tests(targets)?);
            if uses_nextest { images::run().and_then(|_| nextest::list_binaries()) } else { Ok(()) }
        })
    });
    let has_failed = build.as_ref().is_some_and(|row| row.outcome != Outcome::Passed);
    let unbuilt = Vec::from_iter(ready.extract_if(.., |suite| has_failed && needs_build(suite)));
    // With fewer than two cores each, the clusters of two suites miss their deadlines.
    let has_room = thread::available_parallelism().is_ok_and(|cores| cores.get() >= 4);
    let mut rows = Vec::from_iter(build);
    rows.extend(run_concurrently(&ready, if has_room && !options.serial { 2 } else { 1 }));
    rows.extend(unbuilt.iter().map(|suite| Row::skipped(&suite.name(), "the build failed")));
    rows.extend(unprepared);
    rows
}

/// `cargo xtask lint`.
pub(crate) fn lint() -> anyhow::Result<()> {
    run_suites(&Options::only(&Suite::LINTS))
}

/// Installs prerequisites. Returns the suites that can run, and a row for each one that cannot.
fn prepare(suites: &[Suite]) -> (Vec<Suite>, Vec<Row>) {
    let (mut ready, mut rows) = (Vec::new(), Vec::new());
    for suite in suites {
        let row = Row::measure(&suite.name(), || suite.prepare());
        if row.outcome == Outcome::Passed {
            ready.push(*suite);
        } else {
            print!("test: {row}");
            rows.push(row);
        }
    }
    (ready, rows)
}

/// Runs one stage after another, and at most `limit` of its suites at once, the longest first. The rows are in the order
/// of `suites`.
fn run_concurrently(suites: &[Suite], limit: usize) -> Vec<Row> {
    let mut ordered = suites.to_vec();
    let rank = |suite: &Suite| Suite::LONGEST_FIRST.iter().position(|long| long == suite).unwrap_or(usize::MAX);
    ordered.sort_by_key(|suite| (suite.stage(), rank(suite)));
    let mut rows = Vec::new();
    for queue in ordered.chunk_by(|a, b| a.stage() == b.stage()) {
        rows.extend(in_parallel(queue, limit, |worker, suite| {
            cgroup::enter(worker);
            println!("test: running {}", suite.name());
            let mut row = Row::measure(&suite.name(), || suite.run());
            row.is_shared = limit > 1 && queue.len() > 1;
            print!("test: {row}");
            (*suite, row)
        }));
    }
    rows.sort_by_key(|(suite, _)| suites.iter().position(|selected| selected == suite));
    rows.into_iter().map(|(_, row)| row).collect()
}

/// Does the work for each item on this many threads, which take the items in order. `work` also gets its thread's number.
fn in_parallel<T: Sync, R: Send>(items: &[T], threads: usize, work: impl Fn(usize, &T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let take = || items.get(next.fetch_add(1, Ordering::Relaxed));
    let worker = |index| Vec::from_iter(iter::from_fn(take).map(|item| work(index, item)));
    thread::scope(|scope| {
        let workers = Vec::from_iter((0..threads).map(|index| scope.spawn(move || worker(index))));
        workers.into_iter().flat_map(join).collect()
    })
}

/// One profile and one feature set for all suites, so that everything is compiled once.
pub(crate) fn build_tests() -> anyhow::Result<()> {
    binaries::remember(&build::tests(build::Tests::All)?);
    // The kubelet's integration tests import these archives.
    images::run().map(drop)
}

/// Installs and builds what [`slow::run_part`] needs.
pub(crate) fn prepare_slow() -> anyhow::Result<()> {
    Suite::Slow.prepare()?;
    build_tests()?;
    nextest::list_binaries()
}

/// The suites that CI leaves out, and that no other step of `verify` includes.
pub(crate) fn verified_suites() -> Vec<String> {
    const OWN_STEPS: [Suite; 3] = [Suite::Conformance, Suite::ConformancePods, Suite::Slow];

    let suites =
        Suite::value_variants().iter().filter(|suite| !Suite::CI.contains(suite) && !OWN_STEPS.contains(suite));
    suites.map(|suite| suite.name()).collect()
}

/// The suites that CI runs on every change.
#[cfg(test)]
pub(crate) fn ci_suites() -> Vec<String> {
    Suite::CI.map(Suite::name).to_vec()
}

/// Runs one of the [`verified_suites`], after [`prepare_slow`].
pub(crate) fn run_suite(name: &str) -> anyhow::Result<()> {
    let suite = Suite::from_str(name, false).map_err(|error| anyhow!(error))?;
    suite.prepare()?;
    suite.run()
}

/// `cargo xtask e2e`.
pub(crate) fn e2e(arguments: &[String]) -> anyhow::Result<()> {
    Suite::E2e.prepare()?;
    build_tests()?;
    nextest::list_binaries()?;
    let mut tests = nextest::select(nextest::Profile::E2e, nextest::E2E);
    tests.command.args(arguments);

    // The bare-machine test downloads packages, and creates its own namespaces.
    if arguments.iter().any(|argument| argument == "bare") {
        environment::restore_proxies(&mut tests.command);
        return tests.run();
    }
    tests.run_isolated()
}

/// `cargo xtask reference`: the tests that compare the generated pages with the code write them instead.
pub(crate) fn update_reference() -> anyhow::Result<()> {
    nextest::prepare()?;
    build::all_targets()?;
    nextest::list_binaries()?;
    let mut tests = nextest::select(nextest::Profile::Default, "test(/::the_reference_is_current$/)");
    tests.command.env("TRIREME_UPDATE_REFERENCE", "1");
    tests.run()
}

/// `cargo xtask drop-in`.
pub(crate) fn drop_in(arguments: &[String]) -> anyhow::Result<()> {
    Suite::E2e.prepare()?;
    tools::COMPONENTS.iter().try_for_each(tools::GoBinary::ensure)?;
    build_tests()?;
    nextest::list_binaries()?;
    let mut tests = nextest::select_ignored(nextest::Profile::Default, nextest::DROP_IN);
    tests.command.args(arguments).envs(tools::COMPONENTS.iter().map(|binary| (binary.env_var(), binary.path())));
    tests.run_isolated()
}

/// `cargo xtask kind test`.
pub(crate) fn kind(arguments: &[String]) -> anyhow::Result<()> {
    Suite::System.prepare()?;
    build::all_targets()?;
    nextest::list_binaries()?;
    nextest::kind(arguments)
}

/// `cargo xtask compose`.
pub(crate) fn compose(arguments: &[String]) -> anyhow::Result<()> {
    Suite::Compose.prepare()?;
    build::all_targets()?;
    nextest::list_binaries()?;
    nextest::compose("all()", arguments)
}
