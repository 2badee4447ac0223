//! `cargo xtask verify`: runs the tests that are too long for CI on one release build, and can be resumed.

mod claim;
mod commands;
mod plan;
mod progress;
mod report;
mod step;
mod storage;

use std::{path::PathBuf, time::Instant};

use anyhow::ensure;
use clap::ValueEnum as _;

use self::{claim::Claim, progress::Progress, step::Step, storage::Storage};
use crate::{
    build::{self, Profile},
    conformance::{self, Outcome, Test, Testbed, container},
    faults, host, netns, paths,
    setup::{self, Unavailable},
    test,
};

/// Options of `cargo xtask verify`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Run and require only these steps (comma-separated).
    #[arg(long, value_name = "STEPS", value_delimiter = ',')]
    only: Vec<Step>,
    /// Run only the tests whose names contain this text. The others are still required. Repeatable.
    #[arg(long, value_name = "TEXT")]
    filter: Vec<String>,
    /// Print the saved results, and do not build or run anything.
    #[arg(long, conflicts_with_all = ["no_build", "binary", "filter"])]
    report: bool,
    /// Resume with the previous run's binary, even if the sources have changed.
    #[arg(long, conflicts_with = "binary")]
    no_build: bool,
    /// Test this `trireme` binary instead of building one.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

impl Options {
    fn steps(&self) -> Vec<Step> {
        Step::value_variants().iter().copied().filter(|step| self.only.is_empty() || self.only.contains(step)).collect()
    }

    /// Rejects a filter that matches nothing, which would look as if nothing were left to run.
    fn check_filters(&self) -> anyhow::Result<()> {
        let lists = self.steps().into_iter().map(Step::tests).collect::<anyhow::Result<Vec<_>>>()?;
        for text in &self.filter {
            let mut tests = lists.iter().flat_map(|(tests, _)| tests);
            ensure!(tests.any(|test| test.name.contains(text)), "--filter {text:?} matches no test of these steps");
        }
        Ok(())
    }

    /// The tests of a step that this run may attempt.
    fn select<'a>(&self, progress: &'a Progress) -> Vec<&'a Test> {
        progress.remaining().into_iter().filter(|test| test.matches(&self.filter)).collect()
    }
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    setup::require_linux()?;
    setup::require(options.report || host::is_root(), "verify needs root")?;
    let directory = std::path::absolute(paths::target())?.join("verify");
    if container::is_inside() {
        return run_batches(Step::Extended, options, &Storage::open(&directory)?);
    }
    options.check_filters()?;
    let storage = match &options.binary {
        Some(binary) => Storage::import(&directory, binary)?,
        None if options.report || options.no_build => Storage::open(&directory)?,
        None => {
            println!("verify: building the release binary; --no-build resumes with the previous one");
            build::services(Profile::Release)?;
            Storage::import(&directory, &Profile::Release.directory().join("trireme"))?
        }
    };
    let steps = options.steps();
    if !options.report {
        run_steps(options, &storage)?;
    }
    let all = Step::value_variants().iter().map(|step| Progress::load(*step, &storage));
    let all = all.collect::<anyhow::Result<Vec<_>>>()?;
    print!("\nResults for the binary with SHA-256 {}\n\n{}", storage.digest(), report::render(&all));
    let problems: Vec<_> = all.iter().filter(|of| steps.contains(&of.step)).filter_map(Progress::problem).collect();
    ensure!(problems.is_empty(), "not verified: {}", problems.join("; "));
    Ok(())
}

/// Runs each step, whether or not earlier ones failed. They have deadlines, so they do not share the machine.
fn run_steps(options: &Options, storage: &Storage) -> anyhow::Result<()> {
    build::select_tested_binaries(storage.binaries())?;
    storage.copy_xtask()?;
    let start = if storage.has_results() { "resuming" } else { "no results are saved for it, so starting afresh" };
    println!("verify: testing the binary with SHA-256 {}; {start}", storage.digest());
    for step in options.steps() {
        let started = Instant::now();
        match run_step(step, options, storage) {
            Ok(()) => println!("verify: {step}: ended after {} min", started.elapsed().as_secs().div_ceil(60)),
            Err(error) => eprintln!("verify: {step}: {error:#}"),
        }
    }
    Ok(())
}

