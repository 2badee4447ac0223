//! Registers this server with the aggregator: a Service, its EndpointSlice, and an APIService for each version.

use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use serde_json::{Value, json};
use trireme_client::{
    ApiResource, Client, DeleteParams, DynApi, Error, Patch, PatchParams, Preconditions, context::untraced,
};
use trireme_machinery::{conditions, meta};
use trireme_service::health::Flag;
use trireme_service::tls::Authorities;

use crate::{GROUP, VERSIONS};

const NAMESPACE: &str = "kube-system";
/// Not `metrics-server`, which is the name that upstream's manifests use.
const NAME: &str = "trireme-metrics-server";
const SYNC_INTERVAL: Duration = Duration::from_secs(10);
/// The interval until the API is available.
const RETRY: Duration = Duration::from_millis(250);

pub(crate) struct Registrar {
    endpoint: SocketAddr,
    ca: Authorities,
    services: DynApi,
    slices: DynApi,
    api_services: DynApi,
}

/// The result of a sync.
#[derive(Debug, PartialEq, Eq)]
enum State {
    Available,
    Unavailable(String),
    /// The named APIService belongs to another server.
    Superseded(String),
}

impl Registrar {
    pub(crate) fn new(client: &Client, endpoint: SocketAddr, ca: Authorities) -> Self {
        Self {
            endpoint,
            ca,
            services: client.dynamic(&ApiResource::of::<Service>(), NAMESPACE),
            slices: client.dynamic(&ApiResource::of::<EndpointSlice>(), NAMESPACE),
            api_services: client.dynamic(&ApiResource::of::<APIService>(), ""),
        }
    }

    /// Keeps the objects up to date, and reports in `ready` whether the aggregator reaches this server.
    pub(crate) async fn run(&self, ready: &Flag) {
        let mut reported = None;
        let mut failures = 0_u32;
        loop {
            let state = match untraced(self.sync()).await {
                Ok(state) => state,
                // The registration outlasts an outage of the API server.
                Err(error) if ready.get() && error.is_outcome_unknown() => {
                    tokio::time::sleep(SYNC_INTERVAL).await;
                    continue;
                }
                Err(error) => State::Unavailable(format!("failed to register: {error}")),
            };
            if reported.as_ref() != Some(&state) {
                state.report(ready);
                reported = Some(state);
            }
            failures = if ready.get() { 0 } else { failures.saturating_add(1) };
            // Polls quickly at startup, but not forever.
            let interval = if failures == 0 { SYNC_INTERVAL } else { RETRY.saturating_mul(1 + failures / 8) };
            tokio::time::sleep(interval.min(SYNC_INTERVAL)).await;
        }
    }

    /// Removes the APIServices that point to this server, and its endpoint. The Service stays, with its cluster IP.
    pub(crate) async fn unregister(&self) -> anyhow::Result<()> {
        let unregister = async {
            self.withdraw(&self.read().await?).await?;
            delete(&self.slices, NAME, &DeleteParams::default()).await
        };
        Ok(untraced(unregister).await?)
    }

    async fn sync(&self) -> Result<State, Error> {
        let present = self.read().await?;
        // One server must serve the whole group, or kubectl and the autoscaler would see different metrics.
        if let Some(foreign) = present.iter().find(|api_service| !is_own(api_service)) {
            self.withdraw(&present).await?;
            return Ok(State::Superseded(meta::name(foreign).to_owned()));
        }
        apply(&self.services, service(self.endpoint), true).await?;
        apply(&self.slices, endpoint_slice(self.endpoint), true).await?;
        let mut applied = Vec::new();
        for (version, priority) in VERSIONS.into_iter().zip([200, 100]) {
            let mut wanted = api_service(version, priority, &self.ca.pem());
            // Another server may have registered since the read. Either way that makes the apply conflict.
            let known = present.iter().find(|known| meta::name(known) == meta::name(&wanted));
            if let Some(known) = known {
                wanted["metadata"]["resourceVersion"] = known["metadata"]["resourceVersion"].clone();
            }
            applied.push(apply(&self.api_services, wanted, known.is_some()).await?);
        }
        Ok(availability(&applied))
    }

    async fn read(&self) -> Result<Vec<Value>, Error> {
        let mut present = Vec::new();
        for version in VERSIONS {
            let api_service = self.api_services.get_opt(&format!("{version}.{GROUP}")).await?;
            present.extend(api_service.map(|api_service| api_service.value().clone()));
        }
        Ok(present)
    }

