//! The Pod lifecycle event generator (PLEG): relists the runtime every second, and watches its events if it supports
//! them. Relists are rarer while no exit can go unnoticed: the runtime has no sandbox, or its events work.

use crate::cri::{Activity, Cri, names};
use crate::error::{Error, Result};
use crate::runtime_health::Condition;
use actix::{
    Actor, ActorContext as _, ActorFutureExt as _, AsyncContext as _, Context, Handler, Message, WrapFuture as _,
};
use async_trait::async_trait;
use futures::stream::BoxStream;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use tokio_stream::StreamExt as _;
use tonic::{Code, Status};
use trireme_proto::runtime::v1::{self as pb, ContainerEventResponse};
use trireme_service::actor::{self, Limits};

/// The UIDs of Pods that changed.
pub(crate) type ChangedPods = BTreeSet<String>;

const RELIST_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_RELIST_INTERVAL: Duration = Duration::from_secs(10);
/// The retry interval of a failed event stream.
const EVENT_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The time of the last successful relist.
pub(crate) type LastRelist = watch::Receiver<Option<Instant>>;

/// Relists the runtime periodically.
pub(crate) async fn relist(cri: Cri, changed: mpsc::Sender<ChangedPods>, last_relist: watch::Sender<Option<Instant>>) {
    let create = move || Relister {
        cri: cri.clone(),
        changed: changed.clone(),
        last_relist: last_relist.clone(),
        previous: Snapshot::new(),
        last_started: None,
    };
    actor::spawn("pleg", create, Limits::default()).stopped().await;
}

/// The Pod UID and the state of each sandbox and container, by ID.
type Snapshot = HashMap<String, (String, i32)>;

/// The actor that compares each relist with the previous one. Its first relist reports every Pod, which covers the
/// containers that exited while it was restarting.
struct Relister {
    cri: Cri,
    changed: mpsc::Sender<ChangedPods>,
    last_relist: watch::Sender<Option<Instant>>,
    previous: Snapshot,
    last_started: Option<Instant>,
}

#[derive(Message)]
#[rtype(result = "()")]
struct Relist;

impl Actor for Relister {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.notify(Relist);
    }
}

impl Handler<Relist> for Relister {
    type Result = ();

    fn handle(&mut self, _: Relist, ctx: &mut Context<Self>) {
        let (cri, changed) = (self.cri.clone(), self.changed.clone());
        let started = Instant::now();
        if let Some(last) = self.last_started.replace(started) {
            metrics::histogram!("kubelet_pleg_relist_interval_seconds").record(started - last);
        }
        let relist = async move {
            let outcome = (snapshot(&cri).await, changed.reserve_owned().await);
            metrics::histogram!("kubelet_pleg_relist_duration_seconds").record(started.elapsed());
            outcome
        };
        ctx.wait(relist.into_actor(self).map(move |outcome, relister, ctx| match outcome {
            (Ok(current), Ok(permit)) => {
                relister.last_relist.send_replace(Some(Instant::now()));
                let changes = difference(&relister.previous, &current);
                relister.previous = current;
                if !changes.is_empty() {
                    permit.send(changes);
                }
                let due = next_relist(relister.cri.activity.clone(), relister.previous.is_empty(), started.into());
                ctx.spawn(due.into_actor(relister).map(|(), _, ctx| ctx.notify(Relist)));
            }
            (Err(error), Ok(_)) => {
                tracing::warn!(%error, "failed to relist containers");
                ctx.notify_later(Relist, RELIST_INTERVAL);
            }
            (_, Err(_closed)) => ctx.stop(),
        }));
    }
}

/// Waits until the relist after a successful one is due.
async fn next_relist(activity: Arc<Activity>, is_empty: bool, started: tokio::time::Instant) {
    if is_empty || activity.has_events.load(Ordering::Relaxed) {
        let _unchanged = tokio::time::timeout_at(started + IDLE_RELIST_INTERVAL, activity.changed.notified()).await;
    }
    tokio::time::sleep_until(started + RELIST_INTERVAL).await;
}

