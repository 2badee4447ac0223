//! Reports a component's progress, for `trireme why`.
//!
//! A proxy or DNS server has no object status to write, so it records in its own Lease the revision up to which its
//! rules or records are in effect. It renews the Lease even when idle or failing. An expired Lease therefore means that
//! the component is not running, and a lagging revision that it is stuck.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta, OwnerReference};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::api::Api;
use crate::client::Client;
use crate::clock::Clock;
use crate::context;
use crate::error::Error;
use crate::informer::{Informer, Store};
use crate::object::Cacheable;
use crate::params::PostParams;
use crate::tasks::Tasks;

/// The annotation that holds the revision.
pub const REVISION: &str = "trireme.dev/synced-revision";
/// The label with the Lease's role: `proxy` or `dns`.
pub const ROLE: &str = "trireme.dev/lease";
/// The namespace of the Leases.
pub const NAMESPACE: &str = "kube-system";
/// A component that has not renewed for this long counts as unavailable.
pub const DURATION: Duration = Duration::from_secs(30);

/// How often a Lease is renewed.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// Changes within this time are reported together.
const DEBOUNCE: Duration = Duration::from_secs(1);
/// The burst of early renewals. Each regular renewal allows one more.
const EARLY_RENEWAL_BURST: u32 = 5;

/// Identifies the Lease's component.
#[derive(Debug, Clone)]
pub struct Settings {
    /// `proxy` or `dns`.
    pub role: &'static str,
    /// Where it runs: the name of a node or host.
    pub host: String,
    /// If this has a Node named `host`, the Lease is deleted with it.
    pub nodes: Option<Store<Node>>,
    /// The clock.
    pub clock: Clock,
}

impl Settings {
    /// The Lease's name.
    #[must_use]
    pub fn name(&self) -> String {
        format!("trireme-{}-{}", self.role, self.host)
    }

    /// The Lease to write, based on the `existing` one.
    fn lease(&self, existing: Option<&Lease>, revision: i64, now: Timestamp) -> Lease {
        let node = self.nodes.as_ref().and_then(|nodes| nodes.find("", &self.host));
        let owner = node.map(|node| OwnerReference {
            api_version: "v1".to_owned(),
            kind: "Node".to_owned(),
            name: self.host.clone(),
            uid: node.uid().to_owned(),
            ..OwnerReference::default()
        });
        let acquired = existing.and_then(|lease| lease.spec.as_ref()?.acquire_time.clone());
        Lease {
            metadata: ObjectMeta {
                name: Some(self.name()),
                namespace: Some(NAMESPACE.to_owned()),
                labels: Some(BTreeMap::from([(ROLE.to_owned(), self.role.to_owned())])),
                annotations: Some(BTreeMap::from([(REVISION.to_owned(), revision.to_string())])),
                owner_references: owner.map(|owner| vec![owner]),
                resource_version: existing.and_then(|lease| lease.metadata.resource_version.clone()),
                ..ObjectMeta::default()
            },
            spec: Some(LeaseSpec {
                holder_identity: Some(self.host.clone()),
                lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
                acquire_time: acquired.or(Some(MicroTime(now))),
                renew_time: Some(MicroTime(now)),
                ..LeaseSpec::default()
            }),
        }
    }
}

/// A revision up to which the informer has seen everything written before this call. Only Trireme's API server can
/// confirm that; with another, it is the revision of the last event.
pub async fn synced_revision<K: Cacheable>(client: &Client, informer: &Informer<K>) -> i64 {
    if client.supports_fencing() { informer.refresh().await } else { informer.revision() }
}

/// A handle to the task that renews the Lease.
#[derive(Debug, Clone)]
pub struct SyncReporter {
    changed: Arc<Notify>,
}

impl SyncReporter {
    /// Starts renewing. `wait_applied` waits until everything written before its call is in effect, and returns that
    /// revision. It must be cancel safe.
    #[must_use]
    pub fn start<F, R>(client: &Client, settings: Settings, tasks: &Tasks, wait_applied: F) -> Self
    where
        F: FnMut() -> R + Send + 'static,
        R: Future<Output = i64> + Send + 'static,
    {
        let changed = Arc::new(Notify::new());
        let writer = Writer {
            leases: client.namespaced(NAMESPACE),
            settings,
            written: None,
            revision: 0,
            rejection_logged: false,
        };
        tasks.spawn("synced", context::untraced(writer.run(changed.clone(), wait_applied)));
        Self { changed }
    }

    /// Signals that a change has taken effect, so that the Lease is renewed early.
    pub fn changed(&self) {
        self.changed.notify_one();
    }
}

struct Writer {
    leases: Api<Lease>,
    settings: Settings,
    written: Option<Lease>,
    revision: i64,
    /// A rejection has been logged since the last renewal.
    rejection_logged: bool,
}

impl Writer {
    async fn run<F, R>(mut self, changed: Arc<Notify>, mut wait_applied: F)
    where
        F: FnMut() -> R,
        R: Future<Output = i64>,
    {
        let mut early_renewals = EARLY_RENEWAL_BURST;
        loop {
            // A change that cannot be applied must not delay the renewal.
            if let Ok(revision) = timeout(RENEW_INTERVAL / 2, wait_applied()).await {
                self.revision = self.revision.max(revision);
            }
            let renewed = self.try_renew(early_renewals == 0).await;
            tokio::select! {
                () = tokio::time::sleep(RENEW_INTERVAL) => early_renewals = EARLY_RENEWAL_BURST.min(early_renewals + 1),
                // A failure is retried soon, within the same burst limit.
                () = async { if renewed { changed.notified().await } }, if early_renewals > 0 => {
                    early_renewals -= 1;
                    tokio::time::sleep(DEBOUNCE).await;
                }
            }
        }
    }

    /// Tries to renew the Lease. A rejection is logged only if `is_persistent`, since a starting cluster has no roles
    /// yet.
    async fn try_renew(&mut self, is_persistent: bool) -> bool {
        match timeout(RENEW_INTERVAL / 2, self.renew()).await {
            Ok(Ok(())) => {
                self.rejection_logged = false;
                return true;
            }
            Ok(Err(error)) if error.code() == Some(403) && is_persistent && !self.rejection_logged => {
                tracing::warn!(lease = self.settings.name(), %error, "cannot publish this component's synced revision");
                self.rejection_logged = true;
            }
            Ok(Err(error)) => tracing::debug!(%error, "failed to renew the lease"),
            Err(_) => tracing::debug!("timed out renewing the lease"),
        }
        false
    }

    async fn renew(&mut self) -> Result<(), Error> {
        let name = self.settings.name();
        if self.written.is_none() {
            self.written = self.leases.get_opt(&name).await?;
        }
        let lease = self.settings.lease(self.written.as_ref(), self.revision, self.settings.clock.now());
        let params = PostParams::default();
        // If the write fails, the Lease is read again on the next attempt.
        let written = match self.written.take() {
            Some(_) => self.leases.update(&params, &lease).await?,
            None => self.leases.create(&params, &lease).await?,
        };
        self.written = Some(written);
        Ok(())
    }
}
