//! One run: resets the cluster, starts the operator, runs the test, and waits for the operator to finish.

use std::{
    cell::{Cell, RefCell},
    fs::{self, File},
    io,
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};
use tokio::{
    sync::{Mutex, OnceCell, watch},
    time::{Instant, sleep, timeout},
};
use trireme_testing::fault::Request;

use super::{
    Options,
    process::{self, Environment},
    state::{Expected, State},
    testbed::{POLL_INTERVAL, Slot, Testbed},
    trial::{self, Trial},
};

const WRITE_VERBS: [&str; 5] = ["create", "update", "patch", "delete", "deletecollection"];
/// The lines of output that are shown if a run without a fault goes wrong.
const LOG_LINES: usize = 20;
/// How many differences cause a further run without a fault.
const MAX_REPETITIONS: u32 = 4;
/// Longer than the controllers and a simulated node need to make a new Pod Ready.
const WRITE_DELAY: &str = "300ms";
/// How often the objects are read at first while the operator writes nothing.
const IDLE_READ_INTERVAL: Duration = Duration::from_secs(3);

/// What happens without a fault.
pub(super) struct Baseline {
    pub(super) requests: Vec<Request>,
    pub(super) test_requests: Vec<Request>,
    pub(super) test_duration: Duration,
    pub(super) expected: RefCell<Expected>,
    pub(super) is_finished: bool,
    /// The first run's final state.
    first: State,
    /// It is locked during a further run, so that other jobs wait for the result.
    repetitions: Mutex<u32>,
    slow_run: OnceCell<()>,
    /// The final states that a lagging watch alone has led to, each with its trial.
    races: RefCell<Vec<(Trial, Vec<Value>)>>,
}

/// A run without a fault.
struct Reference {
    requests: Vec<Request>,
    test_requests: Vec<Request>,
    test_duration: Duration,
    objects: Vec<Value>,
    is_finished: bool,
}

/// A run with a fault.
#[derive(Default)]
pub(super) struct Run {
    pub(super) was_injected: bool,
    /// What went wrong whatever the final state is, such as a failure of the test.
    pub(super) failures: Vec<String>,
    pub(super) ending: Ending,
    pub(super) requests: Vec<Request>,
    pub(super) duration: Duration,
}

#[derive(Default)]
pub(super) struct Ending {
    pub(super) differences: Vec<String>,
    /// The final state, if it differs.
    objects: Vec<Value>,
    /// The differences that have turned out to occur without a fault too.
    pub(super) dismissed: Vec<String>,
    /// The earlier trial in which a lagging watch has led to the same differences.
    pub(super) race: Option<Trial>,
    /// Whether the differences were still changing.
    pub(super) is_changing: bool,
    /// Whether the operator has written after `--recovery`.
    wrote_late: bool,
    /// How long the operator took, if that exceeded `--recovery`.
    pub(super) delay: Option<Duration>,
}

pub(super) struct Runner<'a> {
    pub(super) testbed: &'a Testbed,
    pub(super) options: &'a Options,
    pub(super) operator_is_on: watch::Sender<bool>,
    /// When the operator was last restarted, which counts as a write. It is `None` during a restart.
    pub(super) restarted_at: Cell<Option<Instant>>,
    log: Option<&'a File>,
}

impl Baseline {
    fn race_with(&self, differences: &[String]) -> Option<Trial> {
        let is_same =
            |objects: &[Value]| !differences.is_empty() && self.expected.borrow().differences(objects) == differences;
        self.races.borrow().iter().find(|(_, objects)| is_same(objects)).map(|(trial, _)| trial.clone())
    }

