//! Maintains the EndpointSlices of Services.

pub(crate) mod components;
pub(crate) mod mirroring;
mod plan;
pub(crate) mod ports;
pub(crate) mod selector_index;

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use trireme_client::{
    Action, Change, Client, Controller, DeleteParams, Object, ObjectKey, PostParams, ReconcileError, Reconciler, Store,
};
use trireme_machinery::labels::Selector;

use crate::cluster::{Cluster, SLICES_BY_SERVICE};
use crate::common::label_index;
use crate::slim::Pod;
use plan::Observed;

const NAME: &str = "endpointslice";

struct Slices {
    client: Client,
    services: Store<Service>,
    pods: Store<Pod>,
    leases: Store<Lease>,
    nodes: Store<Node>,
    slices: Store<EndpointSlice>,
    max_endpoints: usize,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (services, pods, nodes, slices) = (cluster.services(), cluster.pods(), cluster.nodes(), cluster.slices());
    let service_store = services.store();
    let (leases, services_for_lease) = (cluster.metrics_leases(), services.store());
    let controller = cluster
        .controller(NAME)
        .watch(&services, |service| vec![service.key()])
        .depends_on(&pods, move |change| services_of(change, &service_store))
        .depends_on(&leases, move |change| components::services_of(change, &services_for_lease))
        .watch(&slices, service_of)
        .reads(&nodes);
    let reconciler = Slices {
        client: cluster.client.clone(),
        services: services.store(),
        pods: pods.store(),
        leases: leases.store(),
        nodes: nodes.store(),
        slices: slices.store(),
        max_endpoints: cluster.config.max_endpoints_per_slice.max(1),
    };
    (controller, Arc::new(reconciler))
}

/// The Services that select a Pod before or after its change. A change that affects no endpoint yields none.
pub(crate) fn services_of(change: &Change<Pod>, services: &Store<Service>) -> Vec<ObjectKey> {
    let states: Vec<&Pod> = match change {
        Change::Updated { old, new } if !affects_endpoints(old, new) => return Vec::new(),
        Change::Updated { old, new } => vec![old, new],
        Change::Added(pod) | Change::Deleted(pod) => vec![pod],
    };
    let keys: BTreeSet<ObjectKey> =
        states.into_iter().flat_map(|pod| selector_index::selecting(services, pod)).collect();
    keys.into_iter().collect()
}

fn affects_endpoints(old: &Pod, new: &Pod) -> bool {
    let relevant_fields = |pod: &Pod| {
        (
            ports::pod_ips(pod),
            crate::common::pods::is_ready(pod),
            crate::common::pods::is_finished(pod),
            pod.is_deleting(),
            pod.metadata.labels.clone(),
            pod.spec.as_ref().map(|s| (s.node_name.clone(), s.hostname.clone(), s.subdomain.clone())),
        )
    };
    relevant_fields(old) != relevant_fields(new)
}

fn service_of(slice: &EndpointSlice) -> Vec<ObjectKey> {
    let labels = slice.metadata.labels.clone().unwrap_or_default();
    if labels.get(plan::MANAGED_BY).is_none_or(|m| m != plan::MANAGER) {
        return Vec::new();
    }
    let namespace = slice.metadata.namespace.clone().unwrap_or_default();
    labels.get(plan::SERVICE_NAME).map(|name| ObjectKey::new(namespace, name)).into_iter().collect()
}

/// The Service's selector, or `None` if another client manages its endpoints.
pub(crate) fn selector(service: &Service) -> Option<Selector> {
    let spec = service.spec.as_ref()?;
    if spec.type_.as_deref() == Some("ExternalName") {
        return None;
    }
    let labels = spec.selector.as_ref().filter(|s| !s.is_empty())?;
    Some(Selector::from_map(labels))
}

/// The trigger time: the latest of the Service's creation and its Pods' readiness transitions.
fn trigger_time(service: &Service, pods: &[Arc<Pod>]) -> Option<String> {
    let created = service.metadata.creation_timestamp.as_ref().map(|t| t.0);
    let ready = pods.iter().filter_map(|p| {
        let condition = crate::common::conditions::of_pod(p, "Ready")?;
        condition.last_transition_time.as_ref().map(|t| t.0)
    });
    created.into_iter().chain(ready).max().map(|t| t.to_string())
}

#[async_trait::async_trait]
impl Reconciler for Slices {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        // The garbage collector deletes the slices of a deleted Service.
        let Some(service) = self.services.get(key).filter(|s| !s.is_deleting()) else { return Ok(Action::Done) };
        let Some(selector) = selector(&service) else { return Ok(Action::Done) };
        let pods = label_index::select(&self.pods, &key.namespace, &selector);
        let mut slices = self.slices.by_index(SLICES_BY_SERVICE, &key.to_string());
        slices.retain(|s| !service_of(s).is_empty() && !s.is_deleting());
        let node = |name: &str| self.nodes.find("", name);
        let plan = plan::plan(&Observed {
            service: &service,
            pods: &pods,
            components: &components::select(&self.leases, &service, &pods),
            slices: &slices,
            node: &node,
            max_endpoints: self.max_endpoints,
            trigger_time: trigger_time(&service, &pods),
        });
        let api = self.client.namespaced::<EndpointSlice>(&key.namespace);
        for slice in &plan.create {
            match api.create_with_retry(slice).await {
                Err(error) if error.is_namespace_terminating() => return Ok(Action::Done),
                other => drop(other?),
            }
        }
        for slice in &plan.update {
            api.update(&PostParams::default(), slice).await?;
        }
        for slice in &plan.delete {
            match api.delete(&slice.key().name, &DeleteParams::uid(slice.uid())).await {
                Err(error) if error.is_not_found() => {}
                other => drop(other?),
            }
        }
        if plan.unknown_nodes.is_empty() {
            return Ok(Action::Done);
        }
        Err(ReconcileError::other(format!(
            "pods are on nodes that are not cached yet: {}",
            plan.unknown_nodes.join(", ")
        )))
    }
}
