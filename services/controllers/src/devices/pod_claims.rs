//! Creates a Pod's ResourceClaims from their templates, and reserves its claims if it bypassed the scheduler.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PodResourceClaim;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimTemplate};
use serde_json::json;
use trireme_client::{
    Action, Client, Controller, EventRecorder, EventType, Object, ObjectKey, Patch, PatchParams, PostParams,
    ReconcileError, Reconciler, Store,
};

use super::plan;
use crate::cluster::{BY_OWNER, Cluster, PODS_BY_RESOURCE_CLAIM};
use crate::common::effects::ignore_not_found;
use crate::common::{owner, pods};
use crate::slim::Pod;

struct PodClaims {
    client: Client,
    events: EventRecorder,
    pods: Store<Pod>,
    claims: Store<ResourceClaim>,
    templates: Store<ResourceClaimTemplate>,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (pods, claims, templates) = (cluster.pods(), cluster.resource_claims(), cluster.resource_claim_templates());
    let (by_claim, by_namespace) = (pods.store(), pods.store());
    let controller = cluster
        .controller("resourceclaim")
        .watch(&pods, key_if_claiming)
        .depends_on(&claims, move |change| {
            let users = by_claim.by_index(PODS_BY_RESOURCE_CLAIM, &change.object().key().to_string());
            users.iter().flat_map(|pod| key_if_claiming(pod)).collect()
        })
        .depends_on(&templates, move |change| {
            let ObjectKey { namespace, name } = change.object().key();
            let uses =
                |pod: &Pod| plan::entries(pod).iter().any(|it| it.resource_claim_template_name.as_ref() == Some(&name));
            by_namespace.scan_namespace(&namespace).filter(|pod| uses(pod)).map(|pod| pod.key()).collect()
        });
    let reconciler = PodClaims {
        client: cluster.client.clone(),
        events: cluster.event_recorder("resource_claim"),
        pods: pods.store(),
        claims: claims.store(),
        templates: templates.store(),
    };
    (controller, Arc::new(reconciler))
}

fn key_if_claiming(pod: &Pod) -> Vec<ObjectKey> {
    if plan::entries(pod).is_empty() || !pods::is_active(pod) { Vec::new() } else { vec![pod.key()] }
}

#[async_trait::async_trait]
impl Reconciler for PodClaims {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(pod) = self.pods.get(key).filter(|pod| pods::is_active(pod)) else { return Ok(Action::Done) };
        let mut statuses = Vec::new();
        for entry in plan::entries(&pod) {
            let generated = self.ensure(&pod, entry).await.inspect_err(|error| {
                let message = format!("PodResourceClaim {}: {error}", entry.name);
                self.events.event(&*pod, EventType::Warning, "FailedResourceClaimCreation", message);
            });
            // The creation of a missing template queues the Pod again.
            if let Err(ReconcileError::Other(_)) = generated {
                return Ok(Action::Done);
            }
            statuses.extend(generated?.map(|name| json!({"name": entry.name, "resourceClaimName": name})));
        }
        if statuses.is_empty() {
            return self.reserve(&pod).await.map(|()| Action::Done);
        }
        let patch = json!({"metadata": {"uid": pod.uid()}, "status": {"resourceClaimStatuses": statuses}});
        let api = self.client.namespaced::<Pod>(&key.namespace);
        ignore_not_found(api.patch_status(&key.name, &PatchParams::default(), &Patch::Strategic(patch)).await)?;
        Ok(Action::Done)
    }
}

impl PodClaims {
    /// Generates an entry's claim unless it exists. Returns its name if the Pod's status lacks it.
    async fn ensure(&self, pod: &Pod, entry: &PodResourceClaim) -> Result<Option<String>, ReconcileError> {
        let Some(template) = &entry.resource_claim_template_name else { return Ok(None) };
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let api = self.client.namespaced::<ResourceClaim>(namespace);
        let is_own = |claim: &ResourceClaim| owner::is_controlled_by(&claim.metadata, pod.uid());
        match plan::claim_name(pod, entry) {
            Some(None) => return Ok(None),
            Some(Some(name)) => {
                // The cache of claims may lag behind that of Pods.
                let is_cached = self.claims.find(namespace, name).is_some_and(|claim| is_own(&claim));
                if is_cached || api.get_opt(name).await?.is_some_and(|claim| is_own(&claim)) {
                    return Ok(None);
                }
            }
            None => {}
        }
        let owned = self.claims.by_index(BY_OWNER, pod.uid());
        let earlier = owned
            .iter()
            .find(|it| it.metadata.namespace == pod.metadata.namespace && plan::is_generated_for(it, entry));
        if let Some(claim) = earlier {
            return Ok(Some(claim.key().name));
        }
        let missing = || ReconcileError::other(format!("resource claim template {template:?}: not found"));
        let template = self.templates.find(namespace, template).ok_or_else(missing)?;
        Ok(api.create(&PostParams::default(), &plan::generate(pod, entry, &template)).await?.metadata.name)
    }

    async fn reserve(&self, pod: &Pod) -> Result<(), ReconcileError> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        for entry in plan::entries(pod) {
            let Some(name) = plan::claim_name(pod, entry).flatten() else { continue };
            let Some(claim) = self.claims.find(namespace, name) else { continue };
            let Some(consumers) = plan::reserve(pod, &claim) else { continue };
            let metadata = json!({"resourceVersion": claim.metadata.resource_version});
            let patch = Patch::Merge(json!({"metadata": metadata, "status": {"reservedFor": consumers}}));
            match self
                .client
                .namespaced::<ResourceClaim>(namespace)
                .patch_status(name, &PatchParams::default(), &patch)
                .await
            {
                // Usually the scheduler's reservation has yet to reach the cache. That change queues the Pod again.
                Err(error) if error.is_conflict() => {}
                result => ignore_not_found(result)?,
            }
        }
        Ok(())
    }
}
