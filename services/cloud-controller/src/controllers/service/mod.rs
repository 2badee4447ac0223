//! The service controller: gives each Service of type LoadBalancer a load balancer, and deletes it before the Service.

mod plan;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Node, Service};
use serde_json::json;
use trireme_client::{
    Action, Api, Change, Client, EventRecorder, EventType, Object as _, ObjectKey, PatchParams, ReconcileError,
    Reconciler, Store, Triggers, WorkQueue,
};

use self::plan::{FINALIZER, NODES_KEY, ORPHANS_KEY};
use super::{Cluster, conditional_patch};
use crate::objects::{NodeExt as _, ServiceExt as _};
use crate::provider::{self, LoadBalancers, Rejected};

/// As upstream. With one worker, a node update cannot race with a Service sync that still uses the old nodes.
const WORKERS: usize = 1;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// A Service that waits for an address or a port is requeued when one is released. This keeps its Event from expiring.
const EVENT_REFRESH_INTERVAL: Duration = Duration::from_secs(5 * 60);
const ORPHAN_CLEANUP_INTERVAL: Duration = Duration::from_secs(30);

pub(super) fn spawn(cluster: &Cluster, provider: Arc<dyn LoadBalancers>) {
    let (services, nodes) = (cluster.services.store(), cluster.nodes.store());
    let keys_for_node = {
        let services = services.clone();
        move |change: &Change<Node>| plan::keys_for_node(change, &services)
    };
    let controller = cluster
        .controller("service")
        .watch_changes(&cluster.services, move |change| plan::keys_for_service(change, &services, &nodes))
        .depends_on(&cluster.nodes, keys_for_node)
        .initial_key(ObjectKey::cluster(ORPHANS_KEY))
        .skip_span_without_cause();
    let reconciler = ServiceController {
        client: cluster.client.clone(),
        services: cluster.services.store(),
        nodes: cluster.nodes.store(),
        queue: controller.queue(),
        events: cluster.event_recorder("service-controller"),
        provider,
    };
    cluster.tasks.spawn("service-controller", controller.run(WORKERS, Arc::new(reconciler)));
}

struct ServiceController {
    client: Client,
    services: Store<Service>,
    nodes: Store<Node>,
    queue: WorkQueue<ObjectKey>,
    events: EventRecorder,
    provider: Arc<dyn LoadBalancers>,
}

#[async_trait::async_trait]
impl Reconciler for ServiceController {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        // Two keys stand for work on all load balancers. Every other key is a Service's.
        match (key.namespace.as_str(), key.name.as_str()) {
            ("", NODES_KEY) => Ok(self.update_nodes().await),
            ("", ORPHANS_KEY) => Ok(self.delete_orphans().await),
            _ => match self.services.get(key) {
                Some(service) if service.wants_load_balancer() => self.ensure(&service).await,
                // The finalizer shows that it may still have one, although it is being deleted or has changed its type.
                Some(service) if plan::has_finalizer(&service) => self.delete(&service).await,
                _ => Ok(Action::Done),
            },
        }
    }
}

impl ServiceController {
    /// Gives a Service of type LoadBalancer its load balancer, and publishes the address in the Service's status.
    async fn ensure(&self, service: &Service) -> Result<Action, ReconcileError> {
        self.events.event(service, EventType::Normal, "EnsuringLoadBalancer", "Ensuring load balancer");

        // The finalizer comes first, so that the Service cannot disappear and leave its load balancer behind.
        let service = &self.set_finalizer(service, true).await?;

        // Without nodes the Service still gets its address, and the user gets a warning.
        let nodes = self.eligible_nodes();
        if nodes.is_empty() {
            self.report_no_nodes(service);
        }

        let ensured = provider::call("cloud.EnsureLoadBalancer", self.provider.ensure(service, &nodes)).await;
        if let Err(error) = &ensured {
            self.report_failure(service, "failed to ensure load balancer", error);
        }
        let load_balancer = match ensured {
            Ok(load_balancer) => load_balancer,
            // The Service cannot have one, for example because the pool is exhausted, so its status must show none. It
            // is queued again when an address is released, and the timer only keeps its Event from expiring.
            Err(error) if error.is::<Rejected>() => {
                self.set_ingress(service, &[]).await?;
                return Ok(Action::RequeueAfter(EVENT_REFRESH_INTERVAL));
            }
            // Any other failure may be temporary, so the status keeps its address.
            Err(_) => return Ok(Action::RequeueAfter(RETRY_INTERVAL)),
        };

        self.set_ingress(service, &load_balancer.ingress).await?;
        self.events.event(service, EventType::Normal, "EnsuredLoadBalancer", "Ensured load balancer");

        if load_balancer.warnings.is_empty() {
            return Ok(Action::Done);
        }

        // Warnings are repeated as long as they apply, because Events expire.
        for warning in &load_balancer.warnings {
            self.events.event(service, EventType::Warning, warning.reason, &warning.message);
        }
        Ok(Action::RequeueAfter(EVENT_REFRESH_INTERVAL))
    }

