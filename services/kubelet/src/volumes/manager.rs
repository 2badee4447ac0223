//! The actor that sets up, refreshes and tears down the volumes of all Pods on the node.
//!
//! Each volume has its own operation and backoff, so one that fails or hangs does not block the others. File and mount
//! calls run on blocking threads. After a restart or a panic the actual state is read from disk, and the Pod workers
//! supply the desired state with their next sync.

use super::operation::{self, Prepared};
use super::plugin::{Plugin, Request};
use super::state::{Progress, State, Step};
use super::volume::{Mounted, Volumes};
use super::{VolumeRoot, needs, plugins};
use crate::api::{Events, Objects};
use crate::blocking;
use crate::csi::Csi;
use crate::error::{Error, Result};
use crate::model::downward::DownwardValues;
use crate::model::view;
use actix::{
    Actor, ActorFutureExt as _, AsyncContext as _, Context, Handler, Message, MessageResult, SpawnHandle,
    WrapFuture as _,
};
use k8s_openapi::api::core::v1::Pod;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};
use tracing::Instrument as _;
use trireme_service::actor::{self, ActorError, Address, Limits};

/// How long a Pod sync waits for operations in progress. A volume that takes longer triggers a sync when it is ready.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The dependencies of the volume manager.
#[derive(Clone)]
pub(crate) struct Dependencies {
    /// The directories of Pods.
    pub(crate) root: VolumeRoot,
    /// `--local-path-dir`.
    pub(crate) local_path_dir: Option<PathBuf>,
    /// `None` without an API server.
    pub(crate) csi: Option<Csi>,
    /// The node's values for the downward API.
    pub(crate) downward_values: DownwardValues,
    /// The source of ConfigMaps, Secrets, claims and tokens.
    pub(crate) objects: Arc<dyn Objects>,
    /// Receives `FailedMount`.
    pub(crate) events: Arc<dyn Events>,
    /// Called with a Pod's UID when a volume became ready after its worker had stopped waiting, or can never be.
    pub(crate) on_mounted: Arc<dyn Fn(&str) + Send + Sync>,
}

/// A handle to the node's volume manager.
#[derive(Debug, Clone)]
pub(crate) struct VolumeManager {
    address: Address<Manager>,
}

impl VolumeManager {
    /// Starts the actor.
    pub(crate) fn start(dependencies: Dependencies) -> Self {
        let plugins: Arc<[_]> =
            plugins::built_in(&dependencies.root, dependencies.local_path_dir.clone(), dependencies.csi.clone()).into();
        let dependencies = Arc::new(dependencies);
        let create = move || Manager {
            dependencies: dependencies.clone(),
            plugins: plugins.clone(),
            state: State::default(),
            timer: None,
        };
        Self { address: actor::spawn("volumes", create, Limits { mailbox: 1024, ..Limits::default() }) }
    }

    /// Starts setting up or refreshing the volumes of a Pod, without waiting for the result.
    pub(crate) async fn refresh(&self, pod: &Arc<Pod>) -> Result<()> {
        self.set_desired(pod).await.map(drop)
    }

    /// Like [`Self::refresh`], but waits briefly and returns the volumes that are usable.
    pub(crate) async fn wait_for_available(&self, pod: &Arc<Pod>) -> Result<Volumes> {
        Ok(self.settle(pod).await?.mounted)
    }

    async fn settle(&self, pod: &Arc<Pod>) -> Result<Progress> {
        let mut progress = self.set_desired(pod).await?;
        let _ = tokio::time::timeout(SETTLE_TIMEOUT, progress.wait_for(|progress| progress.settled)).await;
        Ok(progress.borrow().clone())
    }

