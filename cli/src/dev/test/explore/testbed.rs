//! A cluster on which runs take place, one at a time: the user's own, or a fork of it.

use std::{cell::RefCell, collections::BTreeSet, path::PathBuf, time::Duration};

use anyhow::Context as _;
use futures::future::try_join_all;
use serde::Deserialize as _;
use serde_json::{Value, json};
use trireme_diagnosis::Outcome;
use trireme_inspect::access::{Api, ConnectionFlags, Resources};
use trireme_machinery::{meta, tree};
use trireme_testing::{CHECKPOINTS, CLOCK_ADVANCES, FAULTS, PATH, RESETS, fault::Status};

use super::{Options, identity::Identity};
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

    /// The forks run the controllers and the simulated nodes that the cluster seems to have.
    pub(super) async fn on_forks(options: &Options) -> anyhow::Result<Vec<Self>> {
        let mut gaps = Gaps::default();
        let mut source = sources::cluster(&access(options), "", &mut gaps).await?;
        source.frozen_at = None;
        let has = |kind: &str| source.objects.iter().any(|object| meta::kind(object) == kind);
        let has_webhooks = has("MutatingWebhookConfiguration") || has("ValidatingWebhookConfiguration");
        let webhooks = has_webhooks.then(|| "with --jobs, the runs are on forks, which call no webhook".to_owned());
        for warning in gaps.warnings().into_iter().chain(webhooks) {
            eprintln!("warning: {}", terminal::sanitize(&warning));
        }
        let controllers = controllers(&source.objects);
        let clock = controllers.is_some();
        let components =
            Components { controllers, faults: true, clock, adopts_nodes: has("Node"), ..Components::default() };
        let start = async |job| {
            let (server, api) = forking::start(source.clone(), &gaps, &components, |_| true, None).await?;
            let kubeconfig = Some(server.path("kubeconfig"));
            anyhow::Ok(Self { kubeconfig, job, fork: Some(server), ..Self::open(api, options).await? })
        };
        try_join_all((0..options.jobs).map(start)).await
    }

    async fn open(api: Api, options: &Options) -> anyhow::Result<Self> {
        // Dry runs show what is enabled, before anything is created.
        let probe = json!({"metadata": {"generateName": "explore-"}, "spec": {"action": "Record", "user": "none"}});
        objects::create(&api, FAULTS, probe, true).await?;
        let has_clock = objects::create(&api, CLOCK_ADVANCES, json!({"spec": {"duration": "1s"}}), true).await.is_ok();
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        let review = objects::post(&api, "/apis/authentication.k8s.io/v1/selfsubjectreviews", &review).await;
        let test_user = tree::text(&review.map_err(objects::error)?, &["status", "userInfo", "username"]).to_owned();
        let identity = Identity::new(&api, options.operator_user.as_deref()).await?;
        let checkpoint = json!({"metadata": {"generateName": "explore-"}});
        let checkpoint = match objects::create(&api, CHECKPOINTS, checkpoint, false).await {
            Ok(checkpoint) => meta::name(&checkpoint).to_owned(),
            Err(error) => return identity.remove(&api).await.and(Err(error)),
        };
        let kubeconfig = options.kubeconfig.clone();
        Ok(Self {
            api,
            identity,
            kubeconfig,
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
            return Ok(());
        }
        let restore = async {
            self.reset().await?;
            objects::delete(&self.api, &format!("{PATH}/{CHECKPOINTS}/{}", self.checkpoint)).await
        };
        restore.await.and(self.identity.remove(&self.api).await)
    }

    pub(super) async fn reset(&self) -> anyhow::Result<()> {
        if self.identity.own.is_some() {
            // A Reset leaves the Leases in kube-system.
            self.expire_locks().await?;
        }
        let slots = [Slot::Operator, Slot::Test, Slot::Restart, Slot::Pause, Slot::Fault, Slot::Extra];
        try_join_all(slots.map(|slot| self.remove_fault(slot))).await?;
        objects::create(&self.api, RESETS, json!({"spec": {"checkpoint": self.checkpoint}}), false).await.map(drop)
    }

    /// Saves the time that the next operator would wait for the leader locks of the one that was killed.
    pub(super) async fn expire_locks(&self) -> anyhow::Result<()> {
        let requests = self.status(Slot::Operator).await?.requests;
        for lock in requests.iter().filter(|it| it.leader_election && it.code == 201) {
            let resources = Resources::read(&self.api).await.map_err(objects::error)?;
            let path = resources.by_name(&lock.resource).map(|resource| resource.path(&lock.namespace, &lock.name));
            self.locks.borrow_mut().extend(path);
        }
        let locks = self.locks.borrow().clone();
        try_join_all(locks.iter().map(|path| objects::delete(&self.api, path))).await.map(drop)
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

    pub(super) async fn create_fault(&self, slot: Slot, mut spec: Value) -> anyhow::Result<()> {
        let is_for_test = matches!(slot, Slot::Test | Slot::Pause);
        spec["user"] = json!(if is_for_test { &self.test_user } else { &self.identity.user });
        if spec["times"] == 1 {
            // The writes are numbered without these.
            spec["skipLeaderElection"] = json!(true);
        }
        let fault = json!({"metadata": {"name": self.name(slot)}, "spec": spec});
        objects::create(&self.api, FAULTS, fault, false).await.map(drop)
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

/// The `--controllers` of the cluster with these objects, if it runs any. Trireme's list them in their Leases.
fn controllers(objects: &[Value]) -> Option<String> {
    let is_worker = |it: &&Value| it["metadata"]["labels"]["trireme.dev/claims"] == "trireme-controllers";
    let listed =
        objects.iter().filter(is_worker).find_map(|it| meta::annotation(it, "trireme.dev/doing")?.split_once(';'));
    let Some((list, _protocol)) = listed else {
        let is_default_account = |it: &Value| meta::kind(it) == "ServiceAccount" && meta::name(it) == "default";
        return objects.iter().any(is_default_account).then(|| "*".to_owned());
    };
    // Only a server with exactly `*` admits Pods with their ServiceAccounts.
    let is_default =
        list.starts_with('*') && !list.split(',').any(|it| it.starts_with('-') && !UNCONFIGURED.contains(&it));
    Some(if is_default { "*" } else { list }.to_owned())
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