fn run_step(step: Step, options: &Options, storage: &Storage) -> anyhow::Result<()> {
    let progress = Progress::load(step, storage)?;
    let remaining = options.select(&progress);
    println!("verify: {step}: {} of {} left to run", remaining.len(), progress.tests.len());
    if remaining.is_empty() {
        return Ok(());
    }
    match step {
        Step::Conformance | Step::Iptables | Step::Ipv6 | Step::DualStack | Step::Dra | Step::Netpol => {
            storage.exclusively(|| conformance::prepare(&remaining))?;
            run_batches(step, options, storage)
        }
        Step::Extended => {
            storage.exclusively(|| conformance::prepare(&remaining))?;
            let filters = options.filter.iter().map(|text| format!("--filter={text}"));
            container::exec(
                &storage.xtask(),
                ["verify", "--only=extended"].map(String::from).into_iter().chain(filters),
            )
        }
        Step::Faults => {
            faults::prepare()?;
            run_each(&remaining, &progress, storage, |_| faults::run_long(&storage.new_log_directory(step)?))
        }
        Step::Suites => {
            storage.exclusively(test::prepare_slow)?;
            run_each(&remaining, &progress, storage, test::run_suite)
        }
        Step::Slow => {
            storage.exclusively(test::prepare_slow)?;
            run_each(&remaining, &progress, storage, test::slow::run_part)
        }
        Step::Commands => run_each(&remaining, &progress, storage, |name| commands::run(&storage.xtask(), name)),
    }
}

/// Runs Trireme's own tests one at a time, and saves each result.
fn run_each(
    tests: &[&Test],
    progress: &Progress,
    storage: &Storage,
    run: impl Fn(&str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    for test in tests {
        let claim = Claim::take(&[test], progress, storage)?;
        if claim.tests.is_empty() {
            continue;
        }
        println!("verify: {}: running {}", progress.step, test.name);
        let outcome = match run(&test.name).inspect_err(|error| eprintln!("verify: {}: {error:#}", test.name)) {
            Ok(()) => Outcome::Passed,
            Err(error) if error.is::<Unavailable>() => Outcome::Skipped,
            Err(_) => Outcome::Failed,
        };
        storage.save(progress.step, &[(test.name.clone(), outcome)])?;
    }
    Ok(())
}

/// Runs a step's remaining upstream tests on one cluster, and saves the results of each batch.
fn run_batches(step: Step, options: &Options, storage: &Storage) -> anyhow::Result<()> {
    let progress = Progress::load(step, storage)?;
    let remaining = options.select(&progress);
    let batches = plan::batches(&remaining, &progress.pass_list, step.processes());
    netns::isolated(|| {
        let testbed = Testbed::start(&remaining, step.proxy_mode(), step.ip_family())?;
        for (index, batch) in batches.iter().enumerate() {
            let claim = Claim::take(&batch.tests, &progress, storage)?;
            if claim.tests.is_empty() {
                continue;
            }
            println!("verify: {step}: batch {} of {}", index + 1, batches.len());
            let results = testbed.run(&storage.new_log_directory(step)?, &claim.tests, batch.processes)?;
            ensure!(!results.is_empty(), "no test of the batch ran; see its log");
            storage.save(step, &results)?;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_must_match_a_test_of_the_selected_steps() {
        let check = |only| {
            let filter = vec!["sig-apps".to_owned()];
            Options { only, filter, report: false, no_build: false, binary: None }.check_filters()
        };
        check(vec![Step::Conformance, Step::Slow]).unwrap();
        let error = check(vec![Step::Slow]).unwrap_err();
        assert_eq!(error.to_string(), r#"--filter "sig-apps" matches no test of these steps"#);
    }
}
