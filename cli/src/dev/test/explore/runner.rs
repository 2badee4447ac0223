//! One run: resets the cluster, injects a fault, runs the test, and waits for the operator to finish.

use std::{
    cell::Cell,
    fs::{self, File},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};
use trireme_inspect::access::{Api, escape};
use trireme_testing::{
    FAULTS, PATH, RESETS,
    fault::{Request, Status},
};

use super::{
    Options,
    identity::Identity,
    process,
    state::{Expected, State},
    trial::{self, Trial},
};
use crate::dev::objects;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const RECORDED_VERBS: [&str; 6] = ["watch", "create", "update", "patch", "delete", "deletecollection"];
/// The lines of output that are shown if the test fails without a fault.
const LOG_LINES: usize = 20;

pub(super) struct Runner<'a> {
    pub(super) api: &'a Api,
    pub(super) options: &'a Options,
    pub(super) identity: &'a Identity,
    /// Also the prefix of the Faults' names.
    pub(super) checkpoint: &'a str,
    /// How long the test last took without a fault.
    pub(super) test_duration: Cell<Duration>,
}

#[derive(Default)]
pub(super) struct Run {
    pub(super) test_failure: Option<String>,
    pub(super) state: State,
    pub(super) requests: Vec<Request>,
    pub(super) writes_without_lease: Vec<Request>,
    pub(super) was_injected: bool,
}