    /// Deletes the load balancer of a Service that no longer wants one.
    async fn delete(&self, service: &Service) -> Result<Action, ReconcileError> {
        self.events.event(service, EventType::Normal, "DeletingLoadBalancer", "Deleting load balancer");

        let deleted = provider::call("cloud.EnsureLoadBalancerDeleted", self.provider.ensure_deleted(service)).await;
        if let Err(error) = deleted {
            self.report_failure(service, "failed to delete load balancer", &error);
            return Ok(Action::RequeueAfter(RETRY_INTERVAL));
        }

        // The finalizer goes last, because a terminating Service disappears with it.
        let service = &self.set_ingress(service, &[]).await?;
        self.set_finalizer(service, false).await?;

        self.events.event(service, EventType::Normal, "DeletedLoadBalancer", "Deleted load balancer");
        Ok(Action::Done)
    }

    async fn update_nodes(&self) -> Action {
        let nodes = self.eligible_nodes();
        let mut action = Action::Done;
        for service in self.load_balancer_services().iter().filter(|service| !service.is_pending()) {
            let service = service.as_ref();
            match provider::call("cloud.UpdateLoadBalancer", self.provider.update(service, &nodes)).await {
                Ok(()) if nodes.is_empty() => self.report_no_nodes(service),
                Ok(()) => {
                    let message = "Updated load balancer with new hosts";
                    self.events.event(service, EventType::Normal, "UpdatedLoadBalancer", message);
                }
                Err(error) => {
                    let names: Vec<&str> = nodes.iter().take(20).map(|node| node.name()).collect();
                    let message = format!(
                        "Error updating load balancer with new hosts [{}] [node names limited, total number of nodes: \
                         {}], error: {error:#}",
                        names.join(" "),
                        nodes.len()
                    );
                    self.events.event(service, EventType::Warning, "UpdateLoadBalancerFailed", message);
                    action = Action::RequeueAfter(RETRY_INTERVAL);
                }
            }
        }
        action
    }

    async fn delete_orphans(&self) -> Action {
        let services = self.load_balancer_services();
        match self.provider.retain(&services).await {
            Ok(false) => {}
            Ok(true) => {
                for service in services.iter().filter(|service| plan::needs_address_or_port(service)) {
                    self.queue.add(service.key(), Triggers::default());
                }
            }
            Err(error) => {
                metrics::counter!(provider::ERRORS_METRIC).increment(1);
                tracing::warn!(error = format!("{error:#}"), "failed to delete orphaned load balancers; retrying");
                return Action::RequeueAfter(RETRY_INTERVAL);
            }
        }
        Action::RequeueAfter(ORPHAN_CLEANUP_INTERVAL)
    }

    fn load_balancer_services(&self) -> Vec<Arc<Service>> {
        self.services.list().into_iter().filter(|service| service.wants_load_balancer()).collect()
    }

    fn eligible_nodes(&self) -> Vec<Arc<Node>> {
        self.nodes.list().into_iter().filter(|node| plan::is_eligible(node)).collect()
    }

    fn api(&self, service: &Service) -> Api<Service> {
        self.client.namespaced(&service.key().namespace)
    }

    async fn set_finalizer(&self, service: &Service, present: bool) -> Result<Service, ReconcileError> {
        if plan::has_finalizer(service) == present {
            return Ok(service.clone());
        }
        let others = service.metadata.finalizers.iter().flatten().map(String::as_str).filter(|name| *name != FINALIZER);
        let finalizers: Vec<&str> = others.chain(present.then_some(FINALIZER)).collect();
        let patch = conditional_patch(service, json!({"metadata": {"finalizers": finalizers}}));
        Ok(self.api(service).patch(&service.key().name, &PatchParams::default(), &patch).await?)
    }

    async fn set_ingress(&self, service: &Service, ingress: &[LoadBalancerIngress]) -> Result<Service, ReconcileError> {
        if service.ingress() == ingress {
            return Ok(service.clone());
        }
        let ingress = (!ingress.is_empty()).then_some(ingress);
        let patch = conditional_patch(service, json!({"status": {"loadBalancer": {"ingress": ingress}}}));
        let patched = self.api(service).patch_status(&service.key().name, &PatchParams::default(), &patch).await?;
        let address = patched.ingress_addresses().next().map_or("none".to_owned(), |address| address.to_string());
        tracing::info!(service = %service.key(), address, "updated load balancer status");
        Ok(patched)
    }

    fn report_failure(&self, service: &Service, step: &str, error: &anyhow::Error) {
        tracing::warn!(service = %service.key(), error = format!("{error:#}"), "{step}");
        let message = format!("Error syncing load balancer: {step}: {error:#}");
        self.events.event(service, EventType::Warning, "SyncLoadBalancerFailed", message);
    }

    fn report_no_nodes(&self, service: &Service) {
        let message = "There are no available nodes for LoadBalancer";
        self.events.event(service, EventType::Warning, "UnAvailableLoadBalancer", message);
    }
}
