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

use super::ensure::unless_gone;
use super::{BootstrapController, Surroundings};
use crate::aggregation::{Aggregation, Server};
use crate::contract::{Context, Objects};
use crate::error::Error;
use crate::outbound::service::{Way, ready};

/// The number of concurrent probes of a server. One success is enough.
const ATTEMPTS: usize = 5;
/// The probe timeout.
const TIMEOUT: Duration = Duration::from_secs(6);
/// The probe intervals for a server that responded, and for one that did not.
const AGAIN: [Duration; 2] = [Duration::from_secs(30), Duration::from_secs(2)];

const AVAILABLE: &str = "Available";

/// The controller that maintains the availability conditions of APIServices.
pub(crate) struct Availability {
    objects: Arc<dyn Objects>,
    aggregation: Aggregation,
    kind: Arc<Kind>,
    /// The time and inputs of each server's last probe. Only the controller's own task uses it.
    asked: Mutex<HashMap<String, LastProbe>>,
    /// The APIService edition at which all local APIServices had their condition.
    settled: AtomicU64,
}

/// The time and inputs of a probe.
struct LastProbe {
    spec: Value,
    way: Vec<i64>,
    at: Instant,
    well: bool,
}

/// Why an APIService is or is not available.
struct Verdict {
    well: bool,
    reason: &'static str,
    message: String,
}

// === impl Availability ===

impl Availability {
    /// Creates the controller.
    pub(crate) fn new(around: &Surroundings) -> Result<Self, Error> {
        let kind = around.kind("apiregistration.k8s.io", "apiservices")?;
        let (objects, aggregation) = (around.objects.clone(), around.aggregation.clone());
        Ok(Self { objects, aggregation, kind, asked: Mutex::default(), settled: AtomicU64::new(u64::MAX) })
    }

    /// Whether a probe is due, because something changed or the interval elapsed.
    fn is_due(&self, server: &Server, way: &Way) -> bool {
        let asked = self.asked.lock();
        asked.get(&server.name).is_none_or(|asked| {
            let again = if asked.well { AGAIN[0] } else { AGAIN[1] };
            asked.spec != server.spec || asked.way != revisions(way) || asked.at.elapsed() >= again
        })
    }

    async fn judge(&self, server: &Server, way: &Way) -> Verdict {
        let no = |reason, message| Verdict { well: false, reason, message };
        if let Err((reason, message)) = look(server, way) {
            return no(reason, message);
        }
        match select_ok((0..ATTEMPTS).map(|_| Box::pin(self.ask(server)))).await {
            Ok(_) => Verdict { well: true, reason: "Passed", message: "all checks passed".to_owned() },
            Err(why) => no("FailedDiscoveryCheck", why),
        }
    }

    /// Updates the condition of one server's APIService.
    async fn tend(&self, server: &Server) -> Result<(), Status> {
        let way = self.aggregation.way(server);
        if !self.is_due(server, &way) {
            return Ok(());
        }
        let verdict = self.judge(server, &way).await;
        let unavailable = if verdict.well { 0.0 } else { 1.0 };
        metrics::gauge!("aggregator_unavailable_apiservice", "name" => server.name.clone()).set(unavailable);
        self.say(&server.name, &verdict).await?;
        let (spec, way) = (server.spec.clone(), revisions(&way));
        let asked = LastProbe { spec, way, at: Instant::now(), well: verdict.well };
        self.asked.lock().insert(server.name.clone(), asked);
        Ok(())
    }

    /// Requests a document that every server has.
    async fn ask(&self, server: &Server) -> Result<(), String> {
        let (path, address) = (server.path(), self.aggregation.locate(server).map_err(|status| status.message)?);
        let code = address.ask(server, &path, &[], TIMEOUT).await?.status().as_u16();
        if (200..300).contains(&code) {
            return Ok(());
        }
        let url = address.url(&path);
        Err(format!("failing or missing response from {url}: bad status from {url}: {code}"))
    }

    /// Marks APIServices that have no remote server as available, since this server serves them.
    async fn settle_own(&self) -> Result<(), Status> {
        let reader = self.objects.reader();
        let edition = reader.edition(&self.kind);
        if self.settled.load(Ordering::Relaxed) == edition {
            return Ok(());
        }
        let message = "Local APIServices are always available".to_owned();
        let verdict = Verdict { well: true, reason: "Local", message };
        for stored in reader.list(&self.kind, None) {
            if !stored.value()["spec"]["service"].is_object() {
                self.say(&stored.name, &verdict).await?;
            }
        }
        self.settled.store(edition, Ordering::Relaxed);
        Ok(())
    }

    async fn say(&self, name: &str, verdict: &Verdict) -> Result<(), Status> {
        let context = Context::internal(self.check());
        let now = time::format(context.now);
        let Some(stored) = self.objects.reader().get(&self.kind, "", name) else { return Ok(()) };
        let value = stored.value();
        let known = conditions::find(&value, AVAILABLE);
        let status = if verdict.well { "True" } else { "False" };
        let said = |condition: &Value| {
            condition["status"] == status
                && condition["reason"] == verdict.reason
                && condition["message"] == verdict.message.as_str()
        };
        if known.is_some_and(said) {
            return Ok(());
        }
        let mut change = |value: &mut Value| {
            conditions::set(value, AVAILABLE, verdict.well, verdict.reason, &verdict.message, &now);
            Ok(())
        };
        unless_gone(self.objects.update(&context, &self.kind, "", name, "status", &mut change).await)
    }
}

#[async_trait]
impl BootstrapController for Availability {
    fn check(&self) -> &'static str {
        "poststarthook/apiservice-status-remote-available-controller"
    }

    fn rhythm(&self) -> Duration {
        Duration::from_millis(500)
    }

    async fn run(&self) -> Result<(), Status> {
        self.settle_own().await?;
        let servers = self.aggregation.servers();
        self.asked.lock().retain(|name, _| servers.iter().any(|server| server.name == *name));
        // Probe concurrently, so that a round takes only as long as the slowest server.
        let tended = servers.iter().map(|server| self.tend(server));
        join_all(tended).await.into_iter().collect()
    }
}

fn revisions(way: &Way) -> Vec<i64> {
    way.service.iter().chain(&way.slices).map(|stored| stored.revision).collect()
}

/// Checks for problems that are detectable without a probe.
fn look(server: &Server, way: &Way) -> Result<(), (&'static str, String)> {
    let reference = &server.service;
    let (name, namespace, port) = (&reference.name, quote(&reference.namespace), reference.port);
    let Some(service) = &way.service else {
        return Err(("ServiceNotFound", format!("service/{name} in {namespace} is not present")));
    };
    let service = service.value();
    if service["spec"]["type"] != "ClusterIP" {
        return Ok(());
    }
    let ports = service["spec"]["ports"].as_array().into_iter().flatten();
    let Some(known) = ports.into_iter().find(|known| known["port"] == port) else {
        let why = format!("service/{name} in {namespace} is not listening on port {port}");
        return Err(("ServicePortError", why));
    };
    if way.slices.is_empty() {
        let why = format!("cannot find endpointslices for service/{name} in {namespace}");
        return Err(("EndpointsNotFound", why));
    }
    let port_name = known["name"].as_str().unwrap_or_default();
    if way.slices.iter().any(|slice| ready(&slice.value(), port_name).next().is_some()) {
        return Ok(());
    }
    let port_name = quote(port_name);
    let why = format!("endpointslices for service/{name} in {namespace} have no addresses with port name {port_name}");
    Err(("MissingEndpoints", why))
}