    /// Like [`Self::wait_for_available`], but fails unless every volume is usable.
    pub(crate) async fn require_all(&self, pod: &Arc<Pod>) -> Result<Volumes> {
        let Progress { mounted: volumes, exceeds_limit, errors, .. } = self.settle(pod).await?;
        if exceeds_limit {
            return Err(Error::AttachLimit);
        }
        let names = needs::volumes(pod).map(|volume| volume.name.as_str());
        let missing: Vec<&str> = names.filter(|name| !volumes.contains_key(*name)).collect();
        if missing.is_empty() {
            return Ok(volumes);
        }
        let summary = format!("unmounted volumes=[{}]", missing.join(" "));
        Err(Error::Pod(errors.into_iter().fold(summary, |message, error| format!("{message}; {error}"))))
    }

    /// Releases the volumes of a Pod whose containers have stopped, and removes its directory.
    pub(crate) async fn tear_down(&self, uid: &str) -> Result<()> {
        let (done, outcome) = oneshot::channel();
        self.address.send(TearDown { uid: uid.to_owned(), done }).await.map_err(unavailable)?;
        outcome.await.map_err(|_| unavailable(ActorError::Restarted))?.map_err(Error::Pod)
    }

    /// The usable volumes of all Pods, by Pod UID.
    pub(crate) async fn mounted(&self) -> Result<HashMap<String, Volumes>> {
        self.address.send(ListMounted).await.map_err(unavailable)
    }

    #[cfg(test)]
    pub(super) async fn inject_panic(&self) {
        self.address.inject_panic().await;
    }

    async fn set_desired(&self, pod: &Arc<Pod>) -> Result<watch::Receiver<Progress>> {
        self.address.send(SetDesired { pod: pod.clone(), span: tracing::Span::current() }).await.map_err(unavailable)
    }
}

fn unavailable(error: ActorError) -> Error {
    Error::Pod(format!("volume manager: {error}"))
}

#[derive(Message)]
#[rtype(result = "watch::Receiver<Progress>")]
struct SetDesired {
    pod: Arc<Pod>,
    span: tracing::Span,
}

#[derive(Message)]
#[rtype(result = "()")]
struct TearDown {
    uid: String,
    done: oneshot::Sender<Result<(), String>>,
}

#[derive(Message)]
#[rtype(result = "HashMap<String, Volumes>")]
struct ListMounted;

struct Manager {
    dependencies: Arc<Dependencies>,
    plugins: Arc<[Arc<dyn Plugin>]>,
    state: State,
    timer: Option<SpawnHandle>,
}

impl Actor for Manager {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let (root, plugins) = (self.dependencies.root.clone(), self.plugins.clone());
        let recovered = blocking::run(move || Ok(State::recover(&root, &plugins)));
        ctx.wait(recovered.into_actor(self).map(|recovered, manager, _| match recovered {
            Ok(state) => manager.state = state,
            Err(error) => tracing::error!(%error, "failed to recover volumes; they will be set up again"),
        }));
    }
}

impl Handler<SetDesired> for Manager {
    type Result = MessageResult<SetDesired>;

    fn handle(&mut self, SetDesired { pod, span }: SetDesired, ctx: &mut Context<Self>) -> Self::Result {
        let entry = self.state.pods.entry(view::uid(&pod).to_owned()).or_default();
        if entry.teardown.is_some() {
            return MessageResult(watch::channel(Progress::default()).1);
        }
        entry.set_desired(pod, &span, Instant::now());
        let progress = entry.progress.subscribe();
        self.reconcile(ctx);
        MessageResult(progress)
    }
}

impl Handler<TearDown> for Manager {
    type Result = ();

    fn handle(&mut self, TearDown { uid, done }: TearDown, ctx: &mut Context<Self>) {
        let pod = self.state.pods.entry(uid).or_default();
        pod.desired = None;
        pod.teardown.get_or_insert_default().waiters.push(done);
        for volume in pod.volumes.values_mut() {
            if let Step::Preparing(handle) = volume.step {
                ctx.cancel_future(handle);
            }
            if !matches!(volume.step, Step::SettingUp) {
                (volume.step, volume.next_attempt) = (Step::Idle, None);
            }
        }
        self.reconcile(ctx);
    }
}

impl Handler<ListMounted> for Manager {
    type Result = MessageResult<ListMounted>;

