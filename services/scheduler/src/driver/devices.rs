//! The informers of `resource.k8s.io`, which start only if the API server serves it, and the handler of their events.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt as _};
use k8s_openapi::api::resource::v1::{DeviceClass, DeviceTaintRule, ResourceClaim, ResourceSlice};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_stream::wrappers::WatchStream;
use trireme_client::{Change, Client, Error, Informer, ListParams, Tasks, Triggers, TypedResource};
use trireme_service::backoff::Backoff;

use super::Scheduler;
use crate::devices::DeviceEvent;
use crate::plugins::device_queueing_hint;

type Events = BoxStream<'static, (DeviceEvent, Triggers)>;

#[derive(Debug, Clone)]
pub(crate) struct DeviceInformers {
    client: Client,
    tasks: Tasks,
    claims: Optional<ResourceClaim>,
    slices: Optional<ResourceSlice>,
    classes: Optional<DeviceClass>,
    taint_rules: Optional<DeviceTaintRule>,
}

/// An informer that starts once its resource is known to be served.
#[derive(Debug, Clone)]
struct Optional<K> {
    informer: Arc<watch::Sender<Option<Informer<K>>>>,
    tag: fn(Change<K>) -> DeviceEvent,
}

impl DeviceInformers {
    pub(super) fn start(client: &Client, tasks: &Tasks) -> Self {
        let informers = Self {
            client: client.clone(),
            tasks: tasks.clone(),
            claims: Optional::new(DeviceEvent::Claim),
            slices: Optional::new(DeviceEvent::Slice),
            classes: Optional::new(DeviceEvent::Class),
            taint_rules: Optional::new(DeviceEvent::TaintRule),
        };
        // A standby keeps its cache current too.
        let standby = informers.clone();
        tasks.spawn("device-informers", async move { drop(standby.sync_to_latest().await) });
        informers
    }

    /// Starts the informers that are not running, and waits until all have reached the server's current revision. The
    /// error is the message for Pods with claims.
    pub(super) async fn sync_to_latest(&self) -> Result<(), String> {
        let (client, tasks) = (&self.client, &self.tasks);
        let (claims, slices, classes, taint_rules) = tokio::join!(
            self.claims.sync_to_latest(client, tasks),
            self.slices.sync_to_latest(client, tasks),
            self.classes.sync_to_latest(client, tasks),
            self.taint_rules.sync_to_latest(client, tasks),
        );
        // Older API servers have the group without DeviceTaintRules, and their RBAC then denies the request.
        let is_unserved = async || {
            let is_rules = |served: &trireme_client::ServedResource| served.resource.plural == "devicetaintrules";
            client.discover().await.is_ok_and(|discovery| !discovery.resources.iter().any(is_rules))
        };
        let taint_rules = match taint_rules {
            Err(error) if error.is_not_found() || is_unserved().await => Ok(()),
            result => result,
        };
        claims.and(slices).and(classes).and(taint_rules).map_err(|error| {
            format!(
                "dynamic resource allocation is unavailable until the scheduler restarts: resource.k8s.io/v1: {error}"
            )
        })
    }

    /// Waits until the claims up to this revision have been sent to the subscribers.
    pub(super) async fn claims_reached(&self, revision: i64) {
        if let Some(claims) = self.claims.get() {
            claims.reached(revision).await;
        }
    }

    /// An event for each object that exists.
    pub(super) fn list(&self) -> impl Iterator<Item = DeviceEvent> {
        [self.claims.list(), self.slices.list(), self.classes.list(), self.taint_rules.list()].into_iter().flatten()
    }

    /// Subscribes to all events, each with its cause.
    pub(super) fn events(&self) -> Events {
        let streams = [self.claims.events(), self.slices.events(), self.classes.events(), self.taint_rules.events()];
        // `select_all` may yield while events are waiting, and the actor would mistake that for having caught up.
        streams.into_iter().fold(stream::empty().boxed(), |merged, next| stream::select(merged, next).boxed())
    }
}

// === impl Optional ===

impl<K: TypedResource> Optional<K> {
    fn new(tag: fn(Change<K>) -> DeviceEvent) -> Self {
        Self { informer: Arc::new(watch::Sender::new(None)), tag }
    }

    fn get(&self) -> Option<Informer<K>> {
        self.informer.borrow().clone()
    }

    /// Fails if the resource is not served, or may not be read.
    async fn sync_to_latest(&self, client: &Client, tasks: &Tasks) -> Result<(), Error> {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        while let Err(error) = client.metadata(&K::resource(), "").list(&ListParams::default().limit(1)).await {
            if error.is_not_found() || error.is_forbidden() {
                return Err(error);
            }
            tracing::debug!(resource = K::resource().group_resource(), %error, "list failed");
            tokio::time::sleep(backoff.next_delay()).await;
        }
        self.informer.send_if_modified(|informer| {
            let is_new = informer.is_none();
            informer.get_or_insert_with(|| Informer::builder(client).start(tasks));
            is_new
        });
        if let Some(informer) = self.get() {
            informer.refresh().await;
        }
        Ok(())
    }

    fn list(&self) -> Vec<DeviceEvent> {
        let objects = self.get().map(|informer| informer.store().list()).unwrap_or_default();
        objects.into_iter().map(Change::Added).map(self.tag).collect()
    }

    fn events(&self) -> Events {
        let (started, tag) = (WatchStream::new(self.informer.subscribe()).flat_map(stream::iter).take(1), self.tag);
        let events = started.flat_map(|informer| informer.subscribe().into_stream());
        events.map(move |event| (tag(event.change), event.cause.into())).boxed()
    }
}

// === impl Scheduler ===

impl Scheduler {
    pub(super) fn on_device_event(&mut self, event: &DeviceEvent, triggers: &Triggers) {
        self.cache.devices_mut().apply(event);
        self.queue.requeue_on_event(triggers, Instant::now(), |plugins, pod| device_queueing_hint(plugins, pod, event));
        if matches!(event, DeviceEvent::Claim(_)) {
            self.check_permits();
        }
    }
}