async fn snapshot(cri: &Cri) -> Result<Snapshot> {
    let (sandboxes, containers) = tokio::try_join!(cri.list_pod_sandboxes(None), cri.list_containers(None))?;
    record_counts(&sandboxes, &containers);
    let pod_uid = |labels: HashMap<String, String>| labels.get(names::POD_UID).cloned().unwrap_or_default();
    let sandboxes = sandboxes.into_iter().map(|item| (item.id, (pod_uid(item.labels), item.state)));
    let containers = containers.into_iter().map(|item| (item.id, (pod_uid(item.labels), item.state)));
    Ok(sandboxes.chain(containers).collect())
}

fn record_counts(sandboxes: &[pb::PodSandbox], containers: &[pb::Container]) {
    use pb::ContainerState::{ContainerCreated, ContainerExited, ContainerRunning, ContainerUnknown};
    let ready = sandboxes.iter().filter(|sandbox| sandbox.state() == pb::PodSandboxState::SandboxReady);
    let pods: BTreeSet<_> = ready.filter_map(|sandbox| sandbox.labels.get(names::POD_UID)).collect();
    metrics::gauge!("kubelet_running_pods").set(pods.len() as f64);
    let states = [
        (ContainerCreated, "created"),
        (ContainerRunning, "running"),
        (ContainerExited, "exited"),
        (ContainerUnknown, "unknown"),
    ];
    for (state, name) in states {
        let count = containers.iter().filter(|container| container.state() == state).count();
        metrics::gauge!("kubelet_running_containers", "container_state" => name).set(count as f64);
    }
}

fn difference(before: &Snapshot, after: &Snapshot) -> ChangedPods {
    let new = after.iter().filter(|(id, state)| before.get(*id) != Some(*state));
    let removed = before.iter().filter(|(id, _)| !after.contains_key(*id));
    new.chain(removed).map(|(_, (uid, _))| uid.clone()).filter(|uid| !uid.is_empty()).collect()
}

/// A runtime that may have an event stream.
#[async_trait]
pub(crate) trait EventSource: Send + Sync {
    /// Whether the runtime's version may support container events.
    async fn may_tell(&self) -> Result<bool>;
    /// Subscribes to container events.
    async fn events(&self) -> Result<BoxStream<'static, Result<ContainerEventResponse>>>;
}

#[async_trait]
impl EventSource for Cri {
    async fn may_tell(&self) -> Result<bool> {
        Ok(self.version().await?.may_support_events())
    }

    async fn events(&self) -> Result<BoxStream<'static, Result<ContainerEventResponse>>> {
        let call = "GetContainerEvents";
        let events = self.container_events().await?;
        let stream = OpenStream(self.activity.clone());
        Ok(Box::pin(events.map(move |event| {
            stream.report(event.is_ok());
            event.map_err(|status| Error::Cri { call, status: Box::new(status) })
        })))
    }
}

/// Reports whether a stream of events works, until it is dropped.
struct OpenStream(Arc<Activity>);

impl OpenStream {
    fn report(&self, has_events: bool) {
        self.0.has_events.store(has_events, Ordering::Relaxed);
        self.0.changed.notify_one();
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.report(false);
    }
}

/// Follows the runtime's events. A runtime without events is checked again only after an outage, since it may have been
/// upgraded.
pub(crate) async fn listen(
    runtime: impl EventSource,
    changed: mpsc::Sender<ChangedPods>,
    mut condition: watch::Receiver<Condition>,
) {
    loop {
        if condition.wait_for(|current| current.runtime.is_ok()).await.is_err() {
            return;
        }
        match forward_events(&runtime, &changed).await {
            Ok(()) if changed.is_closed() => return,
            Ok(()) => tokio::time::sleep(RELIST_INTERVAL).await,
            Err(Error::Cri { status, .. }) if status.code() == Code::Unimplemented => {
                tracing::debug!("runtime has no container events; relisting every second");
                if condition.wait_for(|current| current.runtime.is_err()).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                tracing::debug!(%error, "failed to watch container events; relisting every second");
                tokio::time::sleep(EVENT_RETRY_DELAY).await;
            }
        }
    }
}

