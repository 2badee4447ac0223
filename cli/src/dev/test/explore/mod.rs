//! `trireme test explore`: looks for the faults that an operator does not recover from.
//!
//! The test runs twice without a fault, which gives the operator's writes and the state that they lead to. Then it runs
//! once for each trial, from the same checkpoint.
//!
//! | module | concern |
//! |---|---|
//! | `trial`, `plan`, `fault` | the faults to try, their seeds, and the Fault objects that inject them |
//! | `testbed`, `identity`, `process` | a cluster to run on, the operator's user, and the processes |
//! | `baseline` | the runs without a fault |
//! | `runner`, `inject`, `recovery` | one run, the steps of its fault, and the wait for its final state |
//! | `state`, `names` | compare the objects that two runs end with |
//! | `report` | the verdicts as text, JSON and JUnit |

mod baseline;
mod fault;
mod identity;
mod inject;
mod names;
mod plan;
mod process;
mod recovery;
mod report;
mod runner;
mod state;
mod testbed;
mod trial;

use std::{cell::RefCell, ffi::OsString, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context as _, bail, ensure};
use futures::future::try_join_all;
use tokio::time::Instant;

use self::{
    baseline::Baseline,
    report::{Outcome, Report, Verdict},
    testbed::Testbed,
    trial::{Class, Trial},
};
use crate::{dev::control_plane::server::Signals, ui::arguments::parse_duration};

/// The command line.
#[derive(clap::Args)]
#[group(id = "explore", skip)]
pub(crate) struct Options {
    /// A shell command that runs the operator. It is started for each run with a KUBECONFIG of its own, and restarted if it exits.
    #[arg(long, value_name = "COMMAND", required_unless_present = "operator_user", conflicts_with = "operator_user")]
    operator: Option<String>,
    /// The user of an operator that is running already, such as `system:serviceaccount:NAMESPACE:NAME`. It is never restarted.
    #[arg(long, value_name = "USER")]
    operator_user: Option<String>,
    /// Try only the fault with this seed, and show the output of the test and the operator.
    #[arg(long)]
    seed: Option<Trial>,
    /// Try only these kinds of fault.
    #[arg(long, value_name = "KINDS", value_delimiter = ',', conflicts_with = "seed")]
    only: Vec<Class>,
    /// Make this many runs at once, each on a fork of the cluster. TRIREME_JOB numbers the copies of the operator and the test from 0.
    #[arg(long, value_name = "N", default_value_t = 1, conflicts_with_all = ["operator_user", "seed"])]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=32))]
    jobs: u8,
    /// Start no run after this time, and list the remaining faults as skipped.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    budget: Option<Duration>,
    /// How long the operator must make no write before its state is compared.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_duration)]
    settle: Duration,
    /// How long after the test the operator may take to reach the expected state. It must exceed the operator's pauses in a run without a fault.
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = parse_duration)]
    recovery: Duration,
    /// How much longer a difference must last to be reported; defaults to four times --recovery.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    confirm: Option<Duration>,
    /// How long one run of the test may take.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    timeout: Duration,
    /// Write the results to this file as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the results to this file as JUnit XML.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Path to the kubeconfig file, which the test gets too; defaults to `$KUBECONFIG`, then `~/.kube/config`.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The test. It must exit with 0 when no fault is injected.
    #[arg(last = true, required = true, value_name = "TEST")]
    test: Vec<OsString>,
}

impl Options {
    fn confirm(&self) -> Duration {
        self.confirm.unwrap_or(self.recovery.saturating_mul(4))
    }
}

/// Leaves the cluster as it was, and writes the reports, even after an error.
pub(super) async fn run(options: &Options) -> anyhow::Result<ExitCode> {
    let mut requested = options.only.iter().copied().chain(options.seed.as_ref().map(Trial::class));
    ensure!(
        options.operator.is_some() || !requested.any(Class::restarts_operator),
        "crash and stale-view restart the operator, so they need --operator"
    );

    let report = RefCell::new(Report::new(options)?);
    let explored = explore_and_restore(options, &report).await;

    let report = report.into_inner();
    let written = report.write_files(explored.as_ref().err());
    explored.and(written)?;
    report.print_summary()
}

async fn explore_and_restore(options: &Options, report: &RefCell<Report>) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;

    // A signal may interrupt the start of forks, which leave nothing behind, but not the setup of the user's cluster.
    let testbeds = match options.jobs {
        1 => vec![Testbed::on_cluster(options).await?],
        _ => signals.interrupt(Testbed::on_forks(options)).await?,
    };

    // Every testbed is closed whatever happens, and the first error is returned.
    let mut result = signals.interrupt(explore(&testbeds, options, report)).await;
    for testbed in testbeds {
        result = result.and(testbed.close().await);
    }
    result
}

/// Runs the test without a fault, plans the trials from what it has seen, and runs them until the budget is used up.
async fn explore(testbeds: &[Testbed], options: &Options, report: &RefCell<Report>) -> anyhow::Result<()> {
    // The runs without a fault count against `--budget` too.
    let started = Instant::now();
    let baseline = Baseline::measure(testbeds, options).await?;

    let trials = select_trials(&baseline, options);
    ensure!(!trials.is_empty(), "the operator's and the test's requests allow no fault of the kinds in --only");
    report.borrow_mut().begin(&baseline, &trials)?;

    // Each testbed is one job, which takes the next trial from the shared queue whenever it is free.
    let queue = RefCell::new(trials.iter());
    let jobs = testbeds.iter().map(async |testbed| {
        while options.budget.is_none_or(|budget| started.elapsed() < budget) {
            let Some(trial) = queue.borrow_mut().next() else { break };
            let run = runner::run_trial(testbed, options, &baseline, trial).await;
            let outcome = Outcome::new(trial, run.with_context(|| trial.to_string())?);

            // The user has asked for this one fault, so a run that never meets it must not pass as a success.
            if outcome.verdict == Verdict::Unused && options.seed.is_some() {
                bail!("the operator made no request that the seed {trial} matches");
            }
            report.borrow_mut().add(outcome)?;
        }
        Ok(())
    });
    try_join_all(jobs).await?;

    ensure!(report.borrow().has_tried_any(), "no fault was tried, because the runs without one have used up --budget");
    report::print_unfinished_statuses(&baseline)
}

/// The trials that the options select, in the order in which to run them.
fn select_trials(baseline: &Baseline, options: &Options) -> Vec<Trial> {
    let mut trials = match &options.seed {
        Some(seed) => vec![seed.clone()],
        None => plan::trials(&baseline.requests, &baseline.test_requests),
    };

    if !options.only.is_empty() {
        trials.retain(|trial| options.only.contains(&trial.class()));
    }
    // An operator that this command has not started cannot be restarted.
    if options.operator.is_none() {
        trials.retain(|trial| !trial.class().restarts_operator());
    }
    trials
}