    /// On two testbeds the runs are simultaneous, which shows that the operator and the test allow that.
    pub(super) async fn measure(testbeds: &[Testbed], options: &Options) -> anyhow::Result<Self> {
        let (first, second) = match testbeds {
            [one, other, ..] => tokio::try_join!(reference(one, options, None), reference(other, options, None))
                .context("with --jobs, each copy of the operator and the test needs ports and files of its own")?,
            [one] => {
                let first = reference(one, options, None).await?;
                let second = reference(one, options, Some(&State::of(&first.objects))).await?;
                (first, second)
            }
            [] => bail!("there is no cluster to run on"),
        };
        Ok(Self {
            expected: Expected::new(&first.objects, &second.objects).into(),
            first: State::of(&first.objects),
            repetitions: Mutex::new(0),
            slow_run: OnceCell::new(),
            races: RefCell::default(),
            test_duration: first.test_duration.max(second.test_duration),
            is_finished: first.is_finished,
            requests: first.requests,
            test_requests: first.test_requests,
        })
    }
}

/// Ends when nothing has changed for `--recovery`, or when it has reached the state of an `earlier` run.
async fn reference(testbed: &Testbed, options: &Options, earlier: Option<&State>) -> anyhow::Result<Reference> {
    let log = tempfile::NamedTempFile::new()?;
    let runner = Runner::new(testbed, options, Some(log.as_file())).await?;
    let run = async {
        let started = Instant::now();
        if let Some(failure) = runner.test().await? {
            bail!("without any fault, {failure}. {}", last_output(log.path())?);
        }
        let test_duration = started.elapsed();
        let deadline = Instant::now() + options.settle + options.recovery + options.confirm();
        let mut last = (State::default(), Instant::now());
        let (objects, is_finished) = loop {
            runner.wait_until_quiet(options.settle).await?;
            let objects = testbed.objects().await?;
            let state = State::of(&objects);
            if state != last.0 {
                last = (state, Instant::now());
            }
            let is_finished = earlier == Some(&last.0) || last.1.elapsed() >= options.recovery;
            if is_finished || Instant::now() >= deadline {
                break (objects, is_finished);
            }
            runner.wait_for_write(last.1 + options.recovery, last.1.elapsed()).await?;
        };
        let status = testbed.status(Slot::Operator).await?;
        let user = &testbed.identity.user;
        ensure!(
            status.matched <= status.requests.len() as u64,
            "the operator made more than 500 writes; use a smaller test"
        );
        ensure!(
            status.requests.iter().any(trial::is_work),
            "the user {user} wrote nothing during the test, so there is no fault to try. {}",
            last_output(log.path())?
        );
        let test_requests = testbed.status(Slot::Test).await?.requests;
        Ok(Reference { requests: status.requests, test_requests, test_duration, objects, is_finished })
    };
    runner.with_operator(run).await
}

fn last_output(log: &Path) -> io::Result<String> {
    let output = String::from_utf8_lossy(&fs::read(log)?).into_owned();
    let lines = Vec::from_iter(output.lines());
    let tail = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
    Ok(format!("The last output of the test and the operator:\n{tail}"))
}

/// A fault also delays the operator, and its run is watched for longer. This run does both without a fault.
///
/// Its state counts only if the operator keeps writing. One that stops in another state has a race of its own.
async fn slow_reference(testbed: &Testbed, options: &Options, expected: &RefCell<Expected>) -> anyhow::Result<()> {
    let log = tempfile::tempfile()?;
    let runner = Runner::new(testbed, options, Some(&log)).await?;
    let delay = json!({"action": "Delay", "verbs": WRITE_VERBS, "delay": WRITE_DELAY, "skipLeaderElection": true});
    testbed.create_fault(Slot::Fault, delay).await?;
    let run = async {
        if runner.test().await?.is_some() {
            return Ok(());
        }
        runner.wait_until_quiet(options.settle).await?;
        testbed.remove_fault(Slot::Fault).await?;
        sleep(options.recovery).await;
        let writes = runner.count_writes().await?;
        sleep(options.confirm()).await;
        if runner.count_writes().await? > writes {
            let objects = testbed.objects().await?;
            let mut expected = expected.borrow_mut();
            expected.keeps_writing = true;
            expected.learn(&objects);
        }
        Ok(())
    };
    runner.with_operator(run).await
}

