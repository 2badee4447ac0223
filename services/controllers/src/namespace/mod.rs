//! Empties terminating namespaces, Pods first, and then removes the finalizer `kubernetes`.

mod conditions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use serde_json::json;
use trireme_client::{
    Action, Api, Client, Clock, Controller, DeleteParams, Error, ListParams, MetaObject, Object, ObjectKey, PostParams,
    Propagation, ReconcileError, Reconciler, ServedResource, Store,
};

use crate::cluster::Cluster;
use crate::common::pods;
use crate::slim::Pod;
use conditions::DeletionReport;

const NAME: &str = "namespace";
const FINALIZER: &str = "kubernetes";

struct Namespaces {
    client: Client,
    namespaces: Store<Namespace>,
    clock: Clock,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let namespaces = cluster.namespaces();
    let controller = cluster
        .controller(NAME)
        .watch(&namespaces, |namespace| if namespace.is_deleting() { vec![namespace.key()] } else { Vec::new() })
        .resync(cluster.config.namespace_sync_period);
    let reconciler =
        Namespaces { client: cluster.client.clone(), namespaces: namespaces.store(), clock: cluster.clock.clone() };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for Namespaces {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(namespace) = self.namespaces.get(key).filter(|n| n.is_deleting()) else { return Ok(Action::Done) };
        if !finalizers(&namespace).iter().any(|f| f == FINALIZER) {
            return Ok(Action::Done);
        }
        let api = self.client.api::<Namespace>();
        let mut namespace = (*namespace).clone();
        let mut status = namespace.status.clone().unwrap_or_default();
        if status.phase.as_deref() != Some("Terminating") {
            status.phase = Some("Terminating".to_owned());
            namespace.status = Some(status.clone());
            namespace = api.update_status(&PostParams::default(), &namespace).await?;
        }
        let report = self.delete_content(&key.name).await?;
        let before = status.conditions.clone().unwrap_or_default();
        if let Some(conditions) = conditions::update(&before, &report, self.clock.now_seconds()) {
            status.conditions = Some(conditions);
            namespace.status = Some(status);
            namespace = api.update_status(&PostParams::default(), &namespace).await?;
        }
        if report.is_empty() {
            return self.finalize(&namespace).await;
        }
        if !report.failures.is_empty() || !report.discovery_failures.is_empty() {
            return Err(ReconcileError::other(format!("{} is not empty yet: {report:?}", key.name)));
        }
        Ok(Action::RequeueAfter(self.requeue_delay(&namespace).await))
    }
}

fn finalizers(namespace: &Namespace) -> Vec<String> {
    namespace.spec.as_ref().and_then(|s| s.finalizers.clone()).unwrap_or_default()
}

async fn list(api: &Api<MetaObject>) -> Result<Vec<MetaObject>, Error> {
    Ok(api.list(&ListParams::default()).await?.items)
}

fn count_live(objects: &[MetaObject]) -> usize {
    objects.iter().filter(|object| !object.is_deleting()).count()
}

/// Deletes a collection, and returns what is left. A request for a large collection times out, so it is repeated as
/// long as it makes progress.
async fn delete_collection(api: &Api<MetaObject>) -> Result<Vec<MetaObject>, Error> {
    let mut live = match list(api).await? {
        objects if objects.iter().all(Object::is_deleting) => return Ok(objects),
        objects => count_live(&objects),
    };
    let background = DeleteParams::default().propagation(Propagation::Background);
    while let Err(error) = api.delete_collection(&background, &ListParams::default()).await {
        if !error.is_outcome_unknown() {
            return Err(error);
        }
        let before = std::mem::replace(&mut live, count_live(&list(api).await?));
        if live >= before {
            return Err(error);
        }
    }
    list(api).await
}

/// Like [`delete_collection`], for a resource that lacks that verb.
async fn delete_each(api: &Api<MetaObject>) -> Result<Vec<MetaObject>, Error> {
    let objects = list(api).await?;
    if objects.iter().all(Object::is_deleting) {
        return Ok(objects);
    }
    for object in objects.iter().filter(|object| !object.is_deleting()) {
        let params = DeleteParams::uid(object.uid()).propagation(Propagation::Background);
        match api.delete(&object.key().name, &params).await {
            Err(error) if error.is_not_found() || error.is_conflict() => {}
            other => drop(other?),
        }
    }
    list(api).await
}

