//! A cluster on which runs take place, one at a time: the user's own, or a fork of it.

use std::{cell::RefCell, collections::BTreeSet, path::PathBuf, time::Duration};

use anyhow::Context as _;
use futures::future::try_join_all;
use serde::Deserialize as _;
use serde_json::{Value, json};
use trireme_diagnosis::Outcome;
use trireme_inspect::access::{Api, ConnectionFlags, Resources};
use trireme_machinery::{meta, tree};
use trireme_testing::{
    CHECKPOINTS, CLOCK_ADVANCES, FAULTS, PATH, RESETS,
    fault::{Action, Status},
};

use super::{Options, fault::Fault, identity::Identity};
use crate::{
    dev::{
        control_plane::{Components, server::Server},
        forking::{self, gaps::Gaps, sources},
        objects,
        rest::{NO_TIME, Progress},
    },
    ui::terminal,
};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The label that marks the Lease of a controller worker, and its value.
const WORKER_LABEL: (&str, &str) = ("trireme.dev/claims", "trireme-controllers");
/// The annotation of that Lease with the worker's controllers, as `LIST;PROTOCOL`.
const CONTROLLERS_ANNOTATION: &str = "trireme.dev/doing";
/// The entries for the controllers that are off unless further flags configure them.
const UNCONFIGURED: [&str; 4] =
    ["-nodeipam", "-certificatesigningrequest-signing", "-root-ca-certificate-publisher", "-serviceaccount-token"];

/// The purposes of the Faults that may exist during a run, one for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Slot {
    /// Records the operator's writes and watches.
    Operator,
    /// Records the test's writes.
    Test,
    /// Records all of the operator's requests since it was restarted.
    Restart,
    /// Holds one of the test's writes.
    Pause,
    /// The fault that is tried.
    Fault,
    /// A second part of it.
    Extra,
}

pub(super) struct Testbed {
    pub(super) api: Api,
    pub(super) identity: Identity,
    /// The test's, unless it inherits the environment's.
    pub(super) kubeconfig: Option<PathBuf>,
    pub(super) job: u8,
    test_user: String,
    has_clock: bool,
    /// Also the prefix of the Faults' names.
    checkpoint: String,
    /// The paths of the leader locks that the operator has created in any run.
    locks: RefCell<BTreeSet<String>>,
    fork: Option<Server>,
}

impl Testbed {
    pub(super) async fn on_cluster(options: &Options) -> anyhow::Result<Self> {
        Self::open(objects::connect(&access(options)).await?, options).await
    }

    /// Starts one fork of the user's cluster for each job, so that runs can take place at the same time.
    pub(super) async fn on_forks(options: &Options) -> anyhow::Result<Vec<Self>> {
        // Read the cluster's objects once. Operators run on the forks, so their time must not stand still.
        let mut gaps = Gaps::default();
        let mut source = sources::cluster(&access(options), "", &mut gaps).await?;
        source.frozen_at = None;

        // Tell the user how the forks will differ from the cluster.
        let mut warnings = gaps.warnings();
        let webhook_kinds = ["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"];
        if webhook_kinds.iter().any(|kind| has_kind(&source.objects, kind)) {
            warnings.push("with --jobs, the runs are on forks, which call no webhook".to_owned());
        }
        for warning in warnings {
            eprintln!("warning: {}", terminal::sanitize(&warning));
        }

        // The forks run the controllers and the simulated nodes that the cluster seems to have. With controllers they
        // get a clock, by which a run can wait until those have come to rest.
        let controllers = controllers(&source.objects);
        let components = Components {
            clock: controllers.is_some(),
            controllers,
            faults: true,
            adopts_nodes: has_kind(&source.objects, "Node"),
            ..Components::default()
        };

        let forks = (0..options.jobs).map(async |job| {
            let (server, api) = forking::start(source.clone(), &gaps, &components, |_| true, None).await?;
            let kubeconfig = Some(server.path("kubeconfig"));
            anyhow::Ok(Self { kubeconfig, job, fork: Some(server), ..Self::open(api, options).await? })
        });
        try_join_all(forks).await
    }

