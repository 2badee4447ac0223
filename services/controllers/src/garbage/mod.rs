//! The garbage collector. It deletes objects whose owners no longer exist, completes foreground deletions, and orphans
//! dependents.
//!
//! It watches the metadata of every resource, and restarts when the set of resources changes. Only the leader runs it,
//! because owners and dependents may be in different shards, and a moving shard would have to be listed once per
//! resource.

mod graph;
mod plan;
mod vertex;

use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::time::Instant;
use trireme_client::{
    Action, Client, Controller, DeleteParams, Error, EventRecorder, EventType, MetaObject, Object, ObjectKey, Patch,
    PatchParams, Preconditions, ReconcileError, Reconciler, ServedResource, WorkQueue,
};

use crate::cluster::Cluster;
use crate::common::discovery;
use crate::common::requests::run_all;
use graph::{Graph, GraphObject, key_of, watched_resources};
use plan::{OwnerState, Step};
use vertex::Vertex;

const NAME: &str = "garbage-collector";
/// The discovery interval is a quarter of the collector's uptime, within these bounds: tests and new clusters install
/// their CRDs at once. The maximum is upstream's interval.
const MIN_DISCOVERY_INTERVAL: Duration = Duration::from_millis(500);
const MAX_DISCOVERY_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for a resource that cannot be listed, because its server is down or its conversion fails. Matches
/// upstream.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);
/// The sync timeout after a restart with warm informers. A new resource may already be removed or broken, and must not
/// delay the collection of other objects.
const RESTART_SYNC_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until dropped.
pub(crate) async fn run(cluster: Cluster, workers: usize) {
    let events = cluster.event_recorder("garbage-collector-controller");
    let started = Instant::now();
    let mut graph: Option<Graph> = None;
    let mut served = discovery::discover_with_retry(&cluster.client, "garbage collector").await.resources;
    loop {
        let next = Graph::new(&cluster, &served, graph.as_ref());
        let timeout = if graph.is_none() { SYNC_TIMEOUT } else { RESTART_SYNC_TIMEOUT };
        let (controller, collector) = controller(&cluster, &next, &events, timeout);
        graph = Some(next);
        tokio::select! {
            () = controller.run(workers, collector) => {}
            resources = wait_for_discovery_change(&cluster.client, &served, started) => {
                tracing::info!("the served resources have changed; restarting the garbage collector");
                served = resources;
            }
        }
    }
}

/// Waits until the served resources differ from these, and returns them.
async fn wait_for_discovery_change(
    client: &Client,
    served: &[ServedResource],
    started: Instant,
) -> Vec<ServedResource> {
    loop {
        tokio::time::sleep((started.elapsed() / 4).clamp(MIN_DISCOVERY_INTERVAL, MAX_DISCOVERY_INTERVAL)).await;
        if let Ok(found) = client.discover().await {
            let current = discovery::merge_with_cached(found, served);
            if watched_resources(&current) != watched_resources(served) {
                return current;
            }
        }
    }
}

fn controller(
    cluster: &Cluster,
    graph: &Graph,
    events: &EventRecorder,
    timeout: Duration,
) -> (Controller, Arc<dyn Reconciler>) {
    let mut controller = cluster.leader_controller(NAME).sync_timeout(timeout);
    for informer in graph.informers() {
        let (graph, resource) = (graph.clone(), informer.resource().clone());
        controller = controller.watch_changes(informer, move |change| graph.affected_keys(&resource, change));
    }
    let collector = Collector {
        client: cluster.client.clone(),
        events: events.clone(),
        graph: graph.clone(),
        queue: controller.queue(),
    };
    (controller, Arc::new(collector))
}

struct Collector {
    client: Client,
    events: EventRecorder,
    graph: Graph,
    queue: WorkQueue<ObjectKey>,
}

#[async_trait::async_trait]
impl Reconciler for Collector {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(item) = self.graph.get(key) else { return Ok(Action::Done) };
        if item.object.deleting {
            let dependents = self.graph.dependents(&item.object.uid);
            let step = plan::plan_terminating(&item.object, &dependents);
            self.reconcile_terminating(&item, &dependents, step).await
        } else {
            self.reconcile_live(&item).await
        }
    }
}

impl Collector {
    async fn reconcile_terminating(
        &self,
        item: &GraphObject,
        dependents: &[GraphObject],
        step: Step,
    ) -> Result<Action, ReconcileError> {
        match step {
            Step::Foreground(blocking) => {
                for at in blocking {
                    let dependent = &dependents[at];
                    if !dependent.object.is_deleting_dependents() && !dependent.object.deleting {
                        self.queue.add(
                            key_of(&dependent.resource, &dependent.object.key),
                            trireme_client::Triggers::default(),
                        );
                    }
                }
                // The owner is requeued when its last blocking dependent is deleted.
                Ok(Action::Done)
            }
            Step::Orphan(indexes) => {
                let owner = [item.object.uid.to_string()];
                run_all(indexes.iter().map(|at| self.remove_owners(&dependents[*at], &owner)).collect()).await?;
                // Check again once the informers have seen them released.
                Ok(Action::RequeueAfter(Duration::from_millis(1)))
            }
            Step::RemoveFinalizer(finalizer) => self.remove_finalizer(item, finalizer).await,
            _ => Ok(Action::Done),
        }
    }

