//! The Deployment controller, which rolls out templates through ReplicaSets.
//!
//! A reconciliation reads the Deployment, its ReplicaSets and whether old Pods are still running, and plans every step
//! that is possible now ([`plan`]). The resulting changes trigger the next one.

mod conditions;
mod plan;
mod quantities;
#[cfg(test)]
mod random_walk;
mod rollout;
mod scale;
mod sets;
mod statuses;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use trireme_client::{
    Action, Change, Client, Clock, Controller, DeleteParams, Error, EventRecorder, EventType, Object, ObjectKey,
    PostParams, ReconcileError, Reconciler, Store,
};

use crate::cluster::{Cluster, PODS_BY_CONTROLLER, candidate_sets};
use crate::common::waits::{self, Waits};
use crate::common::{adopt, owner, pods, selector};
use crate::slim::Pod;
use plan::{Observed, Plan, Write};

const NAME: &str = "deployment";

struct Deployments {
    client: Client,
    events: EventRecorder,
    deployments: Store<Deployment>,
    sets: Store<ReplicaSet>,
    pods: Store<Pod>,
    clock: Clock,
    waits: Waits,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let deployments = cluster.deployments();
    let sets = cluster.replica_sets();
    let pods = cluster.pods();

    // Each watch maps a changed object to the keys of the Deployments to reconcile.
    let deployment_store = deployments.store();
    let set_store = sets.store();
    let controller = cluster
        .controller(NAME)
        .watch(&deployments, |deployment| vec![deployment.key()])
        .watch(&sets, move |set| {
            owner::affected_keys(set, &deployment_store, |deployment| selector::from_typed(&deployment.spec.selector))
        })
        .watch_changes(&pods, move |change| keys_for_pod(change, &set_store));

    let reconciler = Deployments {
        client: cluster.client.clone(),
        events: cluster.event_recorder("deployment-controller"),
        deployments: deployments.store(),
        sets: sets.store(),
        pods: pods.store(),
        clock: cluster.clock.clone(),
        waits: Waits::new("deployments.apps"),
    };
    (controller, Arc::new(reconciler))
}

/// The key of a Pod's Deployment, if the Pod has finished or is gone. The Recreate strategy waits for that, and nothing
/// else depends on single Pods.
fn keys_for_pod(change: &Change<Pod>, sets: &Store<ReplicaSet>) -> Vec<ObjectKey> {
    let pod = match change {
        Change::Added(_) => return Vec::new(),
        Change::Updated { old, new } if pods::is_finished(old) == pods::is_finished(new) => return Vec::new(),
        Change::Updated { new: pod, .. } | Change::Deleted(pod) => pod,
    };

    let set = owner::controller_key::<ReplicaSet>(&**pod).and_then(|key| sets.get(&key));
    set.and_then(|set| owner::controller_key::<Deployment>(&*set)).into_iter().collect()
}

#[async_trait::async_trait]
impl Reconciler for Deployments {
    /// Takes the next steps of a Deployment's rollout: observes its ReplicaSets, plans their changes, and writes those.
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(deployment) = self.deployments.get(key) else {
            // The garbage collector deletes the ReplicaSets of a deleted Deployment.
            self.waits.forget(key);
            return Ok(Action::Done);
        };
        // What the rollout waits for, such as a refused request, is recorded in its trace.
        let waits = self.waits.of(key);

        // With an empty selector, the Deployment would adopt every ReplicaSet in its namespace that has no controller.
        if selector::is_empty(&deployment.spec.selector) {
            let message = "This deployment is selecting all pods. A non-empty selector is required.";
            self.events.event(&*deployment, EventType::Warning, "SelectingAll", message);
            return Ok(Action::Done);
        }

        // Adopt the orphaned ReplicaSets that match the selector, and release the owned ones that no longer do.
        let selector = selector::from_typed(&deployment.spec.selector);
        let classified = owner::classify(&*deployment, &selector, candidate_sets(&self.sets, &deployment));
        let sets = adopt::claim(&self.client, &*deployment, classified).await?;

        let running = self.sets_with_running_pods(&sets);
        let observed = Observed { deployment: &deployment, sets: &sets, running, now: self.clock.now_seconds() };
        let plan = plan::plan(&observed);

        let result = self.execute(&deployment, plan).await;
        waits.step(&result);
        result
    }
}

