//! The actor that tracks the node's Pods and gives each a worker.
//!
//! Only the manager decides a Pod's [`Desired`] state, and only workers change the runtime. Once all sources have been
//! read, a Pod that exists only in the runtime gets a worker too, which stops it.
//!
//! This file has the actor, its messages, and each Pod's worker from its start to its end. Its other jobs are modules:
//!
//! | module | concern |
//! |---|---|
//! | `admit` | whether a new Pod may run on this node, and which Pods make room for it |
//! | `resizes` | new versions of a running Pod, whose resources may not fit |
//! | `static_pods` | the Pods from manifests, and their mirror Pods in the API |
//! | `orphans` | containers, directories and cgroups that belong to no known Pod |

mod admit;
mod orphans;
mod resizes;
mod static_pods;

use crate::admission::resize;
use crate::blocking;
use crate::desired::{Desired, Eviction};
use crate::host::Host;
use crate::mirror::{self, Mirrors, key};
use crate::model::qos::{self, Class};
use crate::model::{resources, view};
use crate::worker::{self, OnTerminated, SyncRequest, Worker};
use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, Handler, Message, MessageResult, WrapFuture as _};
use k8s_openapi::api::core::v1::{Node, Pod};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use trireme_service::actor::{self, Address, Limits};
use trireme_service::tasks;
use trireme_telemetry::Cause;

/// How often the manager retries resizes, and looks for orphans if containers changed or a Pod was removed.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(2);
/// If a terminated Pod is still in the API after this time, its deletion is retried.
const DELETE_RETRY_DELAY: Duration = Duration::from_secs(30);

/// A Pod event from the API server.
#[derive(Debug)]
pub(crate) enum FromApi {
    /// A Pod is new or changed.
    Pod {
        /// Its current state.
        pod: Arc<Pod>,
        /// The trace context of the change.
        cause: Cause,
    },
    /// A Pod was deleted.
    Gone {
        /// Its last state.
        pod: Arc<Pod>,
        /// The trace context of the deletion.
        cause: Cause,
    },
    /// The initial list of Pods.
    Synced(Vec<Arc<Pod>>),
}

/// The complete set of static Pods, read from the manifest directory.
#[derive(Debug)]
pub(crate) struct FromFiles(pub(crate) Vec<Arc<Pod>>);

/// The Pods whose sandboxes or containers changed in the runtime.
#[derive(Debug)]
pub(crate) struct FromRuntime(pub(crate) crate::pleg::ChangedPods);

/// A lookup by the kubelet's server.
#[derive(Debug, Clone)]
pub(crate) enum Query {
    /// Finds a Pod by name, and also by UID if one is specified. Deleted Pods come last.
    Find {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
        /// Its UID.
        uid: Option<String>,
    },
    /// Lists all Pods.
    All,
}

/// Stops a Pod and fails it with the reason `Evicted`.
pub(crate) struct Evict {
    pub(crate) uid: String,
    pub(crate) eviction: Eviction,
}

/// Lists the desired state of every Pod. The response is `None` until all sources have been read.
pub(crate) struct ListPods;

/// A worker has removed all resources of the Pod with this UID.
struct Terminated(String);

/// The Node object that new Pods are admitted against, unless it could not be read.
pub(crate) struct NodeChanged(pub(crate) Option<Arc<Node>>);

macro_rules! message {
    ($($type:ty => $result:ty),* $(,)?) => { $(impl Message for $type { type Result = $result; })* };
}
message!(FromApi => (), FromFiles => (), FromRuntime => (), Query => Vec<Arc<Pod>>, Terminated => ());
message!(NodeChanged => (), Evict => (), ListPods => Option<Vec<Desired>>);

struct Entry {
    desired: watch::Sender<Desired>,
    worker: Address<Worker>,
    /// When the worker removed the Pod from the node, if the Pod's object is still in the API.
    finished: Option<Instant>,
    /// The Pod that starts once this one has stopped: the same one added again, or the next version of a static Pod.
    readded: Option<Arc<Pod>>,
    /// The Pod's latest version from the API, while its resize is not granted.
    resized: Option<resize::Request>,
}