    async fn reconcile_live(&self, item: &GraphObject) -> Result<Action, ReconcileError> {
        let mut owner_states = Vec::new();
        for reference in item.object.owners.iter() {
            owner_states.push(self.owner_state(item, reference).await?);
        }
        let waiting: Vec<bool> =
            self.graph.dependents(&item.object.uid).iter().map(|d| d.object.is_deleting_dependents()).collect();
        match plan::plan_live(&item.object, &owner_states, &waiting) {
            Step::RemoveOwners(uids) => self.remove_owners(item, &uids).await?,
            Step::Delete { propagation, unblock } => {
                if unblock {
                    self.unblock(item).await?;
                }
                let params = DeleteParams {
                    // The decision about its owners holds only for this version.
                    preconditions: Some(Preconditions {
                        uid: Some(item.object.uid.to_string()),
                        resource_version: Some(item.object.version.to_string()).filter(|v| !unblock && !v.is_empty()),
                    }),
                    propagation_policy: Some(propagation),
                    ..DeleteParams::default()
                };
                match self.api(item).delete(&item.object.key.name, &params).await {
                    Err(error) if error.is_not_found() => {}
                    // It has changed, usually in its status, so the decision is retried with the new version.
                    Err(error) if error.is_conflict() => return Err(error.into()),
                    other => drop(other?),
                }
            }
            _ => {}
        }
        Ok(Action::Done)
    }

    fn api(&self, item: &GraphObject) -> trireme_client::Api<MetaObject> {
        self.client.metadata(&item.resource, &item.object.key.namespace)
    }

    /// Looks an owner up in the cache, and confirms a missing one with the API server.
    async fn owner_state(&self, item: &GraphObject, reference: &OwnerReference) -> Result<OwnerState, Error> {
        let state = |owner: &Vertex| {
            if owner.is_deleting_dependents() { OwnerState::DeletingDependents } else { OwnerState::Solid }
        };
        let namespace = item.object.key.namespace.as_str();
        if let Some(owner) = self.graph.cached_owner(reference, namespace) {
            return Ok(state(&owner));
        }
        let Some(resource) = self.graph.resource_of(reference) else { return Ok(OwnerState::Unknown) };
        if resource.namespaced && namespace.is_empty() {
            // A cluster-scoped object cannot have a namespaced owner, so the reference cannot be resolved.
            if self.graph.is_in_other_namespace(reference) {
                self.report_invalid_namespace(item, reference, namespace);
            }
            return Ok(OwnerState::Unknown);
        }
        let namespace = if resource.namespaced { namespace } else { "" };
        let owner = self.client.metadata(resource, namespace).get_opt(&reference.name).await?;
        match owner.filter(|o| o.uid() == reference.uid) {
            Some(owner) => Ok(state(&owner.into())),
            None => {
                if resource.namespaced && self.graph.is_in_other_namespace(reference) {
                    self.report_invalid_namespace(item, reference, namespace);
                }
                Ok(OwnerState::Absent)
            }
        }
    }

    /// Reports an owner reference that crosses namespaces, and so is invalid.
    fn report_invalid_namespace(&self, item: &GraphObject, reference: &OwnerReference, namespace: &str) {
        let Vertex { key, uid, .. } = &*item.object;
        let involved = ObjectReference {
            api_version: Some(item.resource.api_version()),
            kind: Some(item.resource.kind.clone()),
            namespace: Some(key.namespace.clone()).filter(|namespace| !namespace.is_empty()),
            name: Some(key.name.clone()),
            uid: Some(uid.to_string()),
            ..ObjectReference::default()
        };
        let OwnerReference { api_version, kind, name, uid, .. } = reference;
        let message = format!(
            "ownerRef [{api_version}/{kind}, namespace: {namespace}, name: {name}, uid: {uid}] does not exist in namespace {namespace:?}"
        );
        self.events.event_for(involved, EventType::Warning, "OwnerRefInvalidNamespace", message);
    }

    /// Removes owners from an object's references.
    async fn remove_owners(&self, item: &GraphObject, uids: &[String]) -> Result<(), Error> {
        let rest: Vec<_> = item.object.owners.iter().filter(|r| !uids.contains(&r.uid)).cloned().collect();
        self.patch_owners(item, rest).await
    }

    async fn unblock(&self, item: &GraphObject) -> Result<(), Error> {
        let mut owners = item.object.owners.to_vec();
        owners.iter_mut().for_each(|r| r.block_owner_deletion = Some(false));
        self.patch_owners(item, owners).await
    }

    async fn patch_owners(&self, item: &GraphObject, owners: Vec<OwnerReference>) -> Result<(), Error> {
        let owners = if owners.is_empty() { Value::Null } else { json!(owners) };
        // The whole list is replaced, so the write is conditional on the version.
        let Vertex { key, uid, version, .. } = &*item.object;
        let patch = json!({"metadata": {"uid": uid, "resourceVersion": version, "ownerReferences": owners}});
        match self.api(item).patch(&key.name, &PatchParams::default(), &Patch::Merge(patch)).await {
            Err(error) if error.is_not_found() => Ok(()),
            other => other.map(drop),
        }
    }

    async fn remove_finalizer(&self, item: &GraphObject, finalizer: &str) -> Result<Action, ReconcileError> {
        let name = &item.object.key.name;
        let api = self.api(item);
        // The cache lacks the full list of finalizers, so read the object again.
        let Some(live) = api.get_opt(name).await? else { return Ok(Action::Done) };
        let finalizers = live.metadata.finalizers.as_deref().unwrap_or_default();
        let rest: Vec<_> = finalizers.iter().filter(|f| *f != finalizer).collect();
        if *live.uid() != *item.object.uid || rest.len() == finalizers.len() {
            return Ok(Action::Done);
        }
        let rest = if rest.is_empty() { Value::Null } else { json!(rest) };
        let patch = json!({"metadata": {
            "uid": live.metadata.uid, "resourceVersion": live.metadata.resource_version, "finalizers": rest,
        }});
        match api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await {
            Err(error) if error.is_not_found() => Ok(Action::Done),
            other => other.map(|_| Action::Done).map_err(Into::into),
        }
    }
}