/// Two runs do not show every race of an operator, so a difference is checked against a further run without a fault.
pub(super) async fn run_trial(
    testbed: &Testbed,
    options: &Options,
    baseline: &Baseline,
    trial: &Trial,
) -> anyhow::Result<Run> {
    let mut run = run_with_fault(testbed, options, baseline, trial).await?;
    if run.ending.differences.is_empty()
        || !run.failures.is_empty()
        || run.ending.is_changing
        || run.ending.race.is_some()
    {
        return Ok(run);
    }
    if run.ending.wrote_late {
        baseline.slow_run.get_or_try_init(|| slow_reference(testbed, options, &baseline.expected)).await?;
    }
    if !run.was_injected {
        baseline.expected.borrow_mut().learn(&run.ending.objects);
        let mut repeated = run_with_fault(testbed, options, baseline, trial).await?;
        repeated.ending.dismissed = run.ending.differences;
        return Ok(repeated);
    }
    let remaining = || baseline.expected.borrow().differences(&run.ending.objects);
    let mut repetitions = baseline.repetitions.lock().await;
    if *repetitions < MAX_REPETITIONS && !remaining().is_empty() {
        *repetitions += 1;
        let further = reference(testbed, options, Some(&baseline.first)).await?;
        baseline.expected.borrow_mut().learn(&further.objects);
    }
    let remaining = remaining();
    (run.ending.differences, run.ending.dismissed) =
        run.ending.differences.into_iter().partition(|it| remaining.contains(it));
    run.ending.race = baseline.race_with(&remaining);
    if matches!(trial, Trial::HoldEvents(_)) && run.ending.race.is_none() && !remaining.is_empty() {
        baseline.races.borrow_mut().push((trial.clone(), run.ending.objects.clone()));
    }
    Ok(run)
}

async fn run_with_fault(
    testbed: &Testbed,
    options: &Options,
    baseline: &Baseline,
    trial: &Trial,
) -> anyhow::Result<Run> {
    let started = Instant::now();
    let log = options.seed.is_none().then(tempfile::tempfile).transpose()?;
    let runner = Runner::new(testbed, options, log.as_ref()).await?;
    runner.prepare(trial).await?;
    let run = runner.with_operator(runner.perform(trial, baseline)).await?;
    Ok(Run { requests: testbed.status(Slot::Operator).await?.requests, duration: started.elapsed(), ..run })
}

impl<'a> Runner<'a> {
    async fn new(testbed: &'a Testbed, options: &'a Options, log: Option<&'a File>) -> anyhow::Result<Self> {
        testbed.reset().await?;
        if options.operator.is_none() {
            // It reacts to the reset, which is not part of the test.
            sleep(options.settle).await;
        }
        let verbs = [&WRITE_VERBS[..], &["watch"]].concat();
        testbed.create_fault(Slot::Operator, json!({"action": "Record", "verbs": verbs})).await?;
        testbed.create_fault(Slot::Test, json!({"action": "Record", "verbs": WRITE_VERBS})).await?;
        let restarted_at = Cell::new(Some(Instant::now()));
        Ok(Self { testbed, options, operator_is_on: watch::Sender::new(true), restarted_at, log })
    }

    async fn with_operator<T>(&self, run: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        let Some((script, (_, file))) = self.options.operator.as_ref().zip(self.testbed.identity.own.as_ref()) else {
            return run.await;
        };
        let environment = Environment { kubeconfig: Some(file.path()), job: self.testbed.job, log: self.log };
        tokio::select! {
            error = process::supervise(script, environment, &self.operator_is_on) => Err(error).context("cannot run the operator"),
            result = run => result,
        }
    }

    /// Describes how the test has failed, if it has.
    pub(super) async fn test(&self) -> anyhow::Result<Option<String>> {
        let Options { test, timeout: limit, .. } = self.options;
        let environment =
            Environment { kubeconfig: self.testbed.kubeconfig.as_deref(), job: self.testbed.job, log: self.log };
        let Ok(status) = timeout(*limit, process::run(test, environment)).await else {
            return Ok(Some(format!("the test did not finish within {} s", limit.as_secs_f64())));
        };
        let status = status.with_context(|| format!("cannot run {}", test[0].display()))?;
        Ok((!status.success()).then(|| format!("the test failed ({status})")))
    }

