//! Maintains the `Available` condition of APIServices.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::{join_all, select_ok};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;
use trireme_kinds::Kind;
use trireme_machinery::go::quote;
use trireme_machinery::status::Status;
use trireme_machinery::{conditions, time};

use super::ensure::ignore_not_found;
use super::{BootstrapController, ControllerContext};
use crate::aggregation::{Aggregation, Server};
use crate::error::Error;
use crate::outbound::service::{Routing, ready_endpoints};
use crate::types::{Context, Objects};

/// The number of concurrent probes of a server. One success is enough.
const CONCURRENT_PROBES: usize = 5;
/// The probe timeout.
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);
/// The probe intervals for a server that responded, and for one that did not.
const PROBE_INTERVALS: [Duration; 2] = [Duration::from_secs(30), Duration::from_secs(2)];

const AVAILABLE: &str = "Available";

/// The controller that maintains the availability conditions of APIServices.
pub(crate) struct Availability {
    objects: Arc<dyn Objects>,
    aggregation: Aggregation,
    kind: Arc<Kind>,
    /// The time and inputs of each server's last probe. Only the controller's own task uses it.
    probes: Mutex<HashMap<String, LastProbe>>,
    /// The ID of the APIService snapshot in which all local APIServices had their condition.
    synced_snapshot: AtomicU64,
}

/// The time and inputs of a probe.
struct LastProbe {
    spec: Value,
    routing: Vec<i64>,
    probed_at: Instant,
    available: bool,
}

/// Why an APIService is or is not available.
struct Verdict {
    available: bool,
    reason: &'static str,
    message: String,
}

// === impl Availability ===

impl Availability {
    /// Creates the controller.
    pub(crate) fn new(deps: &ControllerContext) -> Result<Self, Error> {
        let kind = deps.kind("apiregistration.k8s.io", "apiservices")?;
        let (objects, aggregation) = (deps.objects.clone(), deps.aggregation.clone());
        Ok(Self { objects, aggregation, kind, probes: Mutex::default(), synced_snapshot: AtomicU64::new(u64::MAX) })
    }

    /// Whether a probe is due, because something changed or the interval elapsed.
    fn is_due(&self, server: &Server, routing: &Routing) -> bool {
        let probes = self.probes.lock();
        probes.get(&server.name).is_none_or(|last| {
            let interval = if last.available { PROBE_INTERVALS[0] } else { PROBE_INTERVALS[1] };
            last.spec != server.spec || last.routing != revisions(routing) || last.probed_at.elapsed() >= interval
        })
    }

    async fn evaluate(&self, server: &Server, routing: &Routing) -> Verdict {
        let unavailable = |reason, message| Verdict { available: false, reason, message };
        if let Err((reason, message)) = precheck(server, routing) {
            return unavailable(reason, message);
        }
        match select_ok((0..CONCURRENT_PROBES).map(|_| Box::pin(self.probe(server)))).await {
            Ok(_) => Verdict { available: true, reason: "Passed", message: "all checks passed".to_owned() },
            Err(error) => unavailable("FailedDiscoveryCheck", error),
        }
    }

    /// Updates the condition of one server's APIService.
    async fn reconcile(&self, server: &Server) -> Result<(), Status> {
        let routing = self.aggregation.routing(server);
        if !self.is_due(server, &routing) {
            return Ok(());
        }
        let verdict = self.evaluate(server, &routing).await;
        let unavailable = if verdict.available { 0.0 } else { 1.0 };
        metrics::gauge!("aggregator_unavailable_apiservice", "name" => server.name.clone()).set(unavailable);
        self.set_condition(&server.name, &verdict).await?;
        let (spec, routing) = (server.spec.clone(), revisions(&routing));
        let last = LastProbe { spec, routing, probed_at: Instant::now(), available: verdict.available };
        self.probes.lock().insert(server.name.clone(), last);
        Ok(())
    }

    /// Requests a document that every server has.
    async fn probe(&self, server: &Server) -> Result<(), String> {
        let (path, address) = (server.path(), self.aggregation.locate(server).map_err(|status| status.message)?);
        let code = address.status(server, &path, PROBE_TIMEOUT).await?.as_u16();
        if (200..300).contains(&code) {
            return Ok(());
        }
        let url = address.url(&path);
        Err(format!("failing or missing response from {url}: bad status from {url}: {code}"))
    }