    async fn withdraw(&self, present: &[Value]) -> Result<(), Error> {
        for own in present.iter().filter(|api_service| is_own(api_service)) {
            let resource_version = own["metadata"]["resourceVersion"].as_str().map(str::to_owned);
            let preconditions = Some(Preconditions { uid: None, resource_version });
            delete(&self.api_services, meta::name(own), &DeleteParams { preconditions, ..DeleteParams::default() })
                .await?;
        }
        Ok(())
    }
}

impl State {
    fn report(&self, ready: &Flag) {
        match self {
            Self::Available => {
                tracing::info!("{GROUP} is available");
                ready.pass();
            }
            Self::Superseded(api_service) => {
                tracing::info!(api_service, "another server provides {GROUP}; standing by");
                ready.pass();
            }
            Self::Unavailable(reason) => {
                tracing::info!(reason, "{GROUP} is not available");
                ready.fail(reason);
            }
        }
    }
}

async fn apply(api: &DynApi, object: Value, force: bool) -> Result<Value, Error> {
    let (name, params) = (meta::name(&object).to_owned(), PatchParams { force, ..PatchParams::apply(NAME) });
    Ok(api.patch(&name, &params, &Patch::Apply(object)).await?.value().clone())
}

async fn delete(api: &DynApi, name: &str, params: &DeleteParams) -> Result<(), Error> {
    match api.delete(name, params).await {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

fn is_own(api_service: &Value) -> bool {
    let service = &api_service["spec"]["service"];
    service["namespace"] == NAMESPACE && service["name"] == NAME
}

fn availability(api_services: &[Value]) -> State {
    let Some(failing) = api_services.iter().find(|api_service| !conditions::holds(api_service, "Available")) else {
        return State::Available;
    };
    let message = conditions::find(failing, "Available").and_then(|condition| condition["message"].as_str());
    State::Unavailable(format!("APIService {}: {}", meta::name(failing), message.unwrap_or("not checked yet")))
}

fn family(endpoint: SocketAddr) -> &'static str {
    if endpoint.is_ipv4() { "IPv4" } else { "IPv6" }
}

fn service(endpoint: SocketAddr) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": NAME, "namespace": NAMESPACE},
        "spec": {"ports": [{"name": "https", "protocol": "TCP", "port": 443, "targetPort": endpoint.port()}]},
    })
}

fn endpoint_slice(endpoint: SocketAddr) -> Value {
    let labels = json!({
        "kubernetes.io/service-name": NAME,
        "endpointslice.kubernetes.io/managed-by": "metrics-server.trireme.dev",
    });
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": NAME, "namespace": NAMESPACE, "labels": labels},
        "addressType": family(endpoint),
        "endpoints": [{"addresses": [endpoint.ip().to_string()], "conditions": {"ready": true}}],
        "ports": [{"name": "https", "protocol": "TCP", "port": endpoint.port()}],
    })
}

fn api_service(version: &str, priority: i32, ca: &[u8]) -> Value {
    json!({
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": {"name": format!("{version}.{GROUP}")},
        "spec": {
            "group": GROUP,
            "version": version,
            "groupPriorityMinimum": 100,
            "versionPriority": priority,
            "service": {"namespace": NAMESPACE, "name": NAME, "port": 443},
            "caBundle": STANDARD.encode(ca),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_api_service_belongs_to_the_server_that_it_points_to() {
        let mut object = api_service("v1beta1", 100, b"");
        assert!(is_own(&object));
        object["spec"]["service"]["name"] = json!("metrics-server");
        assert!(!is_own(&object));
        object["spec"]["service"] = Value::Null;
        assert!(!is_own(&object));
    }

    #[test]
    fn every_version_must_be_available() {
        let with_status = |version, status| {
            let mut object = api_service(version, 100, b"");
            object["status"] = json!({"conditions": [{"type": "Available", "status": status, "message": "no route"}]});
            object
        };
        assert_eq!(availability(&[with_status("v1", "True"), with_status("v1beta1", "True")]), State::Available);
        assert_eq!(
            availability(&[with_status("v1", "True"), with_status("v1beta1", "False")]),
            State::Unavailable("APIService v1beta1.metrics.k8s.io: no route".into())
        );
    }
}
