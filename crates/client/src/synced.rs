//! Reports a component's progress, for `trireme why`.
//!
//! A proxy or DNS server has no object status to write, so it records in its own Lease the revision up to which its rules
//! or records are in effect. It renews the Lease even when idle or failing. An expired Lease therefore means that the
//! component is not running, and a lagging revision that it is stuck.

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
use crate::object::Kept;
use crate::params::PostParams;
use crate::tasks::Tasks;

/// The annotation that holds the revision.
pub const REVISION: &str = "trireme.dev/synced-revision";
/// The label that says whose Lease it is: `proxy` or `dns`.
pub const ROLE: &str = "trireme.dev/lease";
/// Where the Leases lie.
pub const NAMESPACE: &str = "kube-system";
/// A Lease that was not renewed for this long is a silent component's.
pub const DURATION: Duration = Duration::from_secs(30);

/// How often a Lease is renewed.
const RENEWAL: Duration = Duration::from_secs(10);
/// What changes within this time is told together.
const PAUSE: Duration = Duration::from_secs(1);
/// So many renewals between the regular ones follow one another; each regular one allows one more.
const EARLY: u32 = 5;

/// Whose Lease it is.
#[derive(Debug, Clone)]
pub struct Settings {
    /// What it is: `proxy` or `dns`.
    pub role: &'static str,
    /// Where it runs: the name of a node or host.
    pub host: String,
    /// The nodes that are known; with the node of this name the Lease is removed.
    pub nodes: Option<Store<Node>>,
    /// Time.
    pub clock: Clock,
}

impl Settings {
    /// The Lease's name.
    #[must_use]
    pub fn name(&self) -> String {
        format!("trireme-{}-{}", self.role, self.host)
    }

    /// The Lease as it is to be written; `before` is what is there.
    fn lease(&self, before: Option<&Lease>, revision: i64, now: Timestamp) -> Lease {
        let node = self.nodes.as_ref().and_then(|nodes| nodes.find("", &self.host));
        let owner = node.map(|node| OwnerReference {
            api_version: "v1".to_owned(),
            kind: "Node".to_owned(),
            name: self.host.clone(),
            uid: node.uid().to_owned(),
            ..OwnerReference::default()
        });
        let acquired = before.and_then(|lease| lease.spec.as_ref()?.acquire_time.clone());
        Lease {
            metadata: ObjectMeta {
                name: Some(self.name()),
                namespace: Some(NAMESPACE.to_owned()),
                labels: Some(BTreeMap::from([(ROLE.to_owned(), self.role.to_owned())])),
                annotations: Some(BTreeMap::from([(REVISION.to_owned(), revision.to_string())])),
                owner_references: owner.map(|owner| vec![owner]),
                resource_version: before.and_then(|lease| lease.metadata.resource_version.clone()),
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

/// Up to which revision an informer has seen everything that was written before this call. Only a server of ours can be
/// asked for that; with another one it is what its events have told so far.
pub async fn seen<K: Kept>(client: &Client, informer: &Informer<K>) -> i64 {
    if client.fences() { informer.refresh().await } else { informer.revision() }
}

/// Handle of the task that renews.
#[derive(Debug, Clone)]
pub struct Synced {
    changed: Arc<Notify>,
}

impl Synced {
    /// Starts to renew. `reach` waits until everything that was written before it was called is in effect, and says up to
    /// which revision that is; it may be dropped while it waits.
    #[must_use]
    pub fn start<F, R>(client: &Client, settings: Settings, tasks: &Tasks, reach: F) -> Self
    where
        F: FnMut() -> R + Send + 'static,
        R: Future<Output = i64> + Send + 'static,
    {
        let changed = Arc::new(Notify::new());
        let writer = Writer { leases: client.namespaced(NAMESPACE), settings, written: None, revision: 0, told: false };
        tasks.spawn("synced", context::untraced(writer.run(changed.clone(), reach)));
        Self { changed }
    }

    /// Something new is in effect: it is told soon.
    pub fn changed(&self) {
        self.changed.notify_one();
    }
}

struct Writer {
    leases: Api<Lease>,
    settings: Settings,
    written: Option<Lease>,
    revision: i64,
    /// A refusal was logged, and the Lease was not renewed since.
    told: bool,
}

impl Writer {
    async fn run<F, R>(mut self, changed: Arc<Notify>, mut reach: F)
    where
        F: FnMut() -> R,
        R: Future<Output = i64>,
    {
        let mut early = EARLY;
        loop {
            // What cannot be put into effect does not hold the renewal up.
            if let Ok(revision) = timeout(RENEWAL / 2, reach()).await {
                self.revision = self.revision.max(revision);
            }
            let renewed = self.try_renew(early == 0).await;
            tokio::select! {
                () = tokio::time::sleep(RENEWAL) => early = EARLY.min(early + 1),
                // What failed is tried again soon, out of the same bound.
                () = async { if renewed { changed.notified().await } }, if early > 0 => {
                    early -= 1;
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    /// Renews the Lease if it can be. A refusal is news once it `lasts`: a cluster that starts has no roles yet.
    async fn try_renew(&mut self, lasts: bool) -> bool {
        match timeout(RENEWAL / 2, self.renew()).await {
            Ok(Ok(())) => {
                self.told = false;
                return true;
            }
            Ok(Err(error)) if error.code() == Some(403) && lasts && !self.told => {
                tracing::warn!(lease = self.settings.name(), %error, "cannot publish this component's synced revision");
                self.told = true;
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
        // After a failure it is read anew.
        let written = match self.written.take() {
            Some(_) => self.leases.update(&params, &lease).await?,
            None => self.leases.create(&params, &lease).await?,
        };
        self.written = Some(written);
        Ok(())
    }
}
