//! The controllers of k8s.io/cloud-provider. All run on the replica that holds the leader lease.

mod lifecycle;
mod node;
mod pool;
mod route;
mod service;

use k8s_openapi::api::core::v1::{Node, Service};
use serde_json::Value;
use trireme_client::{
    Client, Clock, Controller, EventRecorder, Informer, Object, Patch, ReconcileError, ShardLease, Tasks,
};

use crate::config::Args;
use crate::provider::Provider;

/// State shared by the controllers.
pub(crate) struct Cluster {
    pub(crate) client: Client,
    pub(crate) services: Informer<Service>,
    pub(crate) nodes: Informer<Node>,
    pub(crate) lease: ShardLease,
    pub(crate) host: String,
    pub(crate) tasks: Tasks,
}

impl Cluster {
    fn controller(&self, name: &'static str) -> Controller {
        Controller::new(name).lease(&self.lease)
    }

    fn event_recorder(&self, component: &str) -> EventRecorder {
        EventRecorder::new(&self.client, component, &self.host, &Clock::system(), &self.tasks)
    }
}

/// Starts the controllers that the provider supports.
pub(crate) fn spawn(cluster: &Cluster, provider: Provider, args: &Args) {
    if let Some(load_balancers) = provider.load_balancers {
        service::spawn(cluster, load_balancers);
    }
    if let Some(instances) = provider.instances {
        node::spawn(cluster, instances.clone());
        lifecycle::spawn(cluster, instances, args.node_monitor_period);
    }
    if let Some(machines) = provider.machines {
        pool::spawn(cluster, machines);
    }
    if let Some(routes) = provider.routes.filter(|_| args.configure_cloud_routes) {
        route::spawn(cluster, routes, args.cluster_cidr.clone());
    }
}

/// A merge patch that conflicts unless the object is still at this version. Lists are replaced entirely.
fn conditional_patch(object: &impl Object, mut patch: Value) -> Patch {
    patch["metadata"]["resourceVersion"] = object.meta().resource_version.clone().into();
    Patch::Merge(patch)
}

fn provider_error(error: anyhow::Error) -> ReconcileError {
    ReconcileError::Other(format!("{error:#}"))
}
