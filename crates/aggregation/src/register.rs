//! Registers this server with the aggregator: a Service, its EndpointSlice, and an APIService for each version.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use serde_json::{Value, json};
use trireme_client::{
    ApiResource, Client, DeleteParams, DynApi, Error, Patch, PatchParams, Preconditions, context::untraced,
};
use trireme_machinery::{conditions, meta};
use trireme_service::health::Flag;
use trireme_service::tls::CaBundle;

use crate::ApiGroup;

const NAMESPACE: &str = "kube-system";
/// Trireme's API servers serve this annotation's value as the version's discovery document.
const DISCOVERY_ANNOTATION: &str = "trireme.dev/discovery";
const SYNC_INTERVAL: Duration = Duration::from_secs(10);
/// The retry interval until the API is available.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Keeps a server registered with the aggregator.
pub struct Registrar {
    group: &'static ApiGroup,
    endpoint: SocketAddr,
    ca: CaBundle,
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
    pub(crate) fn new(client: &Client, group: &'static ApiGroup, endpoint: SocketAddr, ca: CaBundle) -> Self {
        Self {
            group,
            endpoint,
            ca,
            services: client.dynamic(&ApiResource::of::<Service>(), NAMESPACE),
            slices: client.dynamic(&ApiResource::of::<EndpointSlice>(), NAMESPACE),
            api_services: client.dynamic(&ApiResource::of::<APIService>(), ""),
        }
    }

    /// Keeps the objects up to date, and reports in `ready` whether the aggregator reaches this server.
    pub fn run<'a>(&'a self, ready: &'a Flag) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut reported = None;
            let mut failures = 0_u32;
            loop {
                let state = match untraced(self.sync()).await {
                    Ok(state) => state,
                    // The registration stays valid during an outage of the API server.
                    Err(error) if ready.get() && error.is_outcome_unknown() => {
                        tokio::time::sleep(SYNC_INTERVAL).await;
                        continue;
                    }
                    Err(error) => State::Unavailable(format!("failed to register: {error}")),
                };
                if reported.as_ref() != Some(&state) {
                    state.report(self.group.name, ready);
                    reported = Some(state);
                }
                failures = if ready.get() { 0 } else { failures.saturating_add(1) };
                // Polls quickly at startup, but not forever.
                let interval =
                    if failures == 0 { SYNC_INTERVAL } else { RETRY_INTERVAL.saturating_mul(1 + failures / 8) };
                tokio::time::sleep(interval.min(SYNC_INTERVAL)).await;
            }
        })
    }

    /// Removes the APIServices that point to this server, and its endpoint. The Service stays, with its cluster IP.
    ///
    /// # Errors
    /// A request to the API server failed.
    pub async fn unregister(&self) -> anyhow::Result<()> {
        let unregister = async {
            self.delete_owned(&self.get_api_services().await?).await?;
            delete(&self.slices, &self.group.service_name(), &DeleteParams::default()).await
        };
        Ok(untraced(unregister).await?)
    }

    async fn sync(&self) -> Result<State, Error> {
        let existing = self.get_api_services().await?;
        // One server must serve the whole group, or clients of different versions would see different data.
        if let Some(foreign) = existing.iter().find(|api_service| !is_owned(self.group, api_service)) {
            self.delete_owned(&existing).await?;
            return Ok(State::Superseded(meta::name(foreign).to_owned()));
        }
        self.ensure(&self.services, service(self.group, self.endpoint)).await?;
        if !self.endpoint.ip().is_loopback() {
            self.ensure(&self.slices, endpoint_slice(self.group, self.endpoint)).await?;
        }
        let mut applied = Vec::new();
        for (version, priority) in self.group.versions.iter().zip(std::iter::once(200).chain(std::iter::repeat(100))) {
            let mut desired = api_service(self.group, version, priority, service_port(self.endpoint), &self.ca.pem());
            // If another server has registered since the read, the apply conflicts, whether it creates or updates.
            let current = existing.iter().find(|current| meta::name(current) == meta::name(&desired));
            if let Some(current) = current {
                desired["metadata"]["resourceVersion"] = current["metadata"]["resourceVersion"].clone();
            }
            applied.push(match current {
                Some(current) if has_desired_fields(current, &desired) => current.clone(),
                _ => self.apply(&self.api_services, desired, current.is_some()).await?,
            });
        }
        Ok(availability(&applied))
    }

    /// Reads before it writes: even a write that changes nothing is traced and audited.
    async fn ensure(&self, api: &DynApi, desired: Value) -> Result<(), Error> {
        let existing = api.get(meta::name(&desired)).await;
        if !existing.is_ok_and(|existing| has_desired_fields(existing.value(), &desired)) {
            self.apply(api, desired, true).await?;
        }
        Ok(())
    }

    async fn apply(&self, api: &DynApi, object: Value, force: bool) -> Result<Value, Error> {
        let name = meta::name(&object).to_owned();
        let params = PatchParams { force, ..PatchParams::apply(self.group.service_name()) };
        Ok(api.patch(&name, &params, &Patch::Apply(object)).await?.value().clone())
    }

    async fn get_api_services(&self) -> Result<Vec<Value>, Error> {
        let mut existing = Vec::new();
        for version in self.group.versions {
            let api_service = self.api_services.get_opt(&format!("{version}.{}", self.group.name)).await?;
            existing.extend(api_service.map(|api_service| api_service.value().clone()));
        }
        Ok(existing)
    }

    async fn delete_owned(&self, existing: &[Value]) -> Result<(), Error> {
        for owned in existing.iter().filter(|api_service| is_owned(self.group, api_service)) {
            let resource_version = owned["metadata"]["resourceVersion"].as_str().map(str::to_owned);
            let preconditions = Some(Preconditions { uid: None, resource_version });
            delete(&self.api_services, meta::name(owned), &DeleteParams { preconditions, ..DeleteParams::default() })
                .await?;
        }
        Ok(())
    }
}