/// The Pod manager actor.
pub(crate) struct Manager {
    host: Arc<Host>,
    self_address: watch::Receiver<Option<Address<Manager>>>,
    starts: watch::Sender<u64>,
    entries: HashMap<String, Entry>,
    node: Option<Arc<Node>>,
    mirrors: Mirrors,
    mirror_manager: mirror::MirrorManager,
    /// Whether the first list of the API server's Pods has arrived, or that source does not exist.
    api_ready: bool,
    /// The same for the manifests.
    files_ready: bool,
    /// The runtime is being searched for orphans.
    listing_orphans: bool,
    /// When the last search for orphans began, unless there may be new ones since.
    last_orphan_search: Option<Instant>,
    /// The UIDs whose directories and cgroups are being removed.
    sweeping: HashSet<String>,
    /// Pods that wait for the sweep of their UID to finish.
    deferred: Vec<(Arc<Pod>, Cause)>,
    /// The CPU request last applied to the cgroup of the Burstable class.
    burstable_milli_cpu: Option<i64>,
}

/// Counts the manager's starts. A restarted manager knows no Pods, so its sources send all of them again.
pub(crate) type StartCount = watch::Receiver<u64>;

/// Starts the manager. `sources` specifies which sources exist: (the API server, manifests).
pub(crate) fn start(host: Arc<Host>, sources: (bool, bool)) -> (Address<Manager>, StartCount) {
    let (address_tx, self_address) = watch::channel(None);
    let (starts, starts_rx) = watch::channel(0);
    let create = move || Manager {
        host: host.clone(),
        self_address: self_address.clone(),
        starts: starts.clone(),
        entries: HashMap::new(),
        node: None,
        mirrors: Mirrors::new(),
        mirror_manager: mirror::MirrorManager::new(&host.api, &host.config.node_name),
        api_ready: !sources.0,
        files_ready: !sources.1,
        listing_orphans: false,
        last_orphan_search: None,
        sweeping: HashSet::new(),
        deferred: Vec::new(),
        burstable_milli_cpu: None,
    };
    let address = actor::spawn("pods", create, Limits { mailbox: 1024, ..Limits::default() });
    address_tx.send_replace(Some(address.clone()));
    (address, starts_rx)
}

impl Actor for Manager {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.starts.send_modify(|count| *count += 1);
        ctx.run_interval(HOUSEKEEPING_INTERVAL, |manager, ctx| manager.housekeeping(ctx));
    }
}

impl Handler<FromApi> for Manager {
    type Result = ();

    fn handle(&mut self, message: FromApi, ctx: &mut Self::Context) {
        match message {
            // A mirror Pod only shows a static Pod in the API, and gets no worker of its own.
            FromApi::Pod { pod, .. } if view::is_mirror(&pod) => self.set_mirror(pod, ctx),
            FromApi::Gone { pod, .. } if view::is_mirror(&pod) => self.remove_mirror(&pod, ctx),
            FromApi::Pod { pod, cause } => self.upsert(pod, cause),
            FromApi::Gone { pod, cause } => self.on_pod_deleted(view::uid(&pod), cause),
            FromApi::Synced(pods) => {
                for pod in pods {
                    if view::is_mirror(&pod) {
                        self.set_mirror(pod, ctx);
                    } else if !self.entries.contains_key(view::uid(&pod)) {
                        self.upsert(pod, Cause::default());
                    }
                }
                self.api_ready = true;
            }
        }
    }
}

impl Handler<NodeChanged> for Manager {
    type Result = ();

    fn handle(&mut self, NodeChanged(node): NodeChanged, _: &mut Self::Context) {
        if let Some(node) = &node {
            self.host.devices.recall(node);
        }
        self.node = node;
    }
}

impl Handler<FromRuntime> for Manager {
    type Result = ();

    fn handle(&mut self, FromRuntime(changed): FromRuntime, _: &mut Self::Context) {
        self.last_orphan_search = None;
        for uid in changed {
            if let Some(entry) = self.entries.get(&uid) {
                entry.trigger_sync();
            }
        }
    }
}

impl Handler<Evict> for Manager {
    type Result = ();