impl Deployments {
    /// The UIDs of those ReplicaSets that have a Pod which has not finished.
    fn sets_with_running_pods(&self, sets: &[Arc<ReplicaSet>]) -> BTreeSet<String> {
        sets.iter()
            .filter(|set| self.pods.by_index(PODS_BY_CONTROLLER, set.uid()).iter().any(|pod| !pods::is_finished(pod)))
            .map(|set| set.uid().to_owned())
            .collect()
    }

    /// Makes a plan's writes in order, and stops at the first that fails. The engine then retries the key with a new plan.
    async fn execute(&self, deployment: &Deployment, plan: Plan) -> Result<Action, ReconcileError> {
        let namespace = deployment.key().namespace;
        let sets = self.client.namespaced::<ReplicaSet>(&namespace);

        for write in plan.writes {
            match write {
                Write::Create { set, event } => match sets.create(&PostParams::default(), &set).await {
                    Ok(_) => self.record_event(deployment, event),
                    Err(error) => {
                        self.record_create_error(deployment, &set, &error).await?;
                        return Err(error.into());
                    }
                },
                Write::Update { set, event } => {
                    sets.update(&PostParams::default(), &set).await?;
                    self.record_event(deployment, event);
                }
                // The uid is a precondition, so that a new set with the same name is not deleted in its place.
                Write::Delete(set) => {
                    if let Err(error) = sets.delete(&set.key().name, &DeleteParams::uid(set.uid())).await
                        && !error.is_not_found()
                    {
                        return Err(error.into());
                    }
                }
            }
        }

        // The status comes last, because it reports the writes above. The plan has none if it would not change.
        if let Some(updated) = plan.status {
            self.client.namespaced::<Deployment>(&namespace).update_status(&PostParams::default(), &updated).await?;

            // This marks the end of the rollout in its trace.
            if updated.status.as_ref().is_some_and(|status| conditions::is_complete(&updated, status)) {
                waits::mark_complete();
            }
        }

        // The progress deadline can pass without any watch event, so the plan may set a timer for it.
        match plan.requeue_after {
            Some(delay) => Ok(Action::RequeueAfter(delay)),
            None => Ok(Action::Done),
        }
    }

    fn record_event(&self, deployment: &Deployment, event: Option<String>) {
        if let Some(message) = event {
            self.events.event(deployment, EventType::Normal, "ScalingReplicaSet", message);
        }
    }

    /// Records on a Deployment why its new ReplicaSet could not be created, if the user or the retry needs to know.
    async fn record_create_error(&self, deployment: &Deployment, set: &ReplicaSet, error: &Error) -> Result<(), Error> {
        let namespace = deployment.key().namespace;
        let deployments = self.client.namespaced::<Deployment>(&namespace);

        // A set's name ends with the hash of its template, so the name is usually taken by the very same set.
        if error.is_already_exists() {
            let existing = self.client.namespaced::<ReplicaSet>(&namespace).get_opt(&set.key().name).await?;
            if let Some(existing) = existing
                && owner::is_controlled_by(&existing.metadata, deployment.uid())
                && sets::has_same_template(&existing, deployment)
            {
                return Ok(()); // An earlier reconciliation has created it, and the informer has not seen it yet.
            }

            // A hash collision: another set has this name. The count is part of the hash, so the retry uses a new name.
            let mut updated = deployment.clone();
            let collisions = &mut updated.status.get_or_insert_default().collision_count;
            *collisions = Some(collisions.unwrap_or(0) + 1);
            deployments.update_status(&PostParams::default(), &updated).await?;
            return Ok(());
        }

        // Nothing is wrong with the Deployment: it is about to be deleted, or it is now another worker's, or the
        // request got no response.
        if error.is_namespace_terminating() || error.is_lease_lost() || error.has_no_response() {
            return Ok(());
        }

        // The API server has rejected the set, for example because of a quota. An Event and a condition tell the user.
        let message = format!("Failed to create new replica set {:?}: {error}", set.key().name);
        self.events.event(deployment, EventType::Warning, "ReplicaSetCreateError", message.clone());

        let mut updated = deployment.clone();
        if conditions::record_create_failure(&mut updated, &message, self.clock.now_seconds()) {
            deployments.update_status(&PostParams::default(), &updated).await?;
        }
        Ok(())
    }
}