    /// Prepares a cluster for runs: creates the operator's user, and the checkpoint to which each run resets the cluster.
    async fn open(api: Api, options: &Options) -> anyhow::Result<Self> {
        // Dry runs show what the API server has enabled, before anything is created. Faults are required, and the
        // clock is optional.
        let probe = json!({"metadata": {"generateName": "explore-"}, "spec": Fault::new(Action::Record).user("none")});
        objects::create(&api, FAULTS, probe, true).await?;
        let has_clock = objects::create(&api, CLOCK_ADVANCES, json!({"spec": {"duration": "1s"}}), true).await.is_ok();

        // A Fault applies to one user. The test gets this command's kubeconfig, and so is the same user.
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        let review = objects::post(&api, "/apis/authentication.k8s.io/v1/selfsubjectreviews", &review).await;
        let test_user = tree::text(&review.map_err(objects::error)?, &["status", "userInfo", "username"]).to_owned();

        // The operator's ServiceAccount must be in the checkpoint, or the first reset would delete it.
        let identity = Identity::new(&api, options.operator_user.as_deref()).await?;
        let checkpoint = json!({"metadata": {"generateName": "explore-"}});
        let checkpoint = match objects::create(&api, CHECKPOINTS, checkpoint, false).await {
            Ok(checkpoint) => meta::name(&checkpoint).to_owned(),
            Err(error) => {
                // There will be no testbed to close, so the account is removed here.
                identity.remove(&api).await?;
                return Err(error);
            }
        };

        Ok(Self {
            api,
            identity,
            kubeconfig: options.kubeconfig.clone(),
            job: 0,
            test_user,
            has_clock,
            checkpoint,
            locks: RefCell::default(),
            fork: None,
        })
    }

    /// Leaves the cluster as it was found.
    pub(super) async fn close(self) -> anyhow::Result<()> {
        if self.fork.is_some() {
            return Ok(()); // The whole fork is discarded.
        }

        // The account is removed even if the reset fails.
        let restore = async {
            self.reset().await?;
            objects::delete(&self.api, &format!("{PATH}/{CHECKPOINTS}/{}", self.checkpoint)).await
        };
        let restored = restore.await;
        let removed = self.identity.remove(&self.api).await;
        restored.and(removed)
    }

    /// Removes what the previous run has left: its leader locks, its Faults and its changes to the objects.
    pub(super) async fn reset(&self) -> anyhow::Result<()> {
        // A Reset leaves the Leases in kube-system. An operator that this command has not started keeps its own.
        if self.identity.account.is_some() {
            self.expire_locks().await?;
        }

        let slots = [Slot::Operator, Slot::Test, Slot::Restart, Slot::Pause, Slot::Fault, Slot::Extra];
        try_join_all(slots.map(|slot| self.remove_fault(slot))).await?;

        objects::create(&self.api, RESETS, json!({"spec": {"checkpoint": self.checkpoint}}), false).await?;
        Ok(())
    }

    /// Deletes the leader locks of an operator that was killed, so that the next one need not wait for them to expire.
    pub(super) async fn expire_locks(&self) -> anyhow::Result<()> {
        // Only a lock that the operator has created is certain to be its own.
        let requests = self.status(Slot::Operator).await?.requests;
        for creation in requests.iter().filter(|request| request.leader_election && request.code == 201) {
            let resources = Resources::read(&self.api).await.map_err(objects::error)?;
            if let Some(resource) = resources.by_name(&creation.resource) {
                self.locks.borrow_mut().insert(resource.path(&creation.namespace, &creation.name));
            }
        }

        // A copy, so that the cell is not borrowed during the requests.
        let locks = self.locks.borrow().clone();
        try_join_all(locks.iter().map(|path| objects::delete(&self.api, path))).await?;
        Ok(())
    }

    /// All objects. A cluster with a clock is first brought to rest.
    pub(super) async fn objects(&self) -> anyhow::Result<Vec<Value>> {
        if self.has_clock {
            Progress::after(&self.api, NO_TIME).await?.finish(&self.api, &Progress::default()).await?;
        }
        let resources = objects::stored_resources(&self.api).await?;
        let mut all = Vec::new();
        for (resource, list) in objects::list_all(&self.api, &resources, "").await {
            all.extend(list.map_err(objects::error).with_context(|| format!("cannot list {}", resource.name()))?);
        }
        Ok(all)
    }

