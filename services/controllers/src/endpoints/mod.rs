//! Endpoints: the legacy form of a Service's addresses, for clients that do not support EndpointSlices.

mod plan;

use std::sync::Arc;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Endpoints, Service};
use trireme_client::{
    Action, Change, Client, Controller, DeleteParams, Object, ObjectKey, PostParams, ReconcileError, Reconciler, Store,
};

use crate::cluster::Cluster;
use crate::common::label_index;
use crate::endpointslice::{components, selector, services_of};
use crate::slim::Pod;

const NAME: &str = "endpoints";

struct EndpointsReconciler {
    client: Client,
    services: Store<Service>,
    pods: Store<Pod>,
    leases: Store<Lease>,
    endpoints: Store<Endpoints>,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (services, pods, endpoints) = (cluster.services(), cluster.pods(), cluster.endpoints());
    let (services_for_pod, services_for_endpoints) = (services.store(), services.store());
    let (leases, services_for_lease) = (cluster.metrics_leases(), services.store());
    let controller = cluster
        .controller(NAME)
        .watch(&services, |service| vec![service.key()])
        .depends_on(&pods, move |change| services_of(change, &services_for_pod))
        .depends_on(&leases, move |change| components::services_of(change, &services_for_lease))
        .watch_changes(&endpoints, move |change| affected_keys(change, &services_for_endpoints));
    let reconciler = EndpointsReconciler {
        client: cluster.client.clone(),
        services: services.store(),
        pods: pods.store(),
        leases: leases.store(),
        endpoints: endpoints.store(),
    };
    (controller, Arc::new(reconciler))
}

/// The keys that a change of an Endpoints object affects. A manually created one is left alone, since its Service may
/// be created later or never.
fn affected_keys(change: &Change<Endpoints>, services: &Store<Service>) -> Vec<ObjectKey> {
    let key = change.object().key();
    let has_service = services.get(&key).is_some();
    let is_affected = match change {
        Change::Deleted(_) => has_service,
        // Left by a Service that was deleted while no worker was watching.
        Change::Added(endpoints) => !has_service && plan::is_managed(endpoints),
        Change::Updated { .. } => false,
    };
    if is_affected { vec![key] } else { Vec::new() }
}

#[async_trait::async_trait]
impl Reconciler for EndpointsReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let api = self.client.namespaced::<Endpoints>(&key.namespace);
        let existing = self.endpoints.get(key);
        let Some(service) = self.services.get(key) else {
            let is_leader_lock = existing.as_ref().is_some_and(|e| {
                // Old clients use Endpoints without a Service as leader election locks.
                let annotations = e.metadata.annotations.as_ref();
                annotations.is_some_and(|a| a.contains_key("control-plane.alpha.kubernetes.io/leader"))
            });
            let Some(existing) = existing.filter(|_| !is_leader_lock) else { return Ok(Action::Done) };
            // Confirm with the API server that the Service was deleted.
            if self.client.namespaced::<Service>(&key.namespace).get_opt(&key.name).await?.is_none() {
                match api.delete(&key.name, &DeleteParams::uid(existing.uid())).await {
                    Err(error) if error.is_not_found() => {}
                    other => drop(other?),
                }
            }
            return Ok(Action::Done);
        };
        let Some(selector) = selector(&service) else { return Ok(Action::Done) };
        let pods = label_index::select(&self.pods, &key.namespace, &selector);
        let components = components::select(&self.leases, &service, &pods);
        let Some(next) = plan::plan(&service, &pods, &components, existing.as_deref()) else { return Ok(Action::Done) };
        let result = match existing {
            Some(_) => api.update(&PostParams::default(), &next).await,
            None => api.create(&PostParams::default(), &next).await,
        };
        match result {
            Err(error) if error.is_namespace_terminating() => Ok(Action::Done),
            other => other.map(|_| Action::Done).map_err(Into::into),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn manual_endpoints_are_left_alone() {
        let service = serde_json::from_value(json!({"metadata": {"name": "web", "namespace": "d"}})).unwrap();
        let services = Store::of(Vec::new(), [service]);
        let endpoints = |name: &str, manager: &str| -> Arc<Endpoints> {
            let labels = json!({"endpoints.kubernetes.io/managed-by": manager});
            Arc::new(
                serde_json::from_value(json!({"metadata": {"name": name, "namespace": "d", "labels": labels}}))
                    .unwrap(),
            )
        };
        let (managed, foreign) = ("endpoint-controller", "somebody");
        let is_affected = |change| !affected_keys(&change, &services).is_empty();
        assert!(!is_affected(Change::Added(endpoints("db", foreign))));
        assert!(!is_affected(Change::Deleted(endpoints("db", foreign))));
        assert!(is_affected(Change::Added(endpoints("db", managed))), "its Service was deleted");
        assert!(!is_affected(Change::Added(endpoints("web", managed))));
        assert!(is_affected(Change::Deleted(endpoints("web", managed))), "it must be recreated for its Service");
    }
}
