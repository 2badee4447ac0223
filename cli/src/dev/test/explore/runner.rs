//! One run: resets the cluster, starts the operator, and runs the test.

use std::{cell::Cell, fs::File, time::Duration};

use anyhow::Context as _;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use trireme_testing::fault::{Action, Request};

use super::{
    Options,
    baseline::Baseline,
    fault::{Fault, WRITE_VERBS},
    process::{self, Environment},
    recovery::Ending,
    testbed::{Slot, Testbed},
    trial::Trial,
};

/// A run with a fault.
#[derive(Default)]
pub(super) struct Run {
    /// Whether any request has met the fault.
    pub(super) was_injected: bool,
    /// What went wrong whatever the final state is, such as a failure of the test.
    pub(super) failures: Vec<String>,
    pub(super) ending: Ending,
    /// The operator's requests.
    pub(super) requests: Vec<Request>,
    pub(super) duration: Duration,
}

/// The state of one run, with or without a fault.
pub(super) struct Runner<'a> {
    pub(super) testbed: &'a Testbed,
    pub(super) options: &'a Options,
    /// Whether the operator should be running. It is killed when this becomes false.
    pub(super) operator_is_on: watch::Sender<bool>,
    /// When the operator was last restarted, which counts as a write. It is `None` during a restart.
    pub(super) restarted_at: Cell<Option<Instant>>,
    log: Option<&'a File>,
}

/// Runs a trial, and checks that the fault is to blame if the run ends in a wrong state. The two first runs without a
/// fault do not show everything that an operator does by itself, so this may take further ones.
pub(super) async fn run_trial(
    testbed: &Testbed,
    options: &Options,
    baseline: &Baseline,
    trial: &Trial,
) -> anyhow::Result<Run> {
    let mut run = run_with_fault(testbed, options, baseline, trial).await?;

    // No check could change the verdict if the state is right, the run has failed anyway, its state was still
    // changing, or its differences are those of a known race.
    let ending = &run.ending;
    if ending.differences.is_empty() || !run.failures.is_empty() || ending.is_changing || ending.race.is_some() {
        return Ok(run);
    }

    // The runs without a fault were shorter, so they may have ended before something that the operator always does late.
    if run.ending.wrote_late {
        baseline.learn_from_slow_run(testbed, options).await?;
    }

    // No request has met the fault, so this was in effect a run without one. Learn from it, and try once more.
    if !run.was_injected {
        baseline.expected.borrow_mut().learn(&run.ending.objects);
        let mut repeated = run_with_fault(testbed, options, baseline, trial).await?;
        repeated.ending.dismissed = run.ending.differences;
        return Ok(repeated);
    }

    // Dismiss the differences that occur without a fault too.
    let confirmed = baseline.confirmed_differences(testbed, options, &run.ending.objects).await?;
    (run.ending.differences, run.ending.dismissed) =
        run.ending.differences.into_iter().partition(|difference| confirmed.contains(difference));

    // If a lagging watch alone leads to a wrong state, the operator has a race. Later trials that end in the same state
    // refer to that trial, instead of blaming their own fault.
    run.ending.race = baseline.race_with(&confirmed);
    if matches!(trial, Trial::HoldEvents(_)) && run.ending.race.is_none() && !confirmed.is_empty() {
        baseline.record_race(trial.clone(), run.ending.objects.clone());
    }
    Ok(run)
}

/// Runs the operator and the test once, with the trial's fault.
async fn run_with_fault(
    testbed: &Testbed,
    options: &Options,
    baseline: &Baseline,
    trial: &Trial,
) -> anyhow::Result<Run> {
    let started = Instant::now();

    // With `--seed` the user sees the output of the test and the operator. Otherwise it is discarded.
    let log = if options.seed.is_some() { None } else { Some(tempfile::tempfile()?) };
    let runner = Runner::new(testbed, options, log.as_ref()).await?;

    runner.prepare(trial).await?;
    let run = runner.with_operator(runner.perform(trial, baseline)).await?;

    let requests = testbed.status(Slot::Operator).await?.requests;
    Ok(Run { requests, duration: started.elapsed(), ..run })
}

impl<'a> Runner<'a> {
    /// Resets the cluster, and starts to record the requests of the operator and of the test.
    pub(super) async fn new(testbed: &'a Testbed, options: &'a Options, log: Option<&'a File>) -> anyhow::Result<Self> {
        testbed.reset().await?;

        // An operator that is running already reacts to the reset, and those writes are not part of the test.
        if options.operator.is_none() {
            sleep(options.settle).await;
        }

        testbed.create_fault(Slot::Operator, Fault::new(Action::Record).verbs(&WRITE_VERBS).verbs(&["watch"])).await?;
        testbed.create_fault(Slot::Test, Fault::new(Action::Record).verbs(&WRITE_VERBS)).await?;

        let restarted_at = Cell::new(Some(Instant::now()));
        Ok(Self { testbed, options, operator_is_on: watch::Sender::new(true), restarted_at, log })
    }

    /// Keeps the operator running during `run`, and kills it afterwards.
    pub(super) async fn with_operator<T>(&self, run: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        let (Some(script), Some(account)) = (&self.options.operator, &self.testbed.identity.account) else {
            return run.await; // The operator is running already, and is not this command's to start.
        };

        let kubeconfig = Some(account.kubeconfig.path());
        let environment = Environment { kubeconfig, job: self.testbed.job, log: self.log };
        tokio::select! {
            error = process::supervise(script, environment, &self.operator_is_on) => Err(error).context("cannot run the operator"),
            result = run => result,
        }
    }

    /// Runs the user's test, and describes how it has failed, if it has.
    pub(super) async fn test(&self) -> anyhow::Result<Option<String>> {
        let Options { test, timeout: limit, .. } = self.options;
        let environment =
            Environment { kubeconfig: self.testbed.kubeconfig.as_deref(), job: self.testbed.job, log: self.log };

        let Ok(status) = timeout(*limit, process::run(test, environment)).await else {
            return Ok(Some(format!("the test did not finish within {} s", limit.as_secs_f64())));
        };

        let status = status.with_context(|| format!("cannot run {}", test[0].display()))?;
        if status.success() { Ok(None) } else { Ok(Some(format!("the test failed ({status})"))) }
    }
}
