//! Attaches CSI volumes to the nodes of the Pods that use them, and detaches them afterwards.
//!
//! The controller writes VolumeAttachments, which the driver's attacher acts on, and each Node's `volumesAttached`,
//! which allows its kubelet to mount. The queue key is the PersistentVolume, so concurrent reconciles cannot attach one
//! volume to two nodes.

mod consumer;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{AttachedVolume, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;
use trireme_client::{
    Action, ApiResource, Client, Clock, Controller, DeleteParams, Error, EventRecorder, Informer, Object, ObjectKey,
    Patch, PatchParams, PostParams, ReconcileError, Reconciler, Store, csi, storage,
};

use crate::cluster::Cluster;
use crate::common::effects::ignore_not_found;
use crate::volumes::claim_key;
use consumer::Consumer;
use plan::{Step, Volume};

pub(crate) const NAME: &str = "persistentvolume-attach-detach";
const BY_CLAIM: &str = "claim";
const BY_NODE: &str = "node";
const BY_VOLUME: &str = "volume";

struct Attachments {
    client: Client,
    events: EventRecorder,
    clock: Clock,
    volumes: Store<PersistentVolume>,
    claims: Store<PersistentVolumeClaim>,
    consumers: Store<Consumer>,
    nodes: Store<Node>,
    drivers: Store<CSIDriver>,
    attachments: Store<VolumeAttachment>,
    /// When each volume was first seen as unneeded, by node. A new leader restarts these timers, and so waits longer.
    unwanted_since: Mutex<HashMap<String, BTreeMap<String, Instant>>>,
}

/// Starts the controller once a volume of an external driver exists. Until then the leader need not watch every Pod.
pub(crate) async fn run(cluster: Cluster, workers: usize) {
    let volumes = cluster.volumes();
    let mut changes = volumes.subscribe();
    while changes.recv().await.is_some_and(|event| Volume::of(event.change.object()).is_none()) {}
    drop(changes);
    let (controller, reconciler) = controller(&cluster, &volumes);
    controller.run(workers, reconciler).await;
}

fn volume_of(attachment: &VolumeAttachment) -> Option<&str> {
    attachment.spec.source.persistent_volume_name.as_deref()
}

fn controller(cluster: &Cluster, volumes: &Informer<PersistentVolume>) -> (Controller, Arc<dyn Reconciler>) {
    let (claims, nodes) = (cluster.all_claims(), cluster.nodes());
    let drivers = cluster.leader_informer::<CSIDriver>(&ApiResource::of::<CSIDriver>(), |all| all);
    let attachments = cluster.leader_informer::<VolumeAttachment>(&ApiResource::of::<VolumeAttachment>(), |all| {
        all.index(BY_VOLUME, |attachment| volume_of(attachment).map(str::to_owned).into_iter().collect())
            .index(BY_NODE, |attachment| vec![attachment.spec.node_name.clone()])
    });
    let consumers = cluster.leader_informer::<Consumer>(&ApiResource::of::<Pod>(), |all| {
        all.fields(consumer::SELECTOR)
            .transform(Consumer::strip)
            .filter(|pod| pod.claims().next().is_some())
            .index(BY_CLAIM, |pod| pod.claims().map(|claim| claim.key.to_string()).collect())
            .index(BY_NODE, |pod| vec![pod.node().to_owned()])
    });
    let reconciler = Arc::new(Attachments {
        client: cluster.client.clone(),
        events: cluster.event_recorder("attachdetach-controller"),
        clock: cluster.clock.clone(),
        volumes: volumes.store(),
        claims: claims.store(),
        consumers: consumers.store(),
        nodes: nodes.store(),
        drivers: drivers.store(),
        attachments: attachments.store(),
        unwanted_since: Mutex::default(),
    });
    let [for_pods, for_nodes, for_drivers] = [(); 3].map(|()| reconciler.clone());
    let controller = cluster
        .leader_controller(NAME)
        .watch(volumes, |volume| Volume::of(volume).map(|_| volume.key()).into_iter().collect())
        .watch(&attachments, |attachment| volume_of(attachment).map(ObjectKey::cluster).into_iter().collect())
        .watch(&consumers, move |pod| for_pods.keys_of_pod(pod))
        .depends_on(&claims, |change| {
            storage::volume_name(change.object()).map(ObjectKey::cluster).into_iter().collect()
        })
        .depends_on(&nodes, move |change| for_nodes.keys_of_node(&change.object().key().name))
        .depends_on(&drivers, move |change| for_drivers.keys_of_driver(&change.object().key().name));
    (controller, reconciler)
}

#[async_trait::async_trait]
impl Reconciler for Attachments {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let stored = self.volumes.get(key);
        let Some(volume) = stored.as_deref().and_then(Volume::of) else {
            self.unwanted_since.lock().remove(&key.name);
            return Ok(Action::Done);
        };
        let is_attachable = csi::requires_attachment(self.drivers.find("", &volume.source.driver).as_deref());
        let consumers = stored.as_deref().filter(|_| is_attachable).map(|pv| self.consumers_of(pv));
        let observed = plan::Observed {
            consumers: consumers.unwrap_or_default(),
            attachments: self.attachments.by_index(BY_VOLUME, &key.name),
            nodes: &self.nodes,
        };
        let unwanted_since = self.unwanted_since.lock().get(&key.name).cloned().unwrap_or_default();
        let plan = plan::plan(&volume, &observed, &unwanted_since, self.clock.monotonic());
        self.unwanted_since.lock().insert(key.name.clone(), plan.detach_requested_at);
        for step in plan.steps {
            self.execute(&volume, step).await?;
        }
        Ok(plan.recheck.map_or(Action::Done, Action::RequeueAfter))
    }
}