    /// Marks APIServices that have no remote server as available, since this server serves them.
    async fn mark_local_available(&self) -> Result<(), Status> {
        let reader = self.objects.reader();
        let snapshot_id = reader.snapshot_id(&self.kind);
        if self.synced_snapshot.load(Ordering::Relaxed) == snapshot_id {
            return Ok(());
        }
        let message = "Local APIServices are always available".to_owned();
        let verdict = Verdict { available: true, reason: "Local", message };
        for stored in reader.list(&self.kind, None) {
            if !stored.value()["spec"]["service"].is_object() {
                self.set_condition(&stored.name, &verdict).await?;
            }
        }
        self.synced_snapshot.store(snapshot_id, Ordering::Relaxed);
        Ok(())
    }

    async fn set_condition(&self, name: &str, verdict: &Verdict) -> Result<(), Status> {
        let context = Context::internal(self.health_check_name());
        let now = time::format(context.now);
        let Some(stored) = self.objects.reader().get(&self.kind, "", name) else { return Ok(()) };
        let value = stored.value();
        let existing = conditions::find(&value, AVAILABLE);
        let status = if verdict.available { "True" } else { "False" };
        let matches = |condition: &Value| {
            condition["status"] == status
                && condition["reason"] == verdict.reason
                && condition["message"] == verdict.message.as_str()
        };
        if existing.is_some_and(matches) {
            return Ok(());
        }
        if !verdict.available && existing.is_some_and(|condition| condition["status"] == "True") {
            let labels = [("name", name.to_owned()), ("reason", verdict.reason.to_owned())];
            metrics::counter!("aggregator_unavailable_apiservice_total", &labels).increment(1);
        }
        let mut change = |value: &mut Value| {
            conditions::set(value, AVAILABLE, verdict.available, verdict.reason, &verdict.message, &now);
            Ok(())
        };
        ignore_not_found(self.objects.update(&context, &self.kind, "", name, "status", &mut change).await)
    }
}

#[async_trait]
impl BootstrapController for Availability {
    fn health_check_name(&self) -> &'static str {
        "poststarthook/apiservice-status-remote-available-controller"
    }

    fn health_check_names(&self) -> Vec<&'static str> {
        vec![
            "poststarthook/start-kube-aggregator-informers",
            "poststarthook/apiservice-status-local-available-controller",
            self.health_check_name(),
        ]
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(500)
    }

    async fn run(&self) -> Result<(), Status> {
        self.mark_local_available().await?;
        let servers = self.aggregation.servers();
        self.probes.lock().retain(|name, _| servers.iter().any(|server| server.name == *name));
        // Probe concurrently, so that a round takes only as long as the slowest server.
        let reconciles = servers.iter().map(|server| self.reconcile(server));
        join_all(reconciles).await.into_iter().collect()
    }
}

fn revisions(routing: &Routing) -> Vec<i64> {
    routing.service.iter().chain(&routing.slices).map(|stored| stored.revision).collect()
}

/// Checks for problems that are detectable without a probe.
fn precheck(server: &Server, routing: &Routing) -> Result<(), (&'static str, String)> {
    let reference = &server.service;
    let (name, namespace, port) = (&reference.name, quote(&reference.namespace), reference.port);
    let Some(service) = &routing.service else {
        return Err(("ServiceNotFound", format!("service/{name} in {namespace} is not present")));
    };
    let service = service.value();
    if service["spec"]["type"] != "ClusterIP" {
        return Ok(());
    }
    let ports = service["spec"]["ports"].as_array().into_iter().flatten();
    let Some(service_port) = ports.into_iter().find(|service_port| service_port["port"] == port) else {
        let reason = format!("service/{name} in {namespace} is not listening on port {port}");
        return Err(("ServicePortError", reason));
    };
    if routing.slices.is_empty() {
        let reason = format!("cannot find endpointslices for service/{name} in {namespace}");
        return Err(("EndpointsNotFound", reason));
    }
    let port_name = service_port["name"].as_str().unwrap_or_default();
    if routing.slices.iter().any(|slice| ready_endpoints(&slice.value(), port_name).next().is_some()) {
        return Ok(());
    }
    let port_name = quote(port_name);
    let reason =
        format!("endpointslices for service/{name} in {namespace} have no addresses with port name {port_name}");
    Err(("MissingEndpoints", reason))
}
