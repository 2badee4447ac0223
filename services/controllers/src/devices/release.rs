//! Removes the reservations of Pods that are done, frees the devices of unused claims, and deletes generated ones.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::resource::v1::ResourceClaim;
use serde_json::{Value, json};
use trireme_client::{
    Action, Change, Client, Controller, DeleteParams, Error, Object, ObjectKey, Patch, PatchParams, ReconcileError,
    Reconciler, Store,
};

use super::plan::{self, Release};
use crate::cluster::{BY_OWNER, Cluster};
use crate::common::effects::ignore_not_found;
use crate::common::owner;
use crate::slim::Pod;

/// A consumer that is not cached yet is checked again after this time, since the cache may never see it.
const RECHECK_DELAY: Duration = Duration::from_secs(5);

struct Releaser {
    client: Client,
    pods: Store<Pod>,
    claims: Store<ResourceClaim>,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (pods, claims) = (cluster.pods(), cluster.resource_claims());
    let cached = claims.store();
    let keys = move |pod: &Pod| {
        let owned = cached.by_index(BY_OWNER, pod.uid());
        super::claim_keys(pod).into_iter().chain(owned.iter().map(|claim| claim.key())).collect()
    };
    let controller = cluster.controller("resourceclaim-release").watch(&claims, |claim| vec![claim.key()]);
    let controller = controller.depends_on(&pods, move |change| match change {
        Change::Deleted(pod) => keys(pod),
        Change::Updated { old, new } if old.uid() != new.uid() => keys(old),
        Change::Added(pod) | Change::Updated { new: pod, .. } if plan::is_done(pod) => keys(pod),
        _ => Vec::new(),
    });
    (controller, Arc::new(Releaser { client: cluster.client.clone(), pods: pods.store(), claims: claims.store() }))
}

#[async_trait::async_trait]
impl Reconciler for Releaser {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(claim) = self.claims.get(key) else { return Ok(Action::Done) };
        let (mut departed, mut action) = (Vec::new(), Action::Done);
        for consumer in super::reserved_pods(&claim) {
            let mut pod = self.pods.find(&key.namespace, &consumer.name).filter(|pod| pod.uid() == consumer.uid);
            if pod.is_none() {
                // A lagging cache must not free the devices of a Pod that runs.
                let current = self.client.namespaced::<Pod>(&key.namespace).get_opt(&consumer.name).await?;
                pod = current.filter(|pod| pod.uid() == consumer.uid).map(Arc::new);
                if pod.is_some() {
                    action = Action::RequeueAfter(RECHECK_DELAY);
                }
            }
            if pod.is_none_or(|pod| plan::is_done(&pod)) {
                departed.push(consumer.uid.as_str());
            }
        }
        let owner = owner::controller_key::<Pod>(&*claim).and_then(|key| self.pods.get(&key));
        match self.execute(&claim, plan::release(&claim, &departed, owner.as_deref())).await {
            // The change that caused the conflict queues the claim again.
            Err(error) if error.is_conflict() => {}
            result => ignore_not_found(result)?,
        }
        Ok(action)
    }
}

impl Releaser {
    async fn execute(&self, claim: &ResourceClaim, release: Release) -> Result<(), Error> {
        let ObjectKey { namespace, name } = claim.key();
        let (api, params) = (self.client.namespaced::<ResourceClaim>(namespace), PatchParams::default());
        let mut version = claim.metadata.resource_version.clone();
        if let Some(consumers) = release.consumers {
            let mut status = json!({"reservedFor": consumers});
            if release.deallocate {
                status["allocation"] = Value::Null;
            }
            let patch = Patch::Merge(json!({"metadata": {"resourceVersion": version}, "status": status}));
            version = api.patch_status(&name, &params, &patch).await?.metadata.resource_version;
        }
        if let Some(finalizers) = release.finalizers {
            let patch = Patch::Merge(json!({"metadata": {"resourceVersion": version, "finalizers": finalizers}}));
            api.patch(&name, &params, &patch).await?;
        }
        if release.delete {
            api.delete(&name, &DeleteParams::uid(claim.uid())).await?;
        }
        Ok(())
    }
}
