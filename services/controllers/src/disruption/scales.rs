//! Sums the desired replicas of the controllers that own a set of Pods.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::ReplicationController;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use trireme_client::{Client, Object, ReconcileError, Store, TypedResource};

use crate::common::owner;
use crate::slim::Pod;

pub(super) struct Scales {
    pub(super) client: Client,
    pub(super) deployments: Store<Deployment>,
    pub(super) replica_sets: Store<ReplicaSet>,
    pub(super) stateful_sets: Store<StatefulSet>,
    pub(super) replication_controllers: Store<ReplicationController>,
}

impl Scales {
    /// The total scale of the Pods' controllers. Pods without a controller are not counted.
    pub(super) async fn expected_pods(&self, pods: &[Arc<Pod>]) -> Result<i32, ReconcileError> {
        let (mut seen, mut scales) = (HashSet::new(), HashMap::new());
        for pod in pods {
            let Some(reference) = owner::controller_of(&pod.metadata).filter(|owner| seen.insert(&owner.uid)) else {
                continue;
            };
            let (uid, replicas) = match self.cached_scale(pod) {
                Some(scale) => scale,
                None => (reference.uid.clone(), self.fetch_scale(pod, reference).await?),
            };
            scales.insert(uid, replicas);
        }
        Ok(scales.into_values().fold(0, i32::saturating_add))
    }

    /// The UID and scale of a built-in controller. All ReplicaSets of a Deployment count as the Deployment.
    fn cached_scale(&self, pod: &Pod) -> Option<(String, i32)> {
        let scale = |uid: &str, replicas: Option<i32>| Some((uid.to_owned(), replicas?));
        if let Some(set) = controller_in(&self.replica_sets, pod) {
            return match controller_in(&self.deployments, &*set) {
                Some(deployment) => scale(deployment.uid(), deployment.spec.replicas),
                None => scale(set.uid(), set.spec.replicas),
            };
        }
        if let Some(set) = controller_in(&self.stateful_sets, pod) {
            return scale(set.uid(), set.spec.replicas);
        }
        let controller = controller_in(&self.replication_controllers, pod)?;
        scale(controller.uid(), controller.spec.as_ref()?.replicas)
    }

    async fn fetch_scale(&self, pod: &Pod, owner: &OwnerReference) -> Result<i32, ReconcileError> {
        let key = pod.key();
        let resource = crate::common::scalable::resource(&self.client, &owner.api_version, &owner.kind).await?;
        match self.client.dynamic(&resource, &key.namespace).get_subresource(&owner.name, "scale").await {
            Ok(scale) if scale["metadata"]["uid"] == *owner.uid => {
                Ok(scale["spec"]["replicas"].as_i64().and_then(|n| n.try_into().ok()).unwrap_or(0))
            }
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => Err(ReconcileError::other(format!("found no controllers for pod {:?}", key.name))),
        }
    }
}

fn controller_in<O: TypedResource>(owners: &Store<O>, object: &impl Object) -> Option<Arc<O>> {
    owners.get(&owner::controller_key::<O>(object)?).filter(|found| owner::is_controlled_by(object.meta(), found.uid()))
}
