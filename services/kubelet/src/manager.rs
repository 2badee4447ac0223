//! The actor that tracks the node's Pods and gives each a worker.
//!
//! Only the manager decides a Pod's [`Desired`] state, and only workers change the runtime. Once all sources have been
//! read, a Pod that exists only in the runtime gets a worker too, which stops it.

use crate::admission::{self, preemption, resize};
use crate::blocking;
use crate::cri::names;
use crate::desired::{Desired, Eviction};
use crate::host::Host;
use crate::mirror::{self, Mirrors, key};
use crate::model::qos::{self, Class};
use crate::model::{resources, view};
use crate::worker::{self, SyncRequest, Worker};
use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, Handler, Message, MessageResult, WrapFuture as _};
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::{HashMap, HashSet};
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use trireme_service::actor::{self, Address, Limits};
use trireme_service::tasks;
use trireme_telemetry::Cause;

pub use crate::compat::manager::*;

/// How often the manager retries resizes, and looks for orphans if containers changed or a Pod was removed.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(2);
/// How often it looks for orphans otherwise.
const ORPHAN_SEARCH_INTERVAL: Duration = Duration::from_secs(20);
/// If a terminated Pod is still in the API after this time, its deletion is retried.
const DELETE_RETRY_DELAY: Duration = Duration::from_secs(30);