impl Runner<'_> {
    pub(super) async fn run_without_fault(&self) -> anyhow::Result<Run> {
        let log = tempfile::NamedTempFile::new()?;
        let run = self.run(None, Some(log.as_file())).await?;
        if let Some(failure) = &run.test_failure {
            let output = String::from_utf8_lossy(&fs::read(log.path())?).into_owned();
            let lines = Vec::from_iter(output.lines());
            let tail = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            bail!("without any fault, the test {failure}. The last output of the test and the operator:\n{tail}");
        }
        let status = self.status("record").await?;
        ensure!(
            status.matched <= status.requests.len() as u64,
            "the operator made more than 500 writes; use a smaller test"
        );
        Ok(run)
    }

    pub(super) async fn run_with_fault(&self, trial: &Trial, expected: &Expected) -> anyhow::Result<Run> {
        let log = self.options.seed.is_none().then(tempfile::tempfile).transpose()?;
        let mut run = self.run(Some((trial, expected)), log.as_ref()).await?;
        run.was_injected |= self.status("fault").await?.injected > 0;
        Ok(run)
    }

    pub(super) async fn remove_faults(&self) -> anyhow::Result<()> {
        objects::delete(self.api, &self.path("fault")).await?;
        objects::delete(self.api, &self.path("record")).await
    }

    async fn run(&self, trial: Option<(&Trial, &Expected)>, log: Option<&File>) -> anyhow::Result<Run> {
        self.remove_faults().await?;
        objects::create(self.api, RESETS, json!({"spec": {"checkpoint": self.checkpoint}}), false).await?;
        if self.options.operator.is_none() {
            // It reacts to the reset, which is not part of the test.
            sleep(self.options.settle).await;
        }
        self.create_fault("record", json!({"action": "Record", "verbs": RECORDED_VERBS})).await?;
        if let Some((trial, _)) = trial.filter(|(trial, _)| !matches!(trial, Trial::TakeLease { .. })) {
            self.create_fault("fault", trial.fault(self.options.settle)).await?;
        }
        let operator = async {
            match self.options.operator.as_ref().zip(self.identity.own.as_ref()) {
                Some((script, (_, kubeconfig))) => process::supervise(script, kubeconfig.path(), log).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            error = operator => Err(error).context("cannot run the operator"),
            run = self.test_and_settle(trial, log) => run,
        }
    }

    async fn test_and_settle(&self, trial: Option<(&Trial, &Expected)>, log: Option<&File>) -> anyhow::Result<Run> {
        let Options { settle, mut recovery, .. } = *self.options;
        let mut quiet = settle;
        let mut run = Run::default();
        match trial {
            Some((trial @ Trial::TakeLease { namespace, name }, _)) => {
                recovery += self.take_lease(trial, namespace, name).await?;
                let (failure, writes) = tokio::join!(self.test(log), self.hold_lease());
                run = Run { test_failure: failure?, writes_without_lease: writes?, was_injected: true, ..run };
            }
            Some(_) => run.test_failure = self.test(log).await?,
            None => {
                let started = Instant::now();
                run.test_failure = self.test(log).await?;
                self.test_duration.set(started.elapsed());
            }
        }
        if let Some((Trial::HoldEvents(_), _)) = trial {
            // An event is held for up to twice the delay.
            quiet = settle * 3;
            recovery += quiet;
        }
        let deadline = Instant::now() + recovery;
        loop {
            run.requests = self.wait_until_quiet(quiet, deadline).await?;
            run.state = self.read_state().await?;
            let is_expected = trial.is_none_or(|(_, expected)| expected.differences(&run.state).is_empty());
            if is_expected || Instant::now() >= deadline {
                return Ok(run);
            }
        }
    }

    /// Describes how the test has failed, if it has.
    async fn test(&self, log: Option<&File>) -> anyhow::Result<Option<String>> {
        let Options { test, kubeconfig, timeout: limit, .. } = self.options;
        let Ok(status) = timeout(*limit, process::run(test, kubeconfig.as_deref(), log)).await else {
            return Ok(Some(format!("did not finish within {} s", limit.as_secs_f64())));
        };
        let status = status.with_context(|| format!("cannot run {}", test[0].display()))?;
        Ok((!status.success()).then(|| format!("failed ({status})")))
    }

    /// Takes the Lease, and waits out its duration, within which its last holder may still act. Returns that duration.
    async fn take_lease(&self, trial: &Trial, namespace: &str, name: &str) -> anyhow::Result<Duration> {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases/{}", escape(namespace), escape(name));
        let deadline = Instant::now() + self.options.timeout;
        let is_held = |request: &Request| request.is_for_lease() && request.is_write() && request.name == name;
        while !self.status("record").await?.requests.iter().any(is_held) {
            ensure!(Instant::now() < deadline, "the operator does not hold the Lease {namespace}/{name}");
            sleep(POLL_INTERVAL).await;
        }
        self.create_fault("fault", trial.fault(Duration::ZERO)).await?;
        let lease = self.api.get(&path).await.map_err(objects::error)?.body;
        let duration = Duration::from_secs(lease["spec"]["leaseDurationSeconds"].as_u64().unwrap_or_default());
        sleep(duration).await;
        Ok(duration)
    }

    /// Keeps the Lease for as long as the test takes without a fault. Returns what the operator has written meanwhile.
    async fn hold_lease(&self) -> anyhow::Result<Vec<Request>> {
        let before = self.status("record").await?.requests.len();
        sleep(self.test_duration.get() + self.options.settle * 2).await;
        let mut requests = self.status("record").await?.requests.split_off(before);
        requests.retain(|request| trial::is_work(request) && request.code < 300);
        objects::delete(self.api, &self.path("fault")).await?;
        Ok(requests)
    }

    /// Returns the operator's requests once it has made no write for this long, or at the deadline.
    async fn wait_until_quiet(&self, quiet: Duration, deadline: Instant) -> anyhow::Result<Vec<Request>> {
        let mut last_write = Instant::now();
        let mut seen = None;
        loop {
            let requests = self.status("record").await?.requests;
            let writes = requests.iter().filter(|request| trial::is_work(request)).count();
            if seen.replace(writes) != Some(writes) {
                last_write = Instant::now();
            }
            if Instant::now() >= deadline.min(last_write + quiet) {
                return Ok(requests);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn read_state(&self) -> anyhow::Result<State> {
        let resources = objects::stored_resources(self.api).await?;
        let mut all = Vec::new();
        for (resource, list) in objects::list_all(self.api, &resources, "").await {
            all.extend(list.map_err(objects::error).with_context(|| format!("cannot list {}", resource.name()))?);
        }
        Ok(State::new(&all))
    }

    async fn create_fault(&self, role: &str, mut spec: Value) -> anyhow::Result<()> {
        spec["user"] = json!(self.identity.user);
        let fault = json!({"metadata": {"name": format!("{}-{role}", self.checkpoint)}, "spec": spec});
        objects::create(self.api, FAULTS, fault, false).await.map(drop)
    }

    /// It is empty if the Fault does not exist.
    async fn status(&self, role: &str) -> anyhow::Result<Status> {
        match self.api.get(&self.path(role)).await {
            Ok(response) => Ok(Status::deserialize(&response.body["status"]).unwrap_or_default()),
            Err(trireme_diagnosis::Outcome::Refused(status)) if status.is_not_found() && role == "fault" => {
                Ok(Status::default())
            }
            Err(outcome) => Err(objects::error(outcome)),
        }
    }

    fn path(&self, role: &str) -> String {
        format!("{PATH}/{FAULTS}/{}-{role}", self.checkpoint)
    }
}
