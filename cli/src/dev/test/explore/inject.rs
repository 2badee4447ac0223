//! The steps of a run for each kind of fault. Each does only what can happen on a real cluster.

use std::{future::pending, pin::pin, time::Duration};

use anyhow::ensure;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use trireme_inspect::access::{Resources, escape};
use trireme_machinery::meta;
use trireme_testing::fault::{Action, Request, Status};

use super::{
    baseline::Baseline,
    fault::Fault,
    recovery::Timeouts,
    report::describe,
    runner::{Run, Runner},
    testbed::Slot,
    trial::{self, Trial, Write},
};
use crate::dev::objects;

impl Runner<'_> {
    /// Creates the Fault that must exist before the operator starts.
    pub(super) async fn prepare(&self, trial: &Trial) -> anyhow::Result<()> {
        let (slot, fault) = match trial {
            Trial::Crash(write) => (Slot::Fault, Fault::on_write(Action::CommitThenHold, write)),
            Trial::Fail(write) => (Slot::Fault, Fault::on_write(Action::Fail, write)),
            Trial::CommitThenFail(write) => (Slot::Fault, Fault::on_write(Action::CommitThenFail, write)),
            Trial::Conflict(write) => (Slot::Fault, Fault::on_write(Action::Conflict, write)),
            Trial::MissedState(write) => (Slot::Pause, Fault::on_write(Action::Hold, write)),
            Trial::HoldEvents(resource) => {
                (Slot::Fault, Fault::new(Action::HoldEvents).resource(resource).delay(self.options.settle))
            }
            // These create their Faults later in the run.
            Trial::StaleView { .. } | Trial::TakeLease { .. } => return Ok(()),
        };
        self.testbed.create_fault(slot, fault).await
    }

    /// Runs the test under the fault, while the operator runs.
    pub(super) async fn perform(&self, trial: &Trial, baseline: &Baseline) -> anyhow::Result<Run> {
        let mut run = match trial {
            // For these, the Fault from `prepare` does everything.
            Trial::Fail(_) | Trial::CommitThenFail(_) | Trial::Conflict(_) => self.test_and_wait(baseline).await?,
            Trial::HoldEvents(_) => {
                // An event is held for up to twice the Fault's delay, during which the operator only seems finished.
                let lag = self.options.settle * 3;
                let timeouts = Timeouts { quiet: lag, recovery: self.options.recovery + lag, ..self.timeouts() };
                self.finish(self.test().await?, baseline, timeouts).await?
            }

            Trial::Crash(_) => return self.crash(baseline).await,
            Trial::StaleView { write, is_after } => return self.stale_view(write, *is_after, baseline).await,
            Trial::MissedState(write) => return self.missed_state(write, baseline).await,
            Trial::TakeLease { namespace, name } => return self.lost_lease(namespace, name, baseline).await,
        };

        run.was_injected = self.testbed.status(Slot::Fault).await?.injected > 0;
        Ok(run)
    }

    /// The timeouts that the user has chosen.
    fn timeouts(&self) -> Timeouts {
        Timeouts { quiet: self.options.settle, recovery: self.options.recovery, confirm: self.options.confirm() }
    }

    async fn test_and_wait(&self, baseline: &Baseline) -> anyhow::Result<Run> {
        self.finish(self.test().await?, baseline, self.timeouts()).await
    }

    /// Waits for the operator's final state, and returns the run with the `failures` that it has had so far.
    async fn finish(
        &self,
        failures: impl IntoIterator<Item = String>,
        baseline: &Baseline,
        mut timeouts: Timeouts,
    ) -> anyhow::Result<Run> {
        // A run that has failed already needs no confirmation.
        let failures = Vec::from_iter(failures);
        if !failures.is_empty() {
            timeouts.confirm = Duration::ZERO;
        }

        let ending = self.wait_for_recovery(baseline, timeouts).await?;
        Ok(Run { was_injected: true, failures, ending, ..Run::default() })
    }

    /// Runs the test, and kills and restarts the operator right after one of its writes.
    async fn crash(&self, baseline: &Baseline) -> anyhow::Result<Run> {
        // The Fault commits that write but withholds the response, so the operator can do nothing else before it is
        // killed. Its successor starts without the Fault.
        let kill = async {
            self.testbed.wait_for(Slot::Operator, Duration::MAX, has_injected_request).await?;
            self.restart_operator(self.testbed.remove_fault(Slot::Fault)).await?;

            // Only an error ends this future, so that the run below goes on.
            pending().await
        };
        let run = tokio::select! {
            error = kill => return error,
            run = self.test_and_wait(baseline) => run?,
        };

        // The operator may not have made that write in this run. The Fault itself may be gone, but the record shows it.
        let was_injected = has_injected_request(&self.testbed.status(Slot::Operator).await?);
        Ok(Run { was_injected, ..run })
    }

    /// Runs the test, and then restarts the operator onto an API server whose cache of one resource lags. That cache
    /// shows the state just before one of the test's writes, or just after it, and later catches up.
    async fn stale_view(&self, write: &Write, is_after: bool, baseline: &Baseline) -> anyhow::Result<Run> {
        // The fault comes only after a normal run, in which the write must have had an effect.
        let run = self.test_and_wait(baseline).await?;
        let is_normal = run.failures.is_empty() && run.ending.differences.is_empty();
        let test_requests = self.testbed.status(Slot::Test).await?.requests;
        let revision = match write.find(&test_requests).and_then(|request| request.revision) {
            Some(revision) if is_normal => revision,
            _ => return Ok(Run { was_injected: false, ..run }),
        };
        let existing = self.testbed.objects().await?;

        // The new operator lists the old state, and its watch gets none of the events since.
        let resource = write.main_resource();
        let stale_revision = if is_after { revision } else { revision - 1 };
        let start_lag = async {
            self.testbed.create_fault(Slot::Fault, Fault::stale_list(resource, stale_revision)).await?;
            self.testbed.create_fault(Slot::Extra, Fault::new(Action::HoldEvents).resource(resource)).await
        };
        self.restart_operator(start_lag).await?;
        self.wait_for_watch(Slot::Restart, resource).await?;

        // A client that lists consistently is never shown an older view, so the fault stays unused.
        let requests = self.testbed.status(Slot::Restart).await?.requests;
        if !requests.iter().any(|request| trial::is_injected(request) && request.code == 200) {
            return Ok(Run::default());
        }

        // Let the operator act on the old view, and then let its cache catch up.
        self.wait_until_quiet(self.options.settle * 2).await?;
        let requests = self.testbed.status(Slot::Restart).await?.requests;
        self.testbed.remove_fault(Slot::Fault).await?;
        self.testbed.remove_fault(Slot::Extra).await?;

        // Deleting a current object is a failure by itself. The final state would not show it if the operator creates
        // the object again, but its data is lost.
        let resources = Resources::read(&self.testbed.api).await.map_err(objects::error)?;
        let deletions = requests.iter().filter(|request| has_deleted_one_of(request, &existing, &resources));
        let failures = deletions.map(|request| format!("done on the older view: {}", describe(request)));
        self.finish(failures, baseline, self.timeouts()).await
    }

    /// Runs the test while one of its writes is hidden from the operator, which sees only that object's next state.
    async fn missed_state(&self, write: &Write, baseline: &Baseline) -> anyhow::Result<Run> {
        let mut hide = pin!(self.hide_write(write, baseline));
        let mut test = pin!(self.test());

        // If the write cannot be hidden, the fault stays unused. That happens if the test waits for the operator's
        // reaction to the write before its next one, and a failure of such a test proves nothing.
        let failure = tokio::select! {
            was_hidden = &mut hide => {
                if !was_hidden? {
                    return Ok(Run::default());
                }
                test.await?
            }
            // The test has ended first. Unless it has made the next write, there is no point in waiting for that.
            failure = &mut test => {
                let is_superseded = write.is_superseded(&self.testbed.status(Slot::Test).await?.requests);
                if !is_superseded || !hide.await? {
                    return Ok(Run::default());
                }
                failure?
            }
        };

        // A client waits up to 1.6 s before it lists again, and is quiet meanwhile.
        let timeouts = Timeouts { quiet: self.options.settle * 2, ..self.timeouts() };
        self.finish(failure, baseline, timeouts).await
    }

    /// Stalls the operator's watch just before one of the test's writes, and expires it after the test's next write to
    /// that object. Returns whether the operator has missed the write that way.
    async fn hide_write(&self, write: &Write, baseline: &Baseline) -> anyhow::Result<bool> {
        let resource = write.main_resource();

        // The Fault from `prepare` holds the write, until the operator has a watch and that is stalled.
        self.testbed.wait_for(Slot::Pause, Duration::MAX, |status| status.injected > 0).await?;
        if self.options.operator.is_some() {
            self.wait_for_watch(Slot::Operator, resource).await?;
        }
        self.testbed.create_fault(Slot::Fault, Fault::new(Action::HoldEvents).resource(resource)).await?;
        self.testbed.remove_fault(Slot::Pause).await?;

        let limit = baseline.test_duration + self.options.recovery;
        let is_superseded =
            self.testbed.wait_for(Slot::Test, limit, |status| write.is_superseded(&status.requests)).await?;

        // The watch ends without its held events, and the operator's next list has only the latest state.
        self.testbed.create_fault(Slot::Extra, Fault::new(Action::ExpireWatch).resource(resource)).await?;
        let was_held = self.testbed.status(Slot::Fault).await?.injected > 0;
        self.testbed.remove_fault(Slot::Fault).await?;
        Ok(is_superseded && was_held)
    }

    /// Runs the test while another holder has the operator's Lease. The operator must write nothing until it has that back.
    async fn lost_lease(&self, namespace: &str, name: &str, baseline: &Baseline) -> anyhow::Result<Run> {
        // The operator must have the Lease before it can lose it.
        let has_lease = self.testbed.wait_for(Slot::Operator, self.options.timeout, |status| {
            status.requests.iter().any(|request| request.is_for_lease() && request.is_write() && request.name == name)
        });
        ensure!(has_lease.await?, "the operator does not hold the Lease {namespace}/{name}");
        self.testbed.create_fault(Slot::Fault, Fault::take_lease(namespace, name)).await?;

        // A correct operator may go on writing until its Lease would have expired.
        let lease_duration = self.lease_duration(namespace, name).await?;
        sleep(lease_duration).await;

        // The Lease stays taken for about as long as the test needs. It is released then even if the test still runs,
        // since that may be waiting for the operator.
        let keep_lease = async {
            let earlier = self.testbed.status(Slot::Operator).await?.requests.len();
            sleep(baseline.test_duration + self.options.settle * 2).await;
            let meanwhile = self.testbed.status(Slot::Operator).await?.requests.split_off(earlier);
            self.testbed.remove_fault(Slot::Fault).await?;
            anyhow::Ok(meanwhile)
        };
        let (test_failure, without_lease) = tokio::try_join!(self.test(), keep_lease)?;

        // Each write that has succeeded in that time is a failure, whatever the final state is.
        let mut failures = Vec::from_iter(test_failure);
        for write in without_lease.iter().filter(|request| trial::is_work(request) && request.code < 300) {
            failures.push(format!("written without the Lease: {}", describe(write)));
        }

        // The operator may have to wait for the Lease to expire before it can acquire it again.
        let timeouts = Timeouts { recovery: self.options.recovery + lease_duration, ..self.timeouts() };
        self.finish(failures, baseline, timeouts).await
    }

    async fn lease_duration(&self, namespace: &str, name: &str) -> anyhow::Result<Duration> {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases/{}", escape(namespace), escape(name));
        let lease = self.testbed.api.get(&path).await.map_err(objects::error)?.body;
        Ok(Duration::from_secs(lease["spec"]["leaseDurationSeconds"].as_u64().unwrap_or_default()))
    }

    /// Kills the operator, runs `meanwhile` while it is down, and starts it again.
    async fn restart_operator(&self, meanwhile: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        // Until this is set again, the operator's silence is not taken for the end of its work.
        self.restarted_at.set(None);
        self.operator_is_on.send_replace(false);

        // The successor need not wait for the leader locks of the killed operator.
        self.testbed.expire_locks().await?;
        meanwhile.await?;

        // The restart is over once the successor has sent any request, or has had `--recovery` to do so.
        self.testbed.create_fault(Slot::Restart, Fault::new(Action::Record)).await?;
        self.operator_is_on.send_replace(true);
        self.testbed.wait_for(Slot::Restart, self.options.recovery, |status| status.matched > 0).await?;
        self.restarted_at.set(Some(Instant::now()));
        Ok(())
    }

    /// Waits until the Fault in `slot` has recorded a watch of this resource, but no longer than `--recovery`.
    async fn wait_for_watch(&self, slot: Slot, resource: &str) -> anyhow::Result<()> {
        let is_watching = self.testbed.wait_for(slot, self.options.recovery, |status| {
            status.requests.iter().any(|request| request.verb == "watch" && request.resource == resource)
        });
        is_watching.await?;
        Ok(())
    }
}

/// Whether a Fault has affected any of the recorded requests.
fn has_injected_request(record: &Status) -> bool {
    record.requests.iter().any(trial::is_injected)
}

/// Whether a request has deleted one of these objects.
fn has_deleted_one_of(request: &Request, objects: &[Value], resources: &Resources) -> bool {
    if request.verb != "delete" || !trial::has_effect(request) {
        return false;
    }

    let Some(resource) = resources.by_name(&request.resource) else { return false };
    objects.iter().any(|object| {
        meta::kind(object) == resource.kind
            && meta::namespace(object) == request.namespace
            && meta::name(object) == request.name
    })
}