    /// Creates a Fault for the user that the slot is about: the test's or the operator's.
    pub(super) async fn create_fault(&self, slot: Slot, fault: Fault<'_>) -> anyhow::Result<()> {
        let user = match slot {
            Slot::Test | Slot::Pause => &self.test_user,
            Slot::Operator | Slot::Restart | Slot::Fault | Slot::Extra => &self.identity.user,
        };

        let object = json!({"metadata": {"name": self.name(slot)}, "spec": fault.user(user)});
        objects::create(&self.api, FAULTS, object, false).await?;
        Ok(())
    }

    pub(super) async fn remove_fault(&self, slot: Slot) -> anyhow::Result<()> {
        objects::delete(&self.api, &format!("{PATH}/{FAULTS}/{}", self.name(slot))).await
    }

    pub(super) async fn status(&self, slot: Slot) -> anyhow::Result<Status> {
        match self.api.get(&format!("{PATH}/{FAULTS}/{}", self.name(slot))).await {
            Ok(response) => decode_status(&response.body),
            // These are also read at times when they may not exist.
            Err(Outcome::Refused(status)) if status.is_not_found() && matches!(slot, Slot::Fault | Slot::Operator) => {
                Ok(Status::default())
            }
            Err(outcome) => Err(objects::error(outcome)),
        }
    }

    /// Returns whether a Fault's status has met the condition in time.
    pub(super) async fn wait_for(
        &self,
        slot: Slot,
        limit: Duration,
        condition: impl Fn(&Status) -> bool,
    ) -> anyhow::Result<bool> {
        let started = tokio::time::Instant::now();
        while !condition(&self.status(slot).await?) {
            if started.elapsed() >= limit {
                return Ok(false);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    }

    fn name(&self, slot: Slot) -> String {
        format!("{}-{slot:?}", self.checkpoint).to_lowercase()
    }
}

/// Guesses from a cluster's objects which controllers it runs, as a value for `--controllers`. `None` if it runs none.
fn controllers(objects: &[Value]) -> Option<String> {
    let Some(list) = objects.iter().find_map(listed_controllers) else {
        // It has no Trireme workers. Other controllers show themselves by creating each namespace's ServiceAccount.
        let has_default_account =
            objects.iter().any(|object| meta::kind(object) == "ServiceAccount" && meta::name(object) == "default");
        return has_default_account.then(|| "*".to_owned());
    };

    // Workers also list the controllers that are off only for lack of configuration. Such a list is shortened to `*`,
    // because only a test server with exactly that value admits Pods with their ServiceAccounts.
    let disables_any = list.split(',').any(|entry| entry.starts_with('-') && !UNCONFIGURED.contains(&entry));
    if list.starts_with('*') && !disables_any { Some("*".to_owned()) } else { Some(list.to_owned()) }
}

/// The controllers of one of Trireme's controller workers, if the object is its Lease.
fn listed_controllers(object: &Value) -> Option<&str> {
    let (label, value) = WORKER_LABEL;
    if meta::label(object, label) != Some(value) {
        return None;
    }

    let (list, _protocol) = meta::annotation(object, CONTROLLERS_ANNOTATION)?.split_once(';')?;
    Some(list)
}

fn has_kind(objects: &[Value], kind: &str) -> bool {
    objects.iter().any(|object| meta::kind(object) == kind)
}

fn access(options: &Options) -> ConnectionFlags {
    let mut access = ConnectionFlags::default();
    access.kubeconfig.clone_from(&options.kubeconfig);
    access
}

/// A Fault has no status until it has seen a request.
fn decode_status(fault: &Value) -> anyhow::Result<Status> {
    let status = Option::<Status>::deserialize(&fault["status"]).context("failed to decode the status of a Fault")?;
    Ok(status.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_absent_status_means_no_requests() {
        assert!(decode_status(&json!({})).unwrap().requests.is_empty());
        decode_status(&json!({"status": {"requests": 3}})).unwrap_err();
    }
}