    fn handle(&mut self, Evict { uid, eviction }: Evict, _: &mut Self::Context) {
        self.evict(&uid, eviction);
    }
}

impl Handler<ListPods> for Manager {
    type Result = Option<Vec<Desired>>;

    fn handle(&mut self, _: ListPods, _: &mut Self::Context) -> Self::Result {
        if self.has_read_all_sources() { Some(self.all_desired().collect()) } else { None }
    }
}

impl Handler<Query> for Manager {
    type Result = MessageResult<Query>;

    fn handle(&mut self, query: Query, _: &mut Self::Context) -> Self::Result {
        let Query::Find { namespace, name, uid } = query else {
            return MessageResult(self.all_desired().map(|desired| desired.pod).collect());
        };

        let mut found = Vec::new();
        for desired in self.all_desired() {
            let pod = &desired.pod;
            let has_uid = uid.as_deref().is_none_or(|uid| view::uid(pod) == uid || self.has_mirror_uid(pod, uid));
            if view::namespace(pod) == namespace && view::name(pod) == name && has_uid {
                found.push(desired);
            }
        }

        // After a forced deletion, a Pod can still be stopping when its successor of the same name runs.
        found.sort_by_key(|desired| desired.gone);
        MessageResult(found.into_iter().map(|desired| desired.pod).collect())
    }
}

impl Handler<Terminated> for Manager {
    type Result = ();

    fn handle(&mut self, Terminated(uid): Terminated, ctx: &mut Self::Context) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };

        // The worker has requested the deletion of the Pod's object. The entry stays until that is gone, so that a late
        // event does not start the Pod again.
        if !entry.desired.borrow().gone {
            entry.finished = Some(Instant::now());
            return;
        }

        let readded = entry.readded.take();
        self.entries.remove(&uid);
        self.last_orphan_search = None;

        if let Some(pod) = readded {
            self.upsert(pod, Cause::default());
        }
        self.sync_mirrors(ctx);
    }
}

impl Entry {
    fn is_replaced_by(&self, pod: &Pod) -> bool {
        let desired = self.desired.borrow();
        desired.gone && key(&desired.pod) == key(pod)
    }

    fn trigger_sync(&self) {
        // A full mailbox already holds a sync trigger, and a restarted worker syncs first.
        let _ = self.worker.try_send(SyncRequest);
    }
}

impl Manager {
    fn evict(&self, uid: &str, eviction: Eviction) {
        if let Some(entry) = self.entries.get(uid) {
            entry.desired.send_modify(|desired| desired.evicted = desired.evicted.take().or(Some(eviction)));
            entry.trigger_sync();
        }
    }

    /// Whether every source has sent its Pods. Until then, a Pod that the manager does not know may only not have arrived yet.
    fn has_read_all_sources(&self) -> bool {
        self.api_ready && self.files_ready
    }

    fn all_desired(&self) -> impl Iterator<Item = Desired> {
        self.entries.values().map(|entry| entry.desired.borrow().clone())
    }

    /// Handles a new or changed Pod from any source: passes it to its worker, or admits it and starts one.
    fn upsert(&mut self, pod: Arc<Pod>, cause: Cause) {
        let uid = view::uid(&pod);

        // A static Pod that is added again has the same UID as before. If the files of its last run are being removed
        // right now, its latest version waits for the end of that sweep.
        if self.sweeping.contains(uid) {
            self.deferred.retain(|(deferred, _)| view::uid(deferred) != uid);
            self.deferred.push((pod, cause));
            return;
        }

        if let Some(entry) = self.entries.get_mut(uid) {
            if entry.finished.is_some() {
                // The Pod has been removed from the node, and only its object's deletion is still to come.
            } else if entry.desired.borrow().gone {
                // It was removed and added again, and starts once its worker has stopped the last run.
                entry.readded = Some(pod);
            } else {
                self.update_running(pod, cause);
            }
            return;
        }

        // A changed manifest is a new Pod with the same name. It waits for the old one, whose ports and files it needs.
        if view::is_static(&pod)
            && let Some(previous) = self.entries.values_mut().find(|entry| entry.is_replaced_by(&pod))
        {
            previous.readded = Some(pod);
            return;
        }

        self.admit(pod, cause);
    }

