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
const PAGE_SIZE: i64 = 2000;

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

/// What is left of one resource.
#[derive(Default)]
struct Remaining {
    total: usize,
    /// Those that are not terminating yet.
    live: usize,
    /// The number of objects that have each finalizer.
    finalizers: BTreeMap<String, usize>,
}

impl Remaining {
    /// Counts page by page, so that memory does not grow with the namespace.
    async fn count(api: &Api<MetaObject>) -> Result<Self, Error> {
        let (mut remaining, mut params) = (Self::default(), first_page());
        loop {
            let page = api.list(&params).await?;
            for object in &page.items {
                remaining.total += 1;
                remaining.live += usize::from(!object.is_deleting());
                for finalizer in object.meta().finalizers.iter().flatten() {
                    *remaining.finalizers.entry(finalizer.clone()).or_default() += 1;
                }
            }
            params.continue_token = page.continue_token.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Ok(remaining);
            }
        }
    }
}

fn first_page() -> ListParams {
    ListParams { limit: Some(PAGE_SIZE), ..ListParams::default() }
}

/// Deletes page by page, since the response to a deletion lists all its objects.
async fn delete_pages(api: &Api<MetaObject>) -> Result<(), Error> {
    let (background, mut params) = (DeleteParams::default().propagation(Propagation::Background), first_page());
    loop {
        let page = api.list(&params).await?;
        if page.items.iter().any(|object| !object.is_deleting()) {
            api.delete_collection(&background, &params).await?;
        }
        params.continue_token = page.continue_token.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(());
        }
    }
}

/// Deletes a collection. If a request times out or the list expires, it starts again as long as it makes progress.
async fn delete_collection(api: &Api<MetaObject>) -> Result<Remaining, Error> {
    let mut remaining = Remaining::count(api).await?;
    if remaining.live == 0 {
        return Ok(remaining);
    }
    while let Err(error) = delete_pages(api).await {
        if !error.is_outcome_unknown() && !error.is_gone() {
            return Err(error);
        }
        let before = std::mem::replace(&mut remaining, Remaining::count(api).await?);
        if remaining.live >= before.live {
            return Err(error);
        }
    }
    Remaining::count(api).await
}

/// Like [`delete_collection`], for a resource that lacks that verb.
async fn delete_each(api: &Api<MetaObject>) -> Result<Remaining, Error> {
    for object in api.list(&ListParams::default()).await?.items.iter().filter(|object| !object.is_deleting()) {
        let params = DeleteParams::uid(object.uid()).propagation(Propagation::Background);
        match api.delete(&object.key().name, &params).await {
            Err(error) if error.is_not_found() || error.is_conflict() => {}
            other => drop(other?),
        }
    }
    Remaining::count(api).await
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
            Ok(remaining) if remaining.total == 0 => {}
            Ok(remaining) => {
                // Upstream's format, which has a trailing dot for the core group.
                let name = format!("{}.{}", served.resource.plural, served.resource.group);
                report.remaining.insert(name, remaining.total);
                for (finalizer, count) in remaining.finalizers {
                    *report.finalizers.entry(finalizer).or_default() += count;
                }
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
        let pod_list = self.client.namespaced::<Pod>(&name).list(&first_page()).await;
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
