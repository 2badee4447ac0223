//! The loop that sends snapshots of the cluster to the policy actor.

use std::time::Duration;

use k8s_openapi::api::networking::v1::NetworkPolicy;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use trireme_client::{ApiResource, Client, ListParams, Tasks, Triggers};
use trireme_service::health::Flag;

use super::cache::Cache;
use super::enforcer::Enforcer;
use super::plan::Snapshot;
use crate::actor::{Handle, Reconciler};
use crate::plan::Settings;
use crate::{Error, system};

/// Bounds the rate of transactions while many Pods start.
const MIN_SYNC_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Drives policy enforcement on this node.
pub(crate) struct Controller {
    pub(crate) client: Client,
    pub(crate) tasks: Tasks,
    pub(crate) settings: Settings,
    pub(crate) sync_period: Duration,
    pub(crate) trace_window: Duration,
    pub(crate) ready: Flag,
    /// Set once the existing policies are in force, which is when Pods may get a network.
    pub(crate) pods_may_start: watch::Sender<bool>,
}

impl Controller {
    pub(crate) async fn run(self) {
        self.ready.fail("NetworkPolicies have not been applied yet");
        self.check_permission().await;
        let (settings, trace_window) = (self.settings.clone(), self.trace_window);
        let enforcer = Handle::spawn("network policy", move || Enforcer::new(settings.clone(), trace_window));
        let mut cache = Cache::start(&self.client, &self.tasks);
        let mut resync = tokio::time::interval(self.sync_period);
        resync.set_missed_tick_behavior(MissedTickBehavior::Delay);
        resync.reset();
        let mut triggers = Triggers::default();
        let mut verify = false;
        loop {
            cache.drain(&mut triggers);
            let cluster = cache.snapshot().await;
            let has_policies = !cluster.policies.is_empty();
            match enforcer.reconcile(Apply { cluster, triggers: triggers.clone(), verify }).await {
                Ok(()) => {
                    triggers = Triggers::default();
                    self.report(if has_policies { system::require_bridge_filtering().await } else { Ok(()) });
                    self.pods_may_start.send_replace(true);
                }
                Err(error) => {
                    tracing::error!(%error, "failed to apply network policies");
                    self.ready.fail(error.to_string());
                    resync.reset_after(RETRY_INTERVAL);
                }
            }
            tokio::time::sleep(MIN_SYNC_INTERVAL).await;
            verify = tokio::select! {
                _ = resync.tick() => true,
                causes = cache.changed() => {
                    triggers.merge(causes);
                    false
                }
            };
        }
    }

    /// Checks that the agent may list NetworkPolicies. Credentials that predate policy enforcement, such as
    /// kube-proxy's, may not. Such a node keeps its Pod network and reports the problem; enforcement starts when the
    /// permission is granted.
    async fn check_permission(&self) {
        let policies = self.client.metadata(&ApiResource::of::<NetworkPolicy>(), "");
        let probe = policies.list(&ListParams::default().limit(1)).await;
        if let Some(error) = probe.err().filter(trireme_client::Error::is_forbidden) {
            let reason = format!(
                "NetworkPolicies are not enforced: {error}; \
                 grant the ClusterRole trireme:network, or pass --network-policy=false"
            );
            tracing::error!("{reason}");
            self.ready.fail(reason);
            self.pods_may_start.send_replace(true);
        }
    }

    fn report(&self, result: Result<(), Error>) {
        match result {
            Ok(()) => self.ready.pass(),
            Err(error) => self.ready.fail(error.to_string()),
        }
    }
}

/// A request to enforce the policies of this state of the cluster.
pub(crate) struct Apply {
    cluster: Snapshot,
    triggers: Triggers,
    /// Also check whether another process has changed the table.
    verify: bool,
}

impl Reconciler for Enforcer {
    type Request = Apply;
    type Response = ();

    async fn reconcile(&mut self, Apply { cluster, triggers, verify }: Apply) -> Result<(), Error> {
        if verify {
            self.detect_drift().await?;
        }
        self.enforce(&cluster, &triggers).await
    }
}