/// A Pod event from the API server.
#[derive(Debug)]
pub enum FromApi {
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
pub struct FromFiles(pub Vec<Arc<Pod>>);

/// The Pods whose sandboxes or containers changed in the runtime.
#[derive(Debug)]
pub struct FromRuntime(pub crate::pleg::ChangedPods);

/// A lookup by the kubelet's server.
#[derive(Debug, Clone)]
pub enum Query {
    /// Finds a Pod by name, and also by UID if one is specified.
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

/// The Pods that have sandboxes or containers in the runtime, by UID.
struct Orphans(HashMap<String, Pod>);

macro_rules! message {
    ($($type:ty => $result:ty),* $(,)?) => { $(impl Message for $type { type Result = $result; })* };
}
message!(FromApi => (), FromFiles => (), FromRuntime => (), Query => Vec<Arc<Pod>>, Terminated => (), Orphans => ());
message!(NodeChanged => (), Evict => (), ListPods => Option<Vec<Desired>>);

struct Entry {
    desired: watch::Sender<Desired>,
    worker: Address<Worker>,
    finished: Option<Instant>,
    /// The Pod that starts once this one has stopped: the same one added again, or the next version of a static Pod.
    readded: Option<Arc<Pod>>,
    /// The Pod's latest version from the API, while its resize is not granted.
    resized: Option<resize::Request>,
}

/// The Pod manager actor.
pub struct Manager {
    host: Arc<Host>,
    self_address: watch::Receiver<Option<Address<Manager>>>,
    starts: watch::Sender<u64>,
    entries: HashMap<String, Entry>,
    node: Option<Arc<Node>>,
    mirrors: Mirrors,
    mirror_manager: mirror::MirrorManager,
    api_ready: bool,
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
pub type StartCount = watch::Receiver<u64>;

/// Starts the manager. `sources` specifies which sources exist: (the API server, manifests).
pub fn start(host: Arc<Host>, sources: (bool, bool)) -> (Address<Manager>, StartCount) {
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
            FromApi::Pod { pod, .. } if view::is_mirror(&pod) => self.on_mirror_changed(pod, true, ctx),
            FromApi::Gone { pod, .. } if view::is_mirror(&pod) => self.on_mirror_changed(pod, false, ctx),
            FromApi::Pod { pod, cause } => self.upsert(pod, cause),
            FromApi::Gone { pod, cause } => self.on_pod_deleted(view::uid(&pod), cause),
            FromApi::Synced(pods) => {
                for pod in pods {
                    if view::is_mirror(&pod) {
                        self.on_mirror_changed(pod, true, ctx);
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
        self.host.config.devices.iter().zip(&node).for_each(|(devices, node)| devices.recall(node));
        self.node = node;
    }
}

impl Handler<FromFiles> for Manager {
    type Result = ();

    fn handle(&mut self, FromFiles(pods): FromFiles, ctx: &mut Self::Context) {
        let desired_uids: HashSet<String> = pods.iter().map(|pod| view::uid(pod).to_owned()).collect();
        let is_static = |entry: &Entry| view::is_static(&entry.desired.borrow().pod);
        let removed_uids: Vec<String> = self
            .entries
            .iter()
            .filter(|(uid, entry)| is_static(entry) && !desired_uids.contains(*uid))
            .map(|(uid, _)| uid.clone())
            .collect();
        for uid in removed_uids {
            self.on_pod_deleted(&uid, Cause::default());
        }
        for pod in pods {
            self.upsert(pod, Cause::default());
        }
        self.files_ready = true;
        self.sync_mirrors(ctx);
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
        (self.api_ready && self.files_ready).then(|| self.all_desired().collect())
    }
}

impl Handler<Query> for Manager {
    type Result = MessageResult<Query>;

    fn handle(&mut self, query: Query, _: &mut Self::Context) -> Self::Result {
        let all = self.entries.values().map(|entry| entry.desired.borrow().pod.clone());
        MessageResult(match query {
            Query::All => all.collect(),
            Query::Find { namespace, name, uid } => all
                .filter(|pod| view::namespace(pod) == namespace && view::name(pod) == name)
                .filter(|pod| uid.as_deref().is_none_or(|uid| view::uid(pod) == uid || self.has_mirror_uid(pod, uid)))
                .collect(),
        })
    }
}

impl Handler<Terminated> for Manager {
    type Result = ();

    fn handle(&mut self, Terminated(uid): Terminated, ctx: &mut Self::Context) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        if entry.desired.borrow().gone {
            let readded = entry.readded.take();
            self.entries.remove(&uid);
            self.last_orphan_search = None;
            if let Some(pod) = readded {
                self.upsert(pod, Cause::default());
            }
            self.sync_mirrors(ctx);
        } else {
            entry.finished = Some(Instant::now());
        }
    }
}

impl Handler<Orphans> for Manager {
    type Result = ();

    fn handle(&mut self, Orphans(mut pods): Orphans, ctx: &mut Self::Context) {
        self.listing_orphans = false;
        // A Pod's claims are prepared before the runtime knows it.
        for (uid, namespace, name) in self.host.config.claims.iter().flat_map(|claims| claims.users()) {
            pods.entry(uid.clone()).or_insert_with(|| orphan(uid, Some(namespace), Some(name)));
        }
        for (uid, pod) in pods {
            if !self.entries.contains_key(&uid) {
                tracing::info!(pod = view::formatted(&pod), "stopping an orphaned Pod");
                self.start_worker(Desired { gone: true, ..Desired::new(Arc::new(pod), Cause::default()) });
            }
        }
        self.sweep(ctx);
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

    fn has_mirror_uid(&self, pod: &Pod, uid: &str) -> bool {
        self.mirrors.get(&key(pod)).is_some_and(|mirror| view::uid(mirror) == uid)
    }

    fn all_desired(&self) -> impl Iterator<Item = Desired> {
        self.entries.values().map(|entry| entry.desired.borrow().clone())
    }

    fn static_pods(&self) -> Vec<Arc<Pod>> {
        let all = self.all_desired();
        all.filter(|desired| view::is_static(&desired.pod) && !desired.gone).map(|desired| desired.pod).collect()
    }

    /// Removes the directories and cgroups of unknown Pods in the background. They are listed synchronously, so that
    /// the list cannot include those of a Pod that arrives later.
    fn sweep(&mut self, ctx: &mut Context<Self>) {
        if !self.sweeping.is_empty() {
            return;
        }
        let is_known = |uid: &str| self.entries.contains_key(uid);
        let directories: Vec<String> = self.host.volumes.pods().into_iter().filter(|uid| !is_known(uid)).collect();
        let orphans = self.host.cgroups.orphans(is_known);
        self.sweeping = directories.iter().cloned().chain(orphans.keys().cloned()).collect();
        if self.sweeping.is_empty() {
            return;
        }
        let host = self.host.clone();
        let removal = async move {
            for uid in directories {
                if let Err(error) = host.volume_manager.tear_down(&uid).await {
                    tracing::info!(%error, uid, "failed to remove the directory of an orphaned Pod");
                }
            }
            let remove_cgroups = move || {
                for path in orphans.into_values().flatten() {
                    if let Err(error) = host.cgroups.remove_at(&path) {
                        tracing::debug!(%error, "failed to remove an orphaned cgroup");
                    }
                }
            };
            tasks::blocking(remove_cgroups).await
        };
        ctx.spawn(removal.into_actor(self).map(|outcome, manager, _| {
            if let Err(error) = outcome {
                tracing::error!(%error, "failed to clean up after orphaned Pods");
            }
            manager.sweeping.clear();
            manager.last_orphan_search = None;
            for (pod, cause) in std::mem::take(&mut manager.deferred) {
                manager.upsert(pod, cause);
            }
        }));
    }

    /// Creates and deletes mirror Pods to match the static Pods.
    fn sync_mirrors(&mut self, ctx: &mut Context<Self>) {
        if !(self.api_ready && self.files_ready) {
            return;
        }
        for work in self.mirror_manager.plan(&self.static_pods(), &self.mirrors) {
            ctx.spawn(work.into_actor(self).map(|key, manager, ctx| {
                if manager.mirror_manager.done(&key) {
                    manager.sync_mirrors(ctx);
                }
            }));
        }
    }

    fn upsert(&mut self, pod: Arc<Pod>, cause: Cause) {
        let uid = view::uid(&pod).to_owned();
        if self.sweeping.contains(&uid) {
            // A static Pod that is added again has the same UID as before.
            self.deferred.retain(|(deferred, _)| view::uid(deferred) != uid);
            self.deferred.push((pod, cause));
            return;
        }
        if let Some(entry) = self.entries.get_mut(&uid) {
            if entry.finished.is_some() {
                return;
            }
            if entry.desired.borrow().gone {
                entry.readded = Some(pod);
                return;
            }
            let request = resize::Request::new(pod, entry.resized.take().as_ref());
            let rank = request.rank(&entry.desired.borrow().pod);
            self.retry_resizes(..rank);
            self.allocate(request, Some(cause));
            return;
        }
        // Two versions of a static Pod would compete for its ports and files.
        if view::is_static(&pod)
            && let Some(previous) = self.entries.values_mut().find(|entry| entry.is_replaced_by(&pod))
        {
            previous.readded = Some(pod);
            return;
        }
        let mirror = view::is_static(&pod).then(|| self.mirrors.get(&key(&pod)).cloned()).flatten();
        // A resize from before this kubelet started is decided once all Pods are known.
        let (pod, resized) = match resize::with_status_resources(&pod) {
            Some(reported) => (Arc::new(reported), Some(resize::Request::new(pod, None))),
            None => (pod, None),
        };
        let others = self.admitted_except(&uid);
        let pressure = *self.host.pressure.borrow();
        let check = |others: &[Arc<Pod>]| {
            let rejection = admission::check_pod(&pod, others, self.host.capabilities());
            rejection.or_else(|| admission::node::check(&pod, others, self.node.as_ref()?))
        };
        let mut rejected = pressure.rejection(&pod).or_else(|| check(&others));
        if rejected.as_ref().is_some_and(|(reason, _)| reason.starts_with("OutOf")) {
            // Those that are being evicted make room already.
            let staying = Vec::from_iter(self.all_desired().filter(Desired::is_active).map(|desired| desired.pod));
            if let Some(victims) = preemption::victims(&pod, &staying, |others| check(others).is_none()) {
                let eviction =
                    Eviction { message: preemption::MESSAGE.into(), grace_seconds: i64::MAX, is_disruption: true };
                victims.iter().for_each(|victim| self.evict(view::uid(victim), eviction.clone()));
                rejected = None;
            }
        }
        self.start_worker(Desired { rejected, mirror, ..Desired::new(pod, cause) });
        if let Some(entry) = self.entries.get_mut(&uid) {
            entry.resized = resized;
        }
    }

    /// The Pods that hold resources, with what is allocated to them. The scheduler has given away those of a Pod that was
    /// deleted by force, although it is still stopping.
    fn admitted_except(&self, uid: &str) -> Vec<Arc<Pod>> {
        let others = self.entries.iter().filter(|(other, entry)| *other != uid && entry.finished.is_none());
        let desired = others.map(|(_, entry)| entry.desired.borrow());
        desired
            .filter(|desired| desired.rejected.is_none() && !desired.gone)
            .map(|desired| desired.pod.clone())
            .collect()
    }

    /// Publishes a Pod's new version to its worker: with its new resources if they fit, otherwise with the old ones. A
    /// retry has no `cause`.
    fn allocate(&mut self, request: resize::Request, cause: Option<Cause>) {
        let updated = request.pod.clone();
        let others = self.admitted_except(view::uid(&updated));
        let Some(entry) = self.entries.get_mut(view::uid(&updated)) else { return };
        let before = entry.desired.borrow().clone();
        let pending = resize::admit(&updated, &before.pod, &others, &self.host.machine.allocatable).err();
        if cause.is_none() && pending.is_some() && pending == before.resize_pending {
            return;
        }
        if let Some(pending) = pending.as_ref().filter(|_| pending != before.resize_pending) {
            let reason = if pending.reason == "Deferred" { "ResizeDeferred" } else { "ResizeInfeasible" };
            self.host.api.events.pod(&updated, None, true, reason, pending.message.clone());
        }
        entry.resized = pending.is_some().then_some(request);
        entry.desired.send_modify(|desired| {
            desired.pod =
                if pending.is_some() { Arc::new(resize::with_resources_of(&updated, &before.pod)) } else { updated };
            desired.resize_pending = pending;
            desired.cause = cause.unwrap_or(before.cause);
        });
        entry.trigger_sync();
    }

    /// Offers the free resources to the pending resizes with these ranks, in their order.
    fn retry_resizes(&mut self, ranks: impl RangeBounds<resize::Rank>) {
        if !(self.api_ready && self.files_ready) {
            return;
        }
        let ranked = self.entries.values().filter_map(|entry| {
            let request = entry.resized.clone()?;
            Some((request.rank(&entry.desired.borrow().pod), request))
        });
        let mut pending = Vec::from_iter(ranked.filter(|(rank, _)| ranks.contains(rank)));
        pending.sort_by_key(|(rank, _)| *rank);
        pending.into_iter().for_each(|(_, request)| self.allocate(request, None));
    }

    fn start_worker(&mut self, desired: Desired) {
        let uid = view::uid(&desired.pod).to_owned();
        let name = format!("{}/{}", view::namespace(&desired.pod), view::name(&desired.pod));
        let (sender, receiver) = watch::channel(desired);
        let (self_address, pod_uid) = (self.self_address.clone(), uid.clone());
        let on_terminated = Arc::new(move || {
            let manager = self_address.borrow().clone();
            let pod_uid = pod_uid.clone();
            tasks::detach_local(async move {
                if let Some(manager) = manager
                    && let Err(error) = manager.send(Terminated(pod_uid)).await
                {
                    tracing::warn!(%error, "failed to report a Pod's termination to the manager");
                }
            });
        });
        let worker = worker::spawn(&name, self.host.clone(), receiver, on_terminated);
        self.entries.insert(uid, Entry { desired: sender, worker, finished: None, readded: None, resized: None });
    }

    fn on_pod_deleted(&mut self, uid: &str, cause: Cause) {
        self.deferred.retain(|(deferred, _)| view::uid(deferred) != uid);
        let Some(entry) = self.entries.get_mut(uid) else { return };
        entry.readded = None;
        if entry.finished.is_some() {
            self.entries.remove(uid);
            self.last_orphan_search = None;
            return;
        }
        entry.desired.send_modify(|desired| {
            desired.gone = true;
            desired.cause = cause;
        });
        entry.trigger_sync();
    }

    /// A mirror Pod was added, changed or deleted.
    fn on_mirror_changed(&mut self, mirror: Arc<Pod>, present: bool, ctx: &mut Context<Self>) {
        let mirror_key = key(&mirror);
        let previous = match present {
            true => self.mirrors.insert(mirror_key.clone(), mirror),
            false => self.mirrors.remove(&mirror_key),
        };
        let current = self.mirrors.get(&mirror_key).cloned();
        if previous.as_deref() == current.as_deref() {
            return;
        }
        for entry in self.entries.values() {
            let matches = {
                let desired = entry.desired.borrow();
                view::is_static(&desired.pod) && key(&desired.pod) == mirror_key
            };
            if matches {
                entry.desired.send_modify(|desired| desired.mirror = current.clone());
                entry.trigger_sync();
            }
        }
        self.sync_mirrors(ctx);
    }

    /// Gives the cgroup of the Burstable class the weight of its Pods' CPU requests, if that has changed.
    fn update_burstable_weight(&mut self, ctx: &mut Context<Self>) {
        let is_burstable = |desired: &Desired| desired.is_active() && qos::class(&desired.pod) == Class::Burstable;
        let requests =
            self.all_desired().filter(is_burstable).map(|desired| resources::pod_request(&desired.pod, true));
        let milli_cpu = requests.sum();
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

    fn housekeeping(&mut self, ctx: &mut Context<Self>) {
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
        self.update_burstable_weight(ctx);
        if !(self.api_ready && self.files_ready) || self.listing_orphans {
            return;
        }
        self.retry_resizes(..);
        self.sync_mirrors(ctx);
        if self.last_orphan_search.is_some_and(|at| at.elapsed() < ORPHAN_SEARCH_INTERVAL) {
            return;
        }
        (self.listing_orphans, self.last_orphan_search) = (true, Some(Instant::now()));
        let cri = self.host.cri.clone();
        let listing = async move { pods_in_runtime(&cri).await };
        ctx.spawn(listing.into_actor(self).map(|found, manager, ctx| match found {
            Ok(pods) => ctx.notify(Orphans(pods)),
            Err(error) => {
                (manager.listing_orphans, manager.last_orphan_search) = (false, None);
                tracing::debug!(%error, "failed to search the runtime for orphans");
            }
        }));
    }
}

/// The Pods that have sandboxes or containers in the runtime, reconstructed from their labels.
async fn pods_in_runtime(cri: &crate::cri::Cri) -> crate::error::Result<HashMap<String, Pod>> {
    let (sandboxes, containers) = tokio::try_join!(cri.list_pod_sandboxes(None), cri.list_containers(None))?;
    let labels =
        sandboxes.into_iter().map(|entry| entry.labels).chain(containers.into_iter().map(|entry| entry.labels));
    Ok(labels
        .filter_map(|labels| {
            let uid = labels.get(names::POD_UID)?.clone();
            let (namespace, name) = (labels.get(names::POD_NAMESPACE).cloned(), labels.get(names::POD_NAME).cloned());
            Some((uid.clone(), orphan(uid, namespace, name)))
        })
        .collect())
}

/// A Pod of which only the identity is known.
fn orphan(uid: String, namespace: Option<String>, name: Option<String>) -> Pod {
    let metadata = ObjectMeta { name, namespace, uid: Some(uid), ..ObjectMeta::default() };
    Pod { metadata, spec: Some(PodSpec::default()), status: None }
}

impl std::fmt::Debug for Manager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Manager").field("pods", &self.entries.len()).finish_non_exhaustive()
    }
}
