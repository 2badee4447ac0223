//! The steps of a run for each kind of fault. Each does only what can happen on a real cluster.

use std::{future::pending, time::Duration};

use anyhow::ensure;
use serde_json::json;
use tokio::time::{Instant, sleep};
use trireme_inspect::access::{Resources, escape};
use trireme_machinery::meta;
use trireme_testing::fault::{Request, Status};

use super::{
    report::describe,
    runner::{Baseline, Run, Runner},
    testbed::Slot,
    trial::{self, Trial, Write},
};
use crate::dev::objects;

impl Runner<'_> {
    /// Creates the Fault that must exist before the operator starts.
    pub(super) async fn prepare(&self, trial: &Trial) -> anyhow::Result<()> {
        let (slot, spec) = match trial {
            Trial::Crash(write) => (Slot::Fault, write.fault("CommitThenHold")),
            Trial::Fail(write) => (Slot::Fault, write.fault("Fail")),
            Trial::CommitThenFail(write) => (Slot::Fault, write.fault("CommitThenFail")),
            Trial::Conflict(write) => (Slot::Fault, write.fault("Conflict")),
            Trial::MissedState(write) => (Slot::Pause, write.fault("Hold")),
            Trial::HoldEvents(resource) => {
                let delay = format!("{}ms", self.options.settle.as_millis().max(1));
                (Slot::Fault, json!({"action": "HoldEvents", "resources": [resource], "delay": delay}))
            }
            Trial::StaleView { .. } | Trial::TakeLease { .. } => return Ok(()),
        };
        self.testbed.create_fault(slot, spec).await
    }

    /// Runs the test under the fault, while the operator runs.
    pub(super) async fn perform(&self, trial: &Trial, baseline: &Baseline) -> anyhow::Result<Run> {
        let settle = self.options.settle;
        let mut run = match trial {
            Trial::Fail(_) | Trial::CommitThenFail(_) | Trial::Conflict(_) => self.test_and_wait(baseline).await?,
            // An event is held for up to twice the delay.
            Trial::HoldEvents(_) => self.wait(self.test().await?, baseline, settle * 3, settle * 3).await?,
            Trial::Crash(_) => return self.crash(baseline).await,
            Trial::StaleView { write, is_after } => return self.stale_view(write, *is_after, baseline).await,
            Trial::MissedState(write) => return self.missed_state(write, baseline).await,
            Trial::TakeLease { namespace, name } => return self.lost_lease(namespace, name, baseline).await,
        };
        run.was_injected = self.testbed.status(Slot::Fault).await?.injected > 0;
        Ok(run)
    }

    async fn test_and_wait(&self, baseline: &Baseline) -> anyhow::Result<Run> {
        self.wait(self.test().await?, baseline, self.options.settle, Duration::ZERO).await
    }

    /// A run that has failed already needs no confirmation.
    async fn wait(
        &self,
        failures: impl IntoIterator<Item = String>,
        baseline: &Baseline,
        quiet: Duration,
        extra: Duration,
    ) -> anyhow::Result<Run> {
        let failures = Vec::from_iter(failures);
        let confirm = if failures.is_empty() { self.options.confirm() } else { Duration::ZERO };
        let ending = self.wait_for_state(baseline, quiet, extra, confirm).await?;
        Ok(Run { was_injected: true, failures, ending, ..Run::default() })
    }

    /// The Fault leaves the operator waiting after its write, so it is killed before it can do anything else.
    async fn crash(&self, baseline: &Baseline) -> anyhow::Result<Run> {
        let has_written = |status: &Status| status.requests.iter().any(|request| !request.fault.is_empty());
        let kill = async {
            self.testbed.wait_for(Slot::Operator, Duration::MAX, has_written).await?;
            self.restart_operator(self.testbed.remove_fault(Slot::Fault)).await?;
            pending().await
        };
        let run = tokio::select! {
            failed = kill => return failed,
            run = self.test_and_wait(baseline) => run?,
        };
        Ok(Run { was_injected: has_written(&self.testbed.status(Slot::Operator).await?), ..run })
    }

    /// The restarted operator reaches an API server whose cache of one resource lags, and later catches up.
    async fn stale_view(&self, write: &Write, is_after: bool, baseline: &Baseline) -> anyhow::Result<Run> {
        let run = self.test_and_wait(baseline).await?;
        let revision = write.find(&self.testbed.status(Slot::Test).await?.requests).and_then(|it| it.revision);
        let Some(revision) = revision.filter(|_| run.failures.is_empty() && run.ending.differences.is_empty()) else {
            return Ok(Run { was_injected: false, ..run });
        };
        let existing = self.testbed.objects().await?;
        let resources = [write.main_resource()];
        let lag = async {
            let list =
                json!({"action": "StaleList", "resources": resources, "revision": revision - u64::from(!is_after)});
            self.testbed.create_fault(Slot::Fault, list).await?;
            self.testbed.create_fault(Slot::Extra, json!({"action": "HoldEvents", "resources": resources})).await
        };
        self.restart_operator(lag).await?;
        self.wait_for_watch(Slot::Restart, write).await?;
        // A client that lists consistently is never shown an older view.
        let is_stale = |request: &Request| !request.fault.is_empty() && request.code == 200;
        if !self.testbed.status(Slot::Restart).await?.requests.iter().any(is_stale) {
            return Ok(Run::default());
        }
        self.wait_until_quiet(self.options.settle * 2).await?;
        let requests = self.testbed.status(Slot::Restart).await?.requests;
        self.testbed.remove_fault(Slot::Fault).await?;
        self.testbed.remove_fault(Slot::Extra).await?;
        // The final state does not show an object that was deleted and created again, but its data is lost.
        let kinds = Resources::read(&self.testbed.api).await.map_err(objects::error)?;
        let had_existed = |request: &&Request| {
            let kind = kinds.by_name(&request.resource).map(|resource| resource.kind.as_str());
            existing.iter().any(|it| {
                Some(meta::kind(it)) == kind
                    && meta::namespace(it) == request.namespace
                    && meta::name(it) == request.name
            })
        };
        let deletions = requests.iter().filter(|it| it.verb == "delete" && it.revision.is_some()).filter(had_existed);
        let failures = deletions.map(|request| format!("done on the older view: {}", describe(request)));
        self.wait(failures, baseline, self.options.settle, Duration::ZERO).await
    }

    /// The operator's watch stalls before the write, and expires after the next one to that object.
    async fn missed_state(&self, write: &Write, baseline: &Baseline) -> anyhow::Result<Run> {
        let resources = [write.main_resource()];
        let hide = async {
            self.testbed.wait_for(Slot::Pause, Duration::MAX, |status| status.injected > 0).await?;
            if self.options.operator.is_some() {
                self.wait_for_watch(Slot::Operator, write).await?;
            }
            self.testbed.create_fault(Slot::Fault, json!({"action": "HoldEvents", "resources": resources})).await?;
            self.testbed.remove_fault(Slot::Pause).await?;
            let limit = baseline.test_duration + self.options.recovery;
            let is_missed = self.testbed.wait_for(Slot::Test, limit, |it| write.is_superseded(&it.requests)).await?;
            self.testbed.create_fault(Slot::Extra, json!({"action": "ExpireWatch", "resources": resources})).await?;
            let was_held = self.testbed.status(Slot::Fault).await?.injected > 0;
            self.testbed.remove_fault(Slot::Fault).await?;
            anyhow::Ok(is_missed && was_held)
        };
        let mut hide = std::pin::pin!(hide);
        let mut test = std::pin::pin!(self.test());
        // A test that waits for the operator's reaction to the write cannot hide it, and proves nothing by failing.
        let failure = tokio::select! {
            is_missed = &mut hide => match is_missed? {
                true => test.await?,
                false => return Ok(Run::default()),
            },
            failure = &mut test => {
                if !write.is_superseded(&self.testbed.status(Slot::Test).await?.requests) || !hide.await? {
                    return Ok(Run::default());
                }
                failure?
            }
        };
        // A client waits up to 1.6 s before it lists again.
        self.wait(failure, baseline, self.options.settle * 2, Duration::ZERO).await
    }

    async fn lost_lease(&self, namespace: &str, name: &str, baseline: &Baseline) -> anyhow::Result<Run> {
        let is_held = |it: &Request| it.is_for_lease() && it.is_write() && it.name == name;
        let has_lease =
            self.testbed.wait_for(Slot::Operator, self.options.timeout, |it| it.requests.iter().any(is_held));
        ensure!(has_lease.await?, "the operator does not hold the Lease {namespace}/{name}");
        let take = json!({"action": "TakeLease", "namespace": namespace, "name": name});
        self.testbed.create_fault(Slot::Fault, take).await?;
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases/{}", escape(namespace), escape(name));
        let lease = self.testbed.api.get(&path).await.map_err(objects::error)?.body;
        // Its last holder may still act for this long.
        let duration = Duration::from_secs(lease["spec"]["leaseDurationSeconds"].as_u64().unwrap_or_default());
        sleep(duration).await;
        let hold = async {
            let before = self.testbed.status(Slot::Operator).await?.requests.len();
            sleep(baseline.test_duration + self.options.settle * 2).await;
            let requests = self.testbed.status(Slot::Operator).await?.requests.split_off(before);
            self.testbed.remove_fault(Slot::Fault).await.map(|()| requests)
        };
        let (failure, requests) = tokio::try_join!(self.test(), hold)?;
        let writes = requests.iter().filter(|request| trial::is_work(request) && request.code < 300);
        let failures =
            failure.into_iter().chain(writes.map(|it| format!("written without the Lease: {}", describe(it))));
        self.wait(failures, baseline, self.options.settle, duration).await
    }

    /// Kills the operator, does something while it is down, and returns once its successor has sent a request.
    async fn restart_operator(&self, meanwhile: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        self.restarted_at.set(None);
        self.operator_is_on.send_replace(false);
        self.testbed.expire_locks().await?;
        meanwhile.await?;
        self.testbed.create_fault(Slot::Restart, json!({"action": "Record"})).await?;
        self.operator_is_on.send_replace(true);
        self.testbed.wait_for(Slot::Restart, self.options.recovery, |status| status.matched > 0).await?;
        self.restarted_at.set(Some(Instant::now()));
        Ok(())
    }

    async fn wait_for_watch(&self, slot: Slot, write: &Write) -> anyhow::Result<()> {
        let is_watch = |request: &Request| request.verb == "watch" && request.resource == write.main_resource();
        self.testbed
            .wait_for(slot, self.options.recovery, |status| status.requests.iter().any(is_watch))
            .await
            .map(drop)
    }
}
