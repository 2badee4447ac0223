//! Protects PersistentVolumeClaims that a scheduled Pod uses.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use trireme_client::{
    Action, Change, Client, Controller, ListParams, Object, ObjectKey, ReconcileError, Reconciler, Store,
};

use super::{FinalizerAction, needs_update, plan, write};
use crate::cluster::{Cluster, PODS_BY_CLAIM};
use crate::common::{owner, pods};
use crate::slim::Pod;

const NAME: &str = "persistentvolumeclaim-protection";
const FINALIZER: &str = "kubernetes.io/pvc-protection";

struct Claims {
    client: Client,
    claims: Store<PersistentVolumeClaim>,
    pods: Store<Pod>,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (claims, pods) = (cluster.claims(), cluster.pods());
    let controller = cluster
        .controller(NAME)
        .watch(&claims, |claim| if needs_update(claim, FINALIZER) { vec![claim.key()] } else { Vec::new() })
        .watch_changes(&pods, released_claims);
    let reconciler = Claims { client: cluster.client.clone(), claims: claims.store(), pods: pods.store() };
    (controller, Arc::new(reconciler))
}

/// The claims that a Pod's change may have released.
fn released_claims(change: &Change<Pod>) -> Vec<ObjectKey> {
    let stopped = match change {
        Change::Added(_) => return Vec::new(),
        Change::Deleted(pod) => pod,
        // It was replaced by a Pod of the same name.
        Change::Updated { old, new } if old.uid() != new.uid() => old,
        Change::Updated { new, .. } if is_shut_down(new) => new,
        Change::Updated { .. } => return Vec::new(),
    };
    pods::claims(stopped).map(|claim| claim.key).collect()
}

/// Whether the kubelet has finished with the Pod or it was force-deleted, so that only its finalizers remain.
fn is_shut_down(pod: &Pod) -> bool {
    pod.is_deleting() && pod.metadata.deletion_grace_period_seconds == Some(0)
}

/// Whether the Pod protects the claim. An unscheduled Pod does not, since a kubelet starts no Pod with a deleted claim.
/// A terminated one does until it is removed, unless it is shut down and owns the claim, whose deletion it may be
/// waiting for.
fn uses(pod: &Pod, claim: &PersistentVolumeClaim) -> bool {
    let is_scheduled = pod.spec.as_ref().and_then(|s| s.node_name.as_ref()).is_some_and(|node| !node.is_empty());
    let key = claim.key();
    let is_protected =
        |ephemeral: bool| !ephemeral || (!is_shut_down(pod) && owner::is_controlled_by(&claim.metadata, pod.uid()));
    is_scheduled && pods::claims(pod).any(|claim_ref| claim_ref.key == key && is_protected(claim_ref.ephemeral))
}

#[async_trait::async_trait]
impl Reconciler for Claims {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(claim) = self.claims.get(key) else { return Ok(Action::Done) };
        let cached_pods = self.pods.by_index(PODS_BY_CLAIM, &key.to_string());
        let Some(action) = plan(&*claim, FINALIZER, || cached_pods.iter().any(|pod| uses(pod, &claim))) else {
            return Ok(Action::Done);
        };
        if action == FinalizerAction::Remove {
            // The informer may lack a Pod that was just scheduled, so confirm with the API server.
            let live_pods = self.client.namespaced::<Pod>(&key.namespace).list(&ListParams::default()).await?;
            if live_pods.items.iter().any(|pod| uses(pod, &claim)) {
                // Its deletion will queue the claim again.
                return Ok(Action::Done);
            }
        }
        write(&self.client.namespaced(&key.namespace), &*claim, FINALIZER, action).await?;
        Ok(Action::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn claim(name: &str, owner: Option<&str>) -> PersistentVolumeClaim {
        let owners = owner
            .map(|uid| json!([{"apiVersion": "v1", "kind": "Pod", "name": "web", "uid": uid, "controller": true}]));
        serde_json::from_value(json!({"metadata": {"name": name, "namespace": "ns", "ownerReferences": owners}}))
            .unwrap()
    }

    fn pod(uid: &str, node: &str, phase: &str, volume: &Value) -> Pod {
        let mut data = json!({"name": "data"});
        data.as_object_mut().unwrap().extend(volume.as_object().unwrap().clone());
        serde_json::from_value(json!({
            "metadata": {"name": "web", "namespace": "ns", "uid": uid},
            "spec": {"nodeName": node, "containers": [], "volumes": [{"name": "token", "emptyDir": {}}, data]},
            "status": {"phase": phase},
        }))
        .unwrap()
    }

    fn shut_down(mut pod: Pod, grace: i64) -> Pod {
        pod.metadata.deletion_timestamp =
            Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(jiff::Timestamp::UNIX_EPOCH));
        pod.metadata.deletion_grace_period_seconds = Some(grace);
        pod
    }

    #[test]
    fn scheduled_pod_uses_the_claims_it_references() {
        let source = json!({"persistentVolumeClaim": {"claimName": "db"}});
        let db = claim("db", None);
        assert!(uses(&pod("u", "n1", "Running", &source), &db));
        assert!(!uses(&pod("u", "", "Pending", &source), &db), "an unscheduled Pod does not protect the claim");
        assert!(!uses(&pod("u", "n1", "Running", &source), &claim("other", None)));
        let other_namespace = PersistentVolumeClaim {
            metadata: k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta {
                namespace: Some("other".into()),
                ..db.metadata.clone()
            },
            ..db.clone()
        };
        assert!(!uses(&pod("u", "n1", "Running", &source), &other_namespace));
        // As upstream, a finished Pod counts until it is removed.
        assert!(uses(&pod("u", "n1", "Succeeded", &source), &db));
        assert!(uses(&shut_down(pod("u", "n1", "Running", &source), 0), &db));
    }

    #[test]
    fn an_ephemeral_claim_is_protected_until_its_pod_is_shut_down() {
        let ephemeral = json!({"ephemeral": {"volumeClaimTemplate": {"spec": {}}}});
        let running = pod("u", "n1", "Running", &ephemeral);
        assert!(uses(&running, &claim("web-data", Some("u"))));
        assert!(!uses(&running, &claim("web-data", Some("v"))), "owned by another Pod of the same name");
        assert!(!uses(&running, &claim("web-data", None)), "not owned by any Pod");
        assert!(uses(&shut_down(running.clone(), 30), &claim("web-data", Some("u"))));
        assert!(!uses(&shut_down(running, 0), &claim("web-data", Some("u"))));
    }

    #[test]
    fn pod_termination_enqueues_its_claims() {
        let source = json!({"persistentVolumeClaim": {"claimName": "db"}});
        let pod_with = |uid: &str| Arc::new(pod(uid, "n1", "Running", &source));
        let db = [ObjectKey::new("ns", "db")];
        assert_eq!(released_claims(&Change::Deleted(pod_with("u"))), db);
        assert_eq!(released_claims(&Change::Updated { old: pod_with("u"), new: pod_with("v") }), db);
        let terminated = Arc::new(shut_down((*pod_with("u")).clone(), 0));
        assert_eq!(released_claims(&Change::Updated { old: pod_with("u"), new: terminated }), db);
        assert!(released_claims(&Change::Updated { old: pod_with("u"), new: pod_with("u") }).is_empty());
        assert!(released_claims(&Change::Added(pod_with("u"))).is_empty());
    }
}