impl Attachments {
    fn keys_of_pod(&self, pod: &Consumer) -> Vec<ObjectKey> {
        let claims = pod.claims().filter_map(|claim| self.claims.get(&claim.key));
        claims.filter_map(|claim| storage::volume_name(&claim).map(ObjectKey::cluster)).collect()
    }

    fn keys_of_node(&self, node: &str) -> Vec<ObjectKey> {
        let attachments = self.attachments.by_index(BY_NODE, node);
        let attached = attachments.iter().filter_map(|attachment| volume_of(attachment).map(ObjectKey::cluster));
        attached.chain(self.consumers.by_index(BY_NODE, node).iter().flat_map(|pod| self.keys_of_pod(pod))).collect()
    }

    fn keys_of_driver(&self, driver: &str) -> Vec<ObjectKey> {
        let uses_driver =
            |volume: &PersistentVolume| Volume::of(volume).is_some_and(|volume| volume.source.driver == driver);
        self.volumes.list().iter().filter(|volume| uses_driver(volume)).map(|volume| volume.key()).collect()
    }

    /// The Pods that use the claim which is bound to this volume.
    fn consumers_of(&self, volume: &PersistentVolume) -> Vec<Arc<Consumer>> {
        let claim = claim_key(volume).and_then(|key| self.claims.get(&key));
        let is_bound = |claim: &Arc<PersistentVolumeClaim>| {
            storage::refers_to(volume, claim) && storage::volume_name(claim) == volume.metadata.name.as_deref()
        };
        let Some(claim) = claim.filter(is_bound) else { return Vec::new() };
        let mut pods = self.consumers.by_index(BY_CLAIM, &claim.key().to_string());
        pods.retain(|pod| pod.may_use(&claim));
        pods
    }

    async fn execute(&self, volume: &Volume<'_>, step: Step) -> Result<(), Error> {
        let attachments = self.client.api::<VolumeAttachment>();
        match step {
            Step::Attach { node } => {
                attachments.create(&PostParams::default(), &volume.attachment(&node)).await.map(drop)
            }
            Step::Detach { attachment } => {
                let precondition = DeleteParams::uid(attachment.uid());
                ignore_not_found(attachments.delete(&attachment.key().name, &precondition).await)
            }
            Step::SetAttached { node, is_attached } => self.set_attached(&node, volume, is_attached).await,
            Step::Event { pod, event } => {
                event.record_for(&self.events, pod.reference());
                Ok(())
            }
        }
    }

    /// Fails with a conflict if the Node has changed since the plan saw it, for example by starting to use the volume.
    async fn set_attached(&self, node: &Node, volume: &Volume<'_>, is_attached: bool) -> Result<(), Error> {
        let name = volume.unique_name();
        let mut attached = node.status.as_ref().and_then(|status| status.volumes_attached.clone()).unwrap_or_default();
        attached.retain(|other| other.name != name);
        attached.extend(is_attached.then(|| AttachedVolume { name, device_path: String::new() }));
        let patch = Patch::Merge(json!({
            "metadata": {"resourceVersion": node.metadata.resource_version},
            "status": {"volumesAttached": (!attached.is_empty()).then_some(attached)},
        }));
        ignore_not_found(
            self.client.api::<Node>().patch_status(&node.key().name, &PatchParams::default(), &patch).await,
        )
    }
}