/// Forwards events until the stream ends, which is not an error, or the receiver is dropped.
async fn forward_events(runtime: &impl EventSource, changed: &mpsc::Sender<ChangedPods>) -> Result<()> {
    if !runtime.may_tell().await? {
        let status = Box::new(Status::unimplemented("the runtime is too old to support events"));
        return Err(Error::Cri { call: "GetContainerEvents", status });
    }
    let mut events = runtime.events().await?;
    while let Some(event) = events.next().await {
        let event = match event {
            Ok(event) => event,
            Err(Error::Cri { status, .. }) if status.code() != Code::Unimplemented => return Ok(()),
            Err(error) => return Err(error),
        };
        let pod_uid = event.pod_sandbox_status.and_then(|status| status.metadata).map(|meta| meta.uid);
        if let Some(uid) = pod_uid.filter(|uid| !uid.is_empty())
            && changed.send(ChangedPods::from([uid])).await.is_err()
        {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_pods_are_reported() {
        let map = |entries: &[(&str, &str, i32)]| {
            entries.iter().map(|(id, uid, state)| ((*id).to_owned(), ((*uid).to_owned(), *state))).collect()
        };
        let before = map(&[("1", "a", 0), ("2", "b", 1), ("3", "c", 1)]);
        let after = map(&[("1", "a", 0), ("2", "b", 2), ("4", "d", 0)]);
        assert_eq!(difference(&before, &after), ChangedPods::from(["b".into(), "c".into(), "d".into()]));
    }

    /// A runtime without events: it either returns `Unimplemented` or is known to be too old. Records its calls.
    struct NoEvents {
        too_old: bool,
        calls: mpsc::UnboundedSender<&'static str>,
    }

    #[async_trait]
    impl EventSource for NoEvents {
        async fn may_tell(&self) -> Result<bool> {
            let _ = self.calls.send("version");
            Ok(!self.too_old)
        }

        async fn events(&self) -> Result<BoxStream<'static, Result<ContainerEventResponse>>> {
            let _ = self.calls.send("events");
            Err(Error::Cri { call: "GetContainerEvents", status: Box::new(Status::unimplemented("unknown method")) })
        }
    }

    /// The calls that the runtime receives at startup and after an outage.
    async fn calls(too_old: bool, count: usize) -> Vec<&'static str> {
        let healthy = Condition { runtime: Ok(()), network: Ok(()) };
        let (condition_tx, condition) = watch::channel(Condition::default());
        let (changed, _changes) = mpsc::channel(1);
        let (calls, mut calls_rx) = mpsc::unbounded_channel();
        let task = tokio::spawn(listen(NoEvents { too_old, calls }, changed, condition));
        let mut received = Vec::new();
        let scenario = async {
            condition_tx.send_replace(healthy.clone());
            while received.len() < count {
                received.push(calls_rx.recv().await.unwrap());
            }
            while received.len() < 2 * count {
                condition_tx.send_replace(Condition::default());
                tokio::task::yield_now().await;
                condition_tx.send_replace(healthy.clone());
                tokio::task::yield_now().await;
                received.extend(calls_rx.try_recv());
            }
        };
        tokio::time::timeout(Duration::from_secs(20), scenario).await.unwrap();
        task.abort();
        received
    }

    /// containerd logs an error for each unsupported event request.
    #[tokio::test]
    async fn event_support_is_checked_again_after_an_outage() {
        assert_eq!(calls(false, 2).await, ["version", "events", "version", "events"]);
        assert_eq!(calls(true, 1).await, ["version", "version"]);
    }

    #[tokio::test(start_paused = true)]
    async fn relists_are_rare_only_while_no_exit_can_go_unnoticed() {
        let activity = Arc::new(Activity::default());
        let seconds = async |is_empty| {
            let started = tokio::time::Instant::now();
            next_relist(activity.clone(), is_empty, started).await;
            started.elapsed().as_secs()
        };
        assert_eq!([seconds(false).await, seconds(true).await], [1, 10]);
        let stream = OpenStream(activity.clone());
        assert_eq!(seconds(false).await, 1, "the stream has delivered nothing");
        stream.report(true);
        assert_eq!([seconds(false).await, seconds(false).await], [1, 10]);
        let end_stream = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            drop(stream);
        };
        assert_eq!([tokio::join!(seconds(false), end_stream).0, seconds(false).await], [3, 1]);
    }
}