    /// Waits until the operator is `quiet` in the expected state, for `--recovery`, `extra` and `confirm` together.
    pub(super) async fn wait_for_state(
        &self,
        baseline: &Baseline,
        quiet: Duration,
        extra: Duration,
        confirm: Duration,
    ) -> anyhow::Result<Ending> {
        let started = Instant::now();
        let expected = &baseline.expected;
        let recovery = self.options.recovery + extra;
        let mut changed_at = None;
        let mut previous = None;
        let mut previous_objects = Vec::new();
        let mut timely_writes = None;
        loop {
            let was_quiet = self.wait_until_quiet(quiet).await?;
            let read_at = Instant::now();
            let objects = self.testbed.objects().await?;
            let differences = expected.borrow().differences(&objects);
            let is_repeated = previous.as_ref() == Some(&differences);
            if previous.is_some() && !is_repeated {
                changed_at = Some(read_at);
            }
            let Some(restarted_at) = self.restarted_at.get().filter(|at| *at <= read_at) else { continue };
            let start = started.max(restarted_at);
            let elapsed = (read_at - start).saturating_sub(quiet);
            // An operator may never stop writing.
            if differences.is_empty() && (was_quiet || is_repeated) {
                // Another job may have shown meanwhile that there was nothing to recover from.
                let is_slow =
                    elapsed > recovery && (is_repeated || !expected.borrow().differences(&previous_objects).is_empty());
                return Ok(Ending { delay: is_slow.then_some(elapsed), ..Ending::default() });
            }
            if elapsed >= recovery
                && let race @ Some(_) = baseline.race_with(&differences)
            {
                return Ok(Ending { differences, race, ..Ending::default() });
            }
            let writes = self.count_writes().await?;
            if elapsed < recovery || timely_writes.is_none() {
                timely_writes = Some(writes);
            }
            if elapsed >= recovery + confirm {
                let is_changing = changed_at.is_some_and(|at| read_at - at < elapsed / 4);
                let wrote_late = Some(writes) > timely_writes;
                return Ok(Ending { differences, objects, is_changing, wrote_late, ..Ending::default() });
            }
            if !differences.is_empty() {
                self.wait_for_write(start + recovery + confirm, elapsed).await?;
            }
            previous = Some(differences);
            previous_objects = objects;
        }
    }

    /// Returns whether the operator has made no new write for this long, or false after three times as long.
    pub(super) async fn wait_until_quiet(&self, quiet: Duration) -> anyhow::Result<bool> {
        let mut started = Instant::now();
        let mut last_write = (self.count_distinct_writes().await?, started);
        loop {
            sleep((quiet / 5).clamp(POLL_INTERVAL, POLL_INTERVAL * 10)).await;
            let writes = self.count_distinct_writes().await?;
            if writes != last_write.0 {
                last_write = (writes, Instant::now());
            }
            started = started.max(self.restarted_at.get().unwrap_or_else(Instant::now));
            let is_quiet = last_write.1.max(started).elapsed() >= quiet;
            if is_quiet || started.elapsed() >= quiet * 3 {
                return Ok(is_quiet);
            }
        }
    }

    /// Returns early enough to notice what other controllers change, too.
    async fn wait_for_write(&self, deadline: Instant, waited: Duration) -> anyhow::Result<()> {
        let writes = self.count_distinct_writes().await?;
        let deadline = deadline.min(Instant::now() + IDLE_READ_INTERVAL.max(waited / 3));
        while Instant::now() < deadline && self.count_distinct_writes().await? == writes {
            sleep(POLL_INTERVAL * 10).await;
        }
        Ok(())
    }

    async fn count_distinct_writes(&self) -> anyhow::Result<usize> {
        Ok(trial::distinct_writes(&self.testbed.status(Slot::Operator).await?.requests).len())
    }

    /// Each request that the record has no room for counts as a write.
    async fn count_writes(&self) -> anyhow::Result<u64> {
        let status = self.testbed.status(Slot::Operator).await?;
        Ok(status.matched.saturating_sub(status.requests.iter().filter(|it| !trial::is_work(it)).count() as u64))
    }
}
