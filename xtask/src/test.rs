//! `cargo xtask test`: schedules the suites and prints a summary.

mod cgroup;
mod modules;
mod nextest;
mod record;
mod selection;
pub(crate) mod slow;
mod slowest;
mod suite;
mod summary;
mod unit;

use std::{
    collections::BTreeMap,
    iter,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::SystemTime,
};

use anyhow::anyhow;
use clap::ValueEnum as _;

pub(crate) use self::selection::Options;
use self::{
    record::{Pass, Record},
    suite::Suite,
    summary::{Outcome, Row},
};
use crate::{
    build, images, netns, paths,
    run::{join, run},
    setup::{self, requirements},
    tools,
};

/// Runs every selected suite, whether or not earlier ones failed.
pub(crate) fn run_suites(options: &Options) -> anyhow::Result<()> {
    if options.record {
        return record::commit();
    }
    setup::require_linux()?;
    let started = SystemTime::now();
    let committed = Record::read(&record::committed_file())?;
    let local = Record::read(&record::local_file())?;
    let inputs = input_digests()?;
    let has_passed = |name: &str| {
        let passes = [committed.get(name).inputs, local.get(name).inputs];
        inputs.get(name).is_some_and(|current| passes.contains(&Some(*current)))
    };
    let changed = inputs.keys().filter(|name| !has_passed(name)).filter_map(|name| name.strip_prefix(modules::PREFIX));
    let changed = Vec::from_iter(changed.map(str::to_owned));
    let selection =
        options.select(|suite| if suite == Suite::E2e { changed.is_empty() } else { has_passed(&suite.name()) });
    let is_partial = options.skips_unchanged() && selection.run.contains(&Suite::E2e);
    if is_partial {
        println!("test: e2e runs only its main modules and those that have changed: {}", changed.join(", "));
        modules::CHANGED.get_or_init(|| changed);
    }
    if options.core && !options.ci {
        // Before the build, which takes minutes.
        setup::check(&[requirements::STATIC_LIBC, requirements::PYTHON])?;
        setup::python()?;
    } else if selection.run.iter().any(|suite| Suite::CORE.contains(suite)) {
        netns::prepare()?;
    }
    let rows = build_and_run(&selection.run, options.serial);
    let elapsed = started.elapsed().unwrap_or_default();
    print!(
        "{}\n{}{}",
        slowest::table(started),
        summary::table(&rows, &committed, elapsed),
        summary::not_run(&selection)
    );

    let passes = rows.iter().filter(|row| row.outcome == Outcome::Passed).map(|row| {
        // What these cost depends on the cache, so their budget is the most that they have cost.
        let earlier = local.get(&row.name).cpu.filter(|_| ["build", "lint"].contains(&row.name.as_str()));
        let is_comparable = !(row.is_shared || is_partial && row.name == Suite::E2e.name());
        let cpu = is_comparable.then_some(row.cpu).max(earlier);
        (row.name.clone(), Pass { cpu, inputs: inputs.get(&row.name).copied() })
    });
    let has_e2e = rows.iter().any(|row| row.outcome == Outcome::Passed && row.name == Suite::E2e.name());
    let modules = inputs.iter().filter(|(name, _)| has_e2e && name.starts_with(modules::PREFIX));
    let modules = modules.map(|(name, digest)| (name.clone(), Pass { cpu: None, inputs: Some(*digest) }));
    Record::update(&record::local_file(), passes.chain(modules))?;
    if selection.run.is_empty() && !selection.unchanged.is_empty() {
        return Ok(());
    }
    summary::check(&rows, options.no_skips)
}

/// The digest of the inputs of each expensive suite and each end-to-end module, by its name.
fn input_digests() -> anyhow::Result<BTreeMap<String, u64>> {
    let files = paths::source_files()?;
    let mut digests = modules::digests(&paths::root(), &files)?;
    for suite in Suite::value_variants().iter().filter(|suite| !suite.inputs().is_empty()) {
        digests.insert(suite.name(), record::digest(&paths::root(), &files, suite.inputs())?);
    }
    Ok(digests)
}

fn build_and_run(suites: &[Suite], is_serial: bool) -> Vec<Row> {
    // Before the build, so that a missing prerequisite is reported at once.
    let (mut ready, unprepared) = prepare(suites);
    let needs_build = |suite: &Suite| !Suite::LINTS.contains(suite);
    let uses_nextest = ready.iter().any(|suite| suite.uses_nextest());
    let build = ready.iter().any(needs_build).then(|| {
        Row::measure("build", || {
            unit::remember_binaries(&build::tests(uses_nextest)?);
            if uses_nextest { images::run().and_then(|_| nextest::list_binaries()) } else { Ok(()) }
        })
    });
    let has_failed = build.as_ref().is_some_and(|row| row.outcome != Outcome::Passed);
    let unbuilt = Vec::from_iter(ready.extract_if(.., |suite| has_failed && needs_build(suite)));
    // With fewer than two cores each, the clusters of two suites miss their deadlines.
    let has_room = thread::available_parallelism().is_ok_and(|cores| cores.get() >= 4);
    let mut rows = Vec::from_iter(build);
    rows.extend(run_concurrently(&ready, if has_room && !is_serial { 2 } else { 1 }));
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

/// The suites that CI runs only after a change, and that no other step of `verify` includes.
pub(crate) const VERIFIED_SUITES: [&str; 3] = ["compose", "e2e", "s3"];

/// Runs one of the [`VERIFIED_SUITES`], after [`prepare_slow`].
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_input_exists_and_the_committed_record_is_valid() {
        let record = Record::read(&record::committed_file()).unwrap();
        assert!(record.get("build").cpu.is_some());
        let digests = input_digests().unwrap();
        assert!(["compose", "s3", "e2e::backup", "e2e::clients"].iter().all(|name| digests.contains_key(*name)));
    }
}
