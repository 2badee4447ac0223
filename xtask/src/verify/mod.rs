//! `cargo xtask verify`: runs the tests that are too long for CI on one release build, and can be resumed.

mod plan;
mod progress;
mod report;
mod step;
mod storage;

use std::{path::PathBuf, time::Instant};

use anyhow::ensure;
use clap::ValueEnum as _;

use self::{progress::Progress, step::Step, storage::Storage};
use crate::{
    build::{self, Profile},
    conformance::{self, Outcome, Testbed, container},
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
    /// Print the saved results, and do not build or run anything.
    #[arg(long, conflicts_with_all = ["no_build", "binary"])]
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
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    setup::require_linux()?;
    setup::require(options.report || host::is_root(), "verify needs root")?;
    let directory = std::path::absolute(paths::target())?.join("verify");
    if container::is_inside() {
        return run_batches(Step::Extended, &Storage::open(&directory)?);
    }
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
        run_steps(&steps, &storage)?;
    }
    let all = Step::value_variants().iter().map(|step| Progress::load(*step, &storage));
    let all = all.collect::<anyhow::Result<Vec<_>>>()?;
    print!("\nResults for the binary with SHA-256 {}\n\n{}", storage.digest(), report::render(&all));
    let problems: Vec<_> = all.iter().filter(|of| steps.contains(&of.step)).filter_map(Progress::problem).collect();
    ensure!(problems.is_empty(), "not verified: {}", problems.join("; "));
    Ok(())
}

/// Runs each step, whether or not earlier ones failed. They have deadlines, so they do not share the machine.
fn run_steps(steps: &[Step], storage: &Storage) -> anyhow::Result<()> {
    build::select_tested_binaries(storage.binaries())?;
    storage.copy_xtask()?;
    let start = if storage.has_results() { "resuming" } else { "no results are saved for it, so starting afresh" };
    println!("verify: testing the binary with SHA-256 {}; {start}", storage.digest());
    for step in steps {
        let started = Instant::now();
        match run_step(*step, storage) {
            Ok(()) => println!("verify: {step}: ended after {} min", started.elapsed().as_secs().div_ceil(60)),
            Err(error) => eprintln!("verify: {step}: {error:#}"),
        }
    }
    Ok(())
}

fn run_step(step: Step, storage: &Storage) -> anyhow::Result<()> {
    let _lock = storage.lock(step)?;
    let progress = Progress::load(step, storage)?;
    let remaining = progress.remaining();
    println!("verify: {step}: {} of {} left to run", remaining.len(), progress.tests.len());
    if remaining.is_empty() {
        return Ok(());
    }
    let result = match step {
        Step::Conformance | Step::Iptables | Step::Ipv6 | Step::DualStack | Step::Dra | Step::Netpol => {
            conformance::prepare(&remaining)?;
            return run_batches(step, storage);
        }
        Step::Extended => {
            conformance::prepare(&remaining)?;
            return container::exec(&storage.xtask(), ["verify", "--only=extended"]);
        }
        Step::Faults => {
            faults::prepare()?;
            faults::run_long(&storage.new_log_directory(step)?)
        }
        Step::Slow => test::slow(),
    };
    if !result.as_ref().is_err_and(anyhow::Error::is::<Unavailable>) {
        let outcome = if result.is_ok() { Outcome::Passed } else { Outcome::Failed };
        storage.save(step, &[(step.to_string(), outcome)])?;
    }
    result
}

/// Runs a step's remaining upstream tests on one cluster, and saves the results of each batch.
fn run_batches(step: Step, storage: &Storage) -> anyhow::Result<()> {
    let progress = Progress::load(step, storage)?;
    let remaining = progress.remaining();
    let batches = plan::batches(&remaining, &progress.pass_list, step.processes());
    netns::isolated(|| {
        let testbed = Testbed::start(&remaining, step.proxy_mode(), step.ip_family())?;
        for (index, batch) in batches.iter().enumerate() {
            println!("verify: {step}: batch {} of {}", index + 1, batches.len());
            let results = testbed.run(&storage.new_log_directory(step)?, &batch.tests, batch.processes)?;
            ensure!(!results.is_empty(), "no test of the batch ran; see its log");
            storage.save(step, &results)?;
        }
        Ok(())
    })
}
