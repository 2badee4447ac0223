//! The runs without a fault, which show the operator's requests and the state that every other run must reach.

use std::{cell::RefCell, fs, io, path::Path, time::Duration};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use tokio::{
    sync::{Mutex, OnceCell},
    time::{Instant, sleep},
};
use trireme_testing::fault::{Action, Request};

use super::{
    Options,
    fault::{Fault, WRITE_VERBS},
    runner::Runner,
    state::{Expected, State},
    testbed::{Slot, Testbed},
    trial::{self, Trial},
};

/// The lines of output that are shown if a run without a fault goes wrong.
const LOG_LINES: usize = 20;
/// How many differences cause a further run without a fault.
const MAX_REPETITIONS: u32 = 4;
/// Longer than the controllers and a simulated node need to make a new Pod Ready.
const WRITE_DELAY: Duration = Duration::from_millis(300);

/// What happens without a fault. All jobs share it, and add what they learn.
pub(super) struct Baseline {
    /// The operator's requests.
    pub(super) requests: Vec<Request>,
    pub(super) test_requests: Vec<Request>,
    pub(super) test_duration: Duration,
    pub(super) expected: RefCell<Expected>,
    /// Whether the objects had stopped changing at the end of the first run.
    pub(super) is_finished: bool,
    /// The first run's final state.
    first: State,
    /// The number of further runs. It is locked during one, so that other jobs wait for the result.
    repetitions: Mutex<u32>,
    /// Set once the run with delayed writes has been made.
    slow_run: OnceCell<()>,
    races: RefCell<Vec<Race>>,
}

/// A wrong final state that a lagging watch alone has led to.
struct Race {
    trial: Trial,
    objects: Vec<Value>,
}

/// A run without a fault.
struct Reference {
    requests: Vec<Request>,
    test_requests: Vec<Request>,
    test_duration: Duration,
    end: FinalState,
}

/// The objects at the end of a run without a fault.
struct FinalState {
    objects: Vec<Value>,
    /// Whether they had stopped changing.
    is_finished: bool,
}

impl Baseline {
    /// Makes two runs without a fault. What differs between them is random, and is ignored in all later runs.
    pub(super) async fn measure(testbeds: &[Testbed], options: &Options) -> anyhow::Result<Self> {
        let (first, second) = match testbeds {
            // Running both at once also shows that the operator and the test can run in several copies.
            [one, other, ..] => tokio::try_join!(reference(one, options, None), reference(other, options, None))
                .context("with --jobs, each copy of the operator and the test needs ports and files of its own")?,
            [one] => {
                let first = reference(one, options, None).await?;
                let second = reference(one, options, Some(&State::of(&first.end.objects))).await?;
                (first, second)
            }
            [] => bail!("there is no cluster to run on"),
        };

        Ok(Self {
            expected: Expected::new(&first.end.objects, &second.end.objects).into(),
            first: State::of(&first.end.objects),
            repetitions: Mutex::new(0),
            slow_run: OnceCell::new(),
            races: RefCell::default(),
            test_duration: first.test_duration.max(second.test_duration),
            is_finished: first.end.is_finished,
            requests: first.requests,
            test_requests: first.test_requests,
        })
    }

    /// Describes how these objects differ from the expected state, as far as that is known by now.
    pub(super) fn differences(&self, objects: &[Value]) -> Vec<String> {
        self.expected.borrow().differences(objects)
    }

    /// Like [`Self::differences`], but checks them against a further run without a fault, as long as any are left to make.
    pub(super) async fn confirmed_differences(
        &self,
        testbed: &Testbed,
        options: &Options,
        objects: &[Value],
    ) -> anyhow::Result<Vec<String>> {
        // While this job has waited for the lock, another job's run may have explained the differences.
        let mut repetitions = self.repetitions.lock().await;
        if *repetitions < MAX_REPETITIONS && !self.differences(objects).is_empty() {
            *repetitions += 1;
            let further = reference(testbed, options, Some(&self.first)).await?;
            self.expected.borrow_mut().learn(&further.end.objects);
        }
        Ok(self.differences(objects))
    }

    /// Makes the run with delayed writes, unless a job has made it already.
    pub(super) async fn learn_from_slow_run(&self, testbed: &Testbed, options: &Options) -> anyhow::Result<()> {
        self.slow_run.get_or_try_init(|| slow_reference(testbed, options, &self.expected)).await?;
        Ok(())
    }

    /// Records the final state of a trial in which only a watch has lagged.
    pub(super) fn record_race(&self, trial: Trial, objects: Vec<Value>) {
        self.races.borrow_mut().push(Race { trial, objects });
    }