impl Namespaces {
    /// Deletes the namespace's content, and reports what remains.
    async fn delete_content(&self, namespace: &str) -> Result<DeletionReport, Error> {
        let discovered = self.client.discover().await?;
        let mut report = DeletionReport { discovery_failures: discovered.failed, ..DeletionReport::default() };
        let is_deletable = |s: &&ServedResource| s.resource.namespaced && s.supports(&["list", "delete"]);
        let (pods, others): (Vec<&ServedResource>, Vec<&ServedResource>) = discovered
            .resources
            .iter()
            .filter(is_deletable)
            .partition(|s| s.resource.group.is_empty() && s.resource.plural == "pods");
        for served in pods {
            self.delete_all(namespace, served, &mut report).await;
        }
        if !report.remaining.is_empty() {
            report.waits_for_pods = true;
            return Ok(report);
        }
        for served in others {
            self.delete_all(namespace, served, &mut report).await;
        }
        Ok(report)
    }

    async fn delete_all(&self, namespace: &str, served: &ServedResource, report: &mut DeletionReport) {
        let api = self.client.metadata(&served.resource, namespace);
        let remaining = if served.supports(&["deletecollection"]) {
            delete_collection(&api).await
        } else {
            delete_each(&api).await
        };
        match remaining {
            Ok(remaining) if remaining.is_empty() => {}
            Ok(remaining) => {
                // Upstream's format, which has a trailing dot for the core group.
                let name = format!("{}.{}", served.resource.plural, served.resource.group);
                report.remaining.insert(name, remaining.len());
                let mut counts: BTreeMap<String, usize> = BTreeMap::new();
                for finalizer in remaining.iter().flat_map(|o| o.meta().finalizers.clone().unwrap_or_default()) {
                    *counts.entry(finalizer).or_default() += 1;
                }
                counts
                    .into_iter()
                    .for_each(|(finalizer, count)| *report.finalizers.entry(finalizer).or_default() += count);
            }
            // The resource is no longer served, or cannot be listed.
            Err(error) if error.is_not_found() || error.code() == Some(405) => {}
            Err(error) => report.failures.push(error.to_string()),
        }
    }

    async fn finalize(&self, namespace: &Namespace) -> Result<Action, ReconcileError> {
        let name = namespace.key().name;
        let rest: Vec<_> = finalizers(namespace).into_iter().filter(|f| f != FINALIZER).collect();
        let mut body = serde_json::to_value(namespace).map_err(ReconcileError::other)?;
        body["spec"] = json!({"finalizers": rest});
        match self.client.api::<Namespace>().update_subresource(&name, "finalize", &body).await {
            Err(error) if error.is_not_found() => Ok(Action::Done),
            other => other.map(|_| Action::Done).map_err(Into::into),
        }
    }

    /// When to check again. Pods may use their whole grace period, and no event signals completion.
    async fn requeue_delay(&self, namespace: &Namespace) -> Duration {
        let name = namespace.key().name;
        let pod_list = self.client.namespaced::<Pod>(&name).list(&ListParams::default()).await;
        let unfinished = pod_list.iter().flat_map(|l| &l.items).filter(|p| !pods::is_finished(p));
        let grace = unfinished.filter_map(|p| p.spec.as_ref()?.termination_grace_period_seconds).max().unwrap_or(0);
        let deleted_at = namespace.meta().deletion_timestamp.as_ref().map(|t| t.0).unwrap_or_default();
        let elapsed = self.clock.since(deleted_at);
        let remaining = Duration::from_secs(u64::try_from(grace).unwrap_or(0)).saturating_sub(elapsed);
        // Check often at first, when most of what remains is already terminating.
        remaining
            .min(Duration::from_secs(2))
            .max((elapsed / 4).clamp(Duration::from_millis(200), Duration::from_secs(15)))
    }
}
