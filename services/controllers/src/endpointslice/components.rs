//! The endpoints of a monitoring Service that selects one of Trireme's components, which are not Pods.

use std::sync::Arc;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Service, ServicePort};
use trireme_client::{Change, Object, ObjectKey, Store};
use trireme_monitoring::{NAMESPACE, Target};

use crate::slim::Pod;

/// An instance of a component, and the Service's port that leads to it.
pub(crate) type ComponentEndpoint<'a> = (Target, &'a ServicePort);

/// The instances that a Service selects, in a stable order. Selected Pods replace them.
pub(crate) fn select<'a>(leases: &Store<Lease>, service: &'a Service, pods: &[Arc<Pod>]) -> Vec<ComponentEndpoint<'a>> {
    if !pods.is_empty() || service.metadata.namespace.as_deref() != Some(NAMESPACE) {
        return Vec::new();
    }
    let mut targets: Vec<Target> = leases.list().iter().filter_map(|lease| Target::from_lease(lease)).collect();
    targets.sort();
    targets.into_iter().filter_map(|target| target.component.port_in(service).map(|port| (target, port))).collect()
}

/// The Services that select a Lease's component before or after its change.
pub(crate) fn services_of(change: &Change<Lease>, services: &Store<Service>) -> Vec<ObjectKey> {
    let states = match change {
        Change::Updated { old, new } => vec![old, new],
        Change::Added(lease) | Change::Deleted(lease) => vec![lease],
    };
    let targets: Vec<Target> = states.into_iter().filter_map(|lease| Target::from_lease(lease)).collect();
    let selects = |service: &Arc<Service>| targets.iter().any(|target| target.component.port_in(service).is_some());
    services.in_namespace(NAMESPACE).into_iter().filter(selects).map(|service| service.key()).collect()
}