    /// The earlier trial in which a lagging watch alone has led to exactly these differences.
    pub(super) fn race_with(&self, differences: &[String]) -> Option<Trial> {
        if differences.is_empty() {
            return None;
        }

        let races = self.races.borrow();
        let race = races.iter().find(|race| self.differences(&race.objects) == differences)?;
        Some(race.trial.clone())
    }
}

/// Runs the operator and the test without a fault, and records their requests and the final state. `earlier` is the
/// final state of another such run, at which this one can end at once.
async fn reference(testbed: &Testbed, options: &Options, earlier: Option<&State>) -> anyhow::Result<Reference> {
    let log = tempfile::NamedTempFile::new()?;
    let runner = Runner::new(testbed, options, Some(log.as_file())).await?;

    let run = async {
        // A test that fails by itself could not show the effect of any fault.
        let started = Instant::now();
        if let Some(failure) = runner.test().await? {
            bail!("without any fault, {failure}. {}", last_output(log.path())?);
        }
        let test_duration = started.elapsed();

        let end = wait_for_final_state(&runner, earlier).await?;

        // The trials are planned from the operator's requests, so their record must be complete and have a write. A
        // Fault counts all requests that match it, but lists only a limited number.
        let recorded = testbed.status(Slot::Operator).await?;
        ensure!(
            recorded.matched <= recorded.requests.len() as u64,
            "the operator made more than 500 writes; use a smaller test"
        );
        ensure!(
            recorded.requests.iter().any(trial::is_work),
            "the user {} wrote nothing during the test, so there is no fault to try. {}",
            testbed.identity.user,
            last_output(log.path())?
        );

        let test_requests = testbed.status(Slot::Test).await?.requests;
        Ok(Reference { requests: recorded.requests, test_requests, test_duration, end })
    };
    runner.with_operator(run).await
}

/// Waits until the objects have not changed for `--recovery`, or until they are as at the end of an `earlier` run.
async fn wait_for_final_state(runner: &Runner<'_>, earlier: Option<&State>) -> anyhow::Result<FinalState> {
    let options = runner.options;
    let deadline = Instant::now() + options.settle + options.recovery + options.confirm();

    let mut last_state = State::default();
    let mut changed_at = Instant::now();
    loop {
        runner.wait_until_quiet(options.settle).await?;
        let objects = runner.testbed.objects().await?;

        let state = State::of(&objects);
        if state != last_state {
            last_state = state;
            changed_at = Instant::now();
        }

        // Some operators never stop changing their objects, so the wait also has a deadline.
        let is_finished = earlier == Some(&last_state) || changed_at.elapsed() >= options.recovery;
        if is_finished || Instant::now() >= deadline {
            return Ok(FinalState { objects, is_finished });
        }

        runner.wait_for_write(changed_at + options.recovery, changed_at.elapsed()).await?;
    }
}

/// Finds out what a slow operator does late by itself, and adds that to the `expected` state.
///
/// A fault also delays the operator, and its run is watched for longer. This run does both without a real fault.
async fn slow_reference(testbed: &Testbed, options: &Options, expected: &RefCell<Expected>) -> anyhow::Result<()> {
    let log = tempfile::tempfile()?;
    let runner = Runner::new(testbed, options, Some(&log)).await?;

    let delay = Fault::new(Action::Delay).verbs(&WRITE_VERBS).delay(WRITE_DELAY).skip_leader_election();
    testbed.create_fault(Slot::Fault, delay).await?;

    let run = async {
        if runner.test().await?.is_some() {
            return Ok(()); // The test has failed with so slow an operator, so its state is nothing to expect.
        }
        runner.wait_until_quiet(options.settle).await?;
        testbed.remove_fault(Slot::Fault).await?;

        // Watch for as long as after a fault, and count the writes up to the end of `--recovery`.
        sleep(options.recovery).await;
        let timely_writes = runner.count_writes().await?;
        sleep(options.confirm()).await;

        // The state counts only if the operator keeps writing. One that stops in another state has a race of its own,
        // which must still be reported.
        if runner.count_writes().await? > timely_writes {
            let objects = testbed.objects().await?;
            let mut expected = expected.borrow_mut();
            expected.keeps_writing = true;
            expected.learn(&objects);
        }
        Ok(())
    };
    runner.with_operator(run).await
}

fn last_output(log: &Path) -> io::Result<String> {
    let output = String::from_utf8_lossy(&fs::read(log)?).into_owned();
    let lines = Vec::from_iter(output.lines());
    let tail = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
    Ok(format!("The last output of the test and the operator:\n{tail}"))
}