    fn handle(&mut self, _: ListMounted, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.state.pods.iter().map(|(uid, pod)| (uid.clone(), pod.mounted())).collect())
    }
}

impl Manager {
    /// Starts every operation that can start. Runs after each message, finished operation and timer.
    fn reconcile(&mut self, ctx: &mut Context<Self>) {
        let now = Instant::now();
        let to_tear_down =
            self.state.pods.iter().filter(|(_, pod)| pod.teardown.as_ref().is_some_and(|teardown| !teardown.running));
        for uid in to_tear_down.map(|(uid, _)| uid.clone()).collect::<Vec<_>>() {
            self.tear_down(uid, ctx);
        }
        for (uid, name) in self.state.select(|volume| volume.is_due(now)) {
            self.prepare(uid, name, ctx);
        }
        for (uid, name) in self.state.select(|volume| matches!(volume.step, Step::Prepared(_))) {
            self.set_up(uid, name, ctx);
        }
        self.state.pods.values().for_each(|pod| pod.publish());
        self.record_counts();
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let delay = self.state.next_due().map(|due| due.saturating_duration_since(now));
        self.timer = delay.map(|delay| {
            ctx.run_later(delay, |manager, ctx| {
                manager.timer = None;
                manager.reconcile(ctx);
            })
        });
    }

    fn record_counts(&self) {
        // Upstream's name for the plugin of a volume that none has matched yet.
        const UNKNOWN: &str = "N/A";
        let names = self.plugins.iter().map(|plugin| plugin.name()).chain([UNKNOWN]);
        let mut counts: Vec<(&str, u32, u32)> = names.map(|name| (name, 0, 0)).collect();
        for pod in self.state.pods.values() {
            for volume in pod.volumes.values() {
                let name = volume.plugin.as_ref().map_or(UNKNOWN, |plugin| plugin.name());
                if let Some((_, desired, actual)) = counts.iter_mut().find(|(other, ..)| *other == name) {
                    *desired += u32::from(pod.desired.is_some());
                    *actual += u32::from(volume.mounted.is_some());
                }
            }
        }
        for (name, desired, actual) in counts {
            for (state, count) in [("desired_state_of_world", desired), ("actual_state_of_world", actual)] {
                metrics::gauge!("volume_manager_total_volumes", "plugin_name" => name, "state" => state).set(count);
            }
        }
    }

    fn prepare(&mut self, uid: String, name: String, ctx: &mut Context<Self>) {
        let pod = self.state.pods.get(&uid).and_then(|pod| pod.desired.clone());
        let Some(state) = self.state.volume(&uid, &name) else { return };
        state.next_attempt = None;
        let Some(pod) = pod else { return };
        let Some(volume) = needs::volumes(&pod).find(|volume| volume.name == name).cloned() else { return };
        let mut credentials = std::mem::take(&mut state.credentials);
        let span = state.span.take().unwrap_or_else(tracing::Span::none);
        let (dependencies, plugins) = (self.dependencies.clone(), self.plugins.clone());
        let work = async move {
            let (downward_values, objects) = (&dependencies.downward_values, &*dependencies.objects);
            let request = Request { pod: &pod, downward_values, objects, credentials: &mut credentials };
            (operation::prepare(&plugins, &volume, request).await, credentials)
        };
        let work = actix::fut::wrap_future(work.instrument(span));
        state.step = Step::Preparing(ctx.spawn(work.map(move |(prepared, credentials), manager: &mut Self, ctx| {
            if let Some(state) = manager.state.volume(&uid, &name) {
                state.credentials = credentials;
                match prepared {
                    Ok(prepared) => state.step = Step::Prepared(prepared),
                    Err(error) => manager.finish(&uid, &name, Err(error)),
                }
            }
            manager.reconcile(ctx);
        })));
    }