    /// Gives a Pod an entry, and a worker that follows the entry's desired state.
    fn start_worker(&mut self, desired: Desired) -> &mut Entry {
        let uid = view::uid(&desired.pod).to_owned();
        let name = format!("{}/{}", view::namespace(&desired.pod), view::name(&desired.pod));

        let (sender, receiver) = watch::channel(desired);
        let worker = worker::spawn(&name, self.host.clone(), receiver, self.on_terminated(uid.clone()));

        let entry = Entry { desired: sender, worker, finished: None, readded: None, resized: None };
        self.entries.entry(uid).insert_entry(entry).into_mut()
    }

    /// The callback with which a worker reports that it has removed its Pod from the node.
    fn on_terminated(&self, uid: String) -> OnTerminated {
        let self_address = self.self_address.clone();
        Arc::new(move || {
            let manager = self_address.borrow().clone();
            let uid = uid.clone();
            tasks::detach_local(async move {
                if let Some(manager) = manager
                    && let Err(error) = manager.send(Terminated(uid)).await
                {
                    tracing::warn!(%error, "failed to report a Pod's termination to the manager");
                }
            });
        })
    }

    /// Handles a Pod that is gone from its source.
    fn on_pod_deleted(&mut self, uid: &str, cause: Cause) {
        // No version of it that is still waiting may start.
        self.deferred.retain(|(deferred, _)| view::uid(deferred) != uid);
        let Some(entry) = self.entries.get_mut(uid) else { return };
        entry.readded = None;

        // This is the end of a graceful deletion: the worker has removed the Pod, and then deleted its object.
        if entry.finished.is_some() {
            self.entries.remove(uid);
            self.last_orphan_search = None;
            return;
        }

        // The Pod may still be running, as after a deletion by force.
        entry.desired.send_modify(|desired| {
            desired.gone = true;
            desired.cause = cause;
        });
        entry.trigger_sync();
    }

    /// Gives the cgroup of the Burstable class the weight of its Pods' CPU requests, if that has changed.
    fn update_burstable_weight(&mut self, ctx: &mut Context<Self>) {
        let milli_cpu = self
            .all_desired()
            .filter(|desired| desired.is_active() && qos::class(&desired.pod) == Class::Burstable)
            .map(|desired| resources::pod_request(&desired.pod, true))
            .sum();
        if self.burstable_milli_cpu == Some(milli_cpu) {
            return;
        }

        let host = self.host.clone();
        let update = blocking::run(move || host.cgroups.set_burstable_weight(milli_cpu));
        ctx.spawn(update.into_actor(self).map(move |outcome, manager, _| match outcome {
            Ok(()) => manager.burstable_milli_cpu = Some(milli_cpu),
            Err(error) => tracing::debug!(%error, "failed to set the CPU weight of Burstable Pods"),
        }));
    }

    /// The manager's periodic work: everything that no message triggers, and the retries of what has failed.
    fn housekeeping(&mut self, ctx: &mut Context<Self>) {
        self.retry_deletions();
        self.update_burstable_weight(ctx);

        // The remaining steps need to know all Pods, or a running Pod could be taken for an orphan. They are also
        // skipped while the last search for orphans is still running.
        if !self.has_read_all_sources() || self.listing_orphans {
            return;
        }

        // Pods that have ended since the last time may have freed resources for a pending resize.
        self.retry_resizes(..);
        self.sync_mirrors(ctx);
        self.search_for_orphans_if_due(ctx);
    }

    /// Starts a new worker for each removed Pod whose object has stayed in the API for too long, which deletes it again.
    fn retry_deletions(&mut self) {
        let lingering: Vec<String> = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.finished.is_some_and(|since| since.elapsed() > DELETE_RETRY_DELAY))
            .map(|(uid, _)| uid.clone())
            .collect();

        for uid in lingering {
            if let Some(entry) = self.entries.remove(&uid) {
                let desired = entry.desired.borrow().clone();
                self.start_worker(desired);
            }
        }
    }
}

impl std::fmt::Debug for Manager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Manager").field("pods", &self.entries.len()).finish_non_exhaustive()
    }
}