impl State {
    fn report(&self, group: &str, ready: &Flag) {
        match self {
            Self::Available => {
                tracing::info!("{group} is available");
                ready.pass();
            }
            Self::Superseded(api_service) => {
                tracing::info!(api_service, "another server provides {group}; standing by");
                ready.pass();
            }
            Self::Unavailable(reason) => {
                tracing::info!(reason, "{group} is not available");
                ready.fail(reason);
            }
        }
    }
}

async fn delete(api: &DynApi, name: &str, params: &DeleteParams) -> Result<(), Error> {
    match api.delete(name, params).await {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

/// Whether `existing` has every field of `desired`. Extra fields, such as defaults, are ignored.
fn has_desired_fields(existing: &Value, desired: &Value) -> bool {
    match (existing, desired) {
        (Value::Object(_), Value::Object(desired)) => {
            desired.iter().all(|(key, value)| has_desired_fields(&existing[key], value))
        }
        (Value::Array(existing), Value::Array(desired)) => {
            existing.len() == desired.len()
                && existing.iter().zip(desired).all(|(existing, desired)| has_desired_fields(existing, desired))
        }
        _ => existing == desired,
    }
}

fn is_owned(group: &ApiGroup, api_service: &Value) -> bool {
    let service = &api_service["spec"]["service"];
    service["namespace"] == NAMESPACE && service["name"] == group.service_name()
}

fn availability(api_services: &[Value]) -> State {
    let Some(failing) = api_services.iter().find(|api_service| !conditions::is_true(api_service, "Available")) else {
        return State::Available;
    };
    let message = conditions::find(failing, "Available").and_then(|condition| condition["message"].as_str());
    State::Unavailable(format!("APIService {}: {}", meta::name(failing), message.unwrap_or("not checked yet")))
}

fn address_type(endpoint: SocketAddr) -> &'static str {
    if endpoint.is_ipv4() { "IPv4" } else { "IPv6" }
}

fn service_port(endpoint: SocketAddr) -> u16 {
    if endpoint.ip().is_loopback() { endpoint.port() } else { 443 }
}

/// An EndpointSlice cannot hold a loopback address, so a server on the API server's own host gets an ExternalName
/// Service.
fn service(group: &ApiGroup, endpoint: SocketAddr) -> Value {
    let spec = match endpoint.ip() {
        IpAddr::V4(ip) if ip.is_loopback() => json!({"type": "ExternalName", "externalName": ip.to_string()}),
        IpAddr::V6(ip) if ip.is_loopback() => json!({"type": "ExternalName", "externalName": "localhost"}),
        _ => json!({"ports": [{"name": "https", "protocol": "TCP", "port": 443, "targetPort": endpoint.port()}]}),
    };
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": group.service_name(), "namespace": NAMESPACE},
        "spec": spec,
    })
}

fn endpoint_slice(group: &ApiGroup, endpoint: SocketAddr) -> Value {
    let labels = json!({
        "kubernetes.io/service-name": group.service_name(),
        "endpointslice.kubernetes.io/managed-by": format!("{}.trireme.dev", group.server),
    });
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": group.service_name(), "namespace": NAMESPACE, "labels": labels},
        "addressType": address_type(endpoint),
        "endpoints": [{"addresses": [endpoint.ip().to_string()], "conditions": {"ready": true}}],
        "ports": [{"name": "https", "protocol": "TCP", "port": endpoint.port()}],
    })
}

fn api_service(group: &ApiGroup, version: &str, priority: i32, port: u16, ca: &[u8]) -> Value {
    let mut metadata = json!({"name": format!("{version}.{}", group.name)});
    if group.static_discovery {
        metadata["annotations"] = json!({DISCOVERY_ANNOTATION: group.resource_list(version).to_string()});
    }
    json!({
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": metadata,
        "spec": {
            "group": group.name,
            "version": version,
            "groupPriorityMinimum": 100,
            "versionPriority": priority,
            "service": {"namespace": NAMESPACE, "name": group.service_name(), "port": port},
            "caBundle": STANDARD.encode(ca),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::tests::GROUP;

    #[test]
    fn api_service_is_owned_by_its_target_server() {
        let mut object = api_service(&GROUP, "v1beta1", 100, 443, b"");
        assert!(is_owned(&GROUP, &object));
        object["spec"]["service"]["name"] = json!("metrics-server");
        assert!(!is_owned(&GROUP, &object));
        object["spec"]["service"] = Value::Null;
        assert!(!is_owned(&GROUP, &object));
    }

    #[test]
    fn only_desired_fields_are_compared() {
        let desired = service(&GROUP, "10.0.0.1:4443".parse().unwrap());
        let mut existing = desired.clone();
        existing["spec"]["clusterIP"] = json!("10.96.0.9");
        assert!(has_desired_fields(&existing, &desired));
        existing["spec"]["ports"][0]["targetPort"] = json!(1);
        assert!(!has_desired_fields(&existing, &desired));
    }

    #[test]
    fn every_version_must_be_available() {
        let with_status = |version, status| {
            let mut object = api_service(&GROUP, version, 100, 443, b"");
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