    fn set_up(&mut self, uid: String, name: String, ctx: &mut Context<Self>) {
        let Some(Step::Prepared(Prepared { persistent_volume, .. })) = self.state.volume(&uid, &name).map(|v| &v.step)
        else {
            return;
        };
        let persistent_volume = persistent_volume.clone();
        if self.state.is_busy(persistent_volume.as_deref()) {
            return;
        }
        let sharing = self.state.sharing(&uid, persistent_volume.as_deref());
        let Some(state) = self.state.volume(&uid, &name) else { return };
        let Step::Prepared(prepared) = std::mem::replace(&mut state.step, Step::SettingUp) else { return };
        (state.plugin, state.persistent_volume) = (Some(prepared.plugin.clone()), persistent_volume);
        let (root, pod_uid) = (self.dependencies.root.clone(), uid.clone());
        let work = blocking::run(move || prepared.set_up(&root, &pod_uid, sharing));
        ctx.spawn(work.into_actor(self).map(move |outcome, manager, ctx| {
            manager.finish(&uid, &name, outcome);
            manager.reconcile(ctx);
        }));
    }

    fn finish(&mut self, uid: &str, name: &str, outcome: Result<Mounted>) {
        let Some(pod) = self.state.pods.get_mut(uid) else { return };
        let Some(state) = pod.volumes.get_mut(name) else { return };
        state.error = outcome.as_ref().err().map(ToString::to_string);
        state.exceeds_limit =
            matches!(&outcome, Err(Error::Mount { cause, .. }) if matches!(**cause, Error::AttachLimit));
        match outcome {
            Ok(mounted) => {
                let should_notify = state.mounted.is_none() && pod.progress.receiver_count() == 0;
                state.record_success(mounted, Instant::now());
                if should_notify {
                    (self.dependencies.on_mounted)(uid);
                }
            }
            Err(error) => {
                state.record_failure(Instant::now());
                if state.exceeds_limit {
                    (self.dependencies.on_mounted)(uid);
                }
                if let Some(pod) = &pod.desired {
                    tracing::info!(%error, pod = view::formatted(pod), volume = name, "failed to set up volume");
                    self.dependencies.events.pod(pod, None, true, "FailedMount", error.to_string());
                }
            }
        }
    }

    /// Begins a teardown, unless an operation on one of the Pod's volumes has yet to finish.
    fn tear_down(&mut self, uid: String, ctx: &mut Context<Self>) {
        let Some(pod) = self.state.pods.get(&uid) else { return };
        let root = self.dependencies.root.clone();
        let mut releases = Vec::new();
        for (name, volume) in &pod.volumes {
            let persistent_volume = volume.persistent_volume.as_deref();
            if matches!(volume.step, Step::SettingUp) || self.state.is_busy(persistent_volume) {
                return;
            }
            if let Some(plugin) = &volume.plugin {
                let dir = root.plugin_dir(&uid, plugin.name()).join(name);
                releases.push((plugin.clone(), dir, self.state.sharing(&uid, persistent_volume)));
            }
        }
        if let Some(teardown) = self.state.pods.get_mut(&uid).and_then(|pod| pod.teardown.as_mut()) {
            teardown.running = true;
        }
        let pod_uid = uid.clone();
        let work = blocking::run(move || {
            releases.iter().try_for_each(|(plugin, dir, sharing)| {
                operation::timed(&**plugin, "volume_unmount", || plugin.tear_down(dir, *sharing))
            })?;
            root.tear_down(&pod_uid)
        });
        ctx.spawn(work.into_actor(self).map(move |outcome, manager, ctx| {
            manager.finish_teardown(&uid, outcome);
            manager.reconcile(ctx);
        }));
    }

    /// After a failure the Pod's volumes stay in the state for the caller's next attempt, but none counts as usable.
    fn finish_teardown(&mut self, uid: &str, outcome: Result<()>) {
        let Some(pod) = self.state.pods.get_mut(uid) else { return };
        pod.volumes.values_mut().for_each(|volume| volume.mounted = None);
        let outcome = outcome.map_err(|error| error.to_string());
        for waiter in pod.teardown.take().into_iter().flat_map(|teardown| teardown.waiters) {
            let _ = waiter.send(outcome.clone());
        }
        if outcome.is_ok() {
            self.state.pods.remove(uid);
        }
    }
}
