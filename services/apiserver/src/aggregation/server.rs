//! The fields of an APIService that locate its server.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::ClientConfig;
use serde_json::Value;
use trireme_machinery::{conditions, gvk, meta};
use trireme_service::tls::{Identity, client_config_with, insecure_client_config};

use crate::outbound::service::ServiceReference;
use crate::outbound::trust;

/// Holds the server's `APIResourceList`. API servers then serve it themselves, so an outage of that server cannot fail
/// discovery, and with it namespace deletion and garbage collection.
const DISCOVERY_ANNOTATION: &str = "trireme.dev/discovery";

/// An aggregated API server for one group and version.
pub(crate) struct Server {
    /// The APIService's name.
    pub(crate) name: String,
    /// The group.
    pub(crate) group: String,
    /// The version.
    pub(crate) version: String,
    /// The group's priority.
    pub(crate) group_priority: i64,
    /// The version's priority within its group.
    pub(crate) version_priority: i64,
    /// The Service that exposes the server.
    pub(crate) service: ServiceReference,
    /// Whether it is known to be available.
    pub(crate) available: bool,
    /// The resources that the APIService declares, if it does.
    pub(crate) discovery: Option<Value>,
    /// The APIService's spec.
    pub(crate) spec: Value,
    /// The TLS client configuration, or why it could not be built.
    pub(super) tls: Result<Arc<ClientConfig>, String>,
}

// === impl Server ===

impl Server {
    /// Returns the server that an APIService refers to, or `None` if it is served locally.
    pub(super) fn from_api_service(api_service: &Value, identity: Option<&Identity>) -> Option<Self> {
        let spec = &api_service["spec"];
        let service = ServiceReference::from_value(&spec["service"])?;
        let text = |key: &str| spec[key].as_str().unwrap_or_default().to_owned();
        Some(Self {
            name: meta::name(api_service).to_owned(),
            group: text("group"),
            version: text("version"),
            group_priority: spec["groupPriorityMinimum"].as_i64().unwrap_or_default(),
            version_priority: spec["versionPriority"].as_i64().unwrap_or_default(),
            available: conditions::is_true(api_service, "Available"),
            discovery: declared_resources(api_service),
            tls: tls(spec, identity),
            spec: spec.clone(),
            service,
        })
    }

    /// Whether both have the same configuration. All other fields derive from those compared.
    pub(super) fn same_config(&self, other: &Self) -> bool {
        (&self.name, self.available, &self.spec, &self.discovery)
            == (&other.name, other.available, &other.spec, &other.discovery)
    }

    /// The path of its group and version.
    #[must_use]
    pub(crate) fn path(&self) -> String {
        gvk::path(&self.group, &self.version)
    }
}

fn declared_resources(api_service: &Value) -> Option<Value> {
    let list: Value = serde_json::from_str(meta::annotation(api_service, DISCOVERY_ANNOTATION)?).ok()?;
    (list["kind"] == "APIResourceList" && list["resources"].is_array()).then_some(list)
}

fn tls(spec: &Value, identity: Option<&Identity>) -> Result<Arc<ClientConfig>, String> {
    let protocols = &["http/1.1"];
    if spec["insecureSkipTLSVerify"] == true {
        return insecure_client_config(identity, protocols).map_err(|error| error.to_string());
    }
    let bundle = spec["caBundle"].as_str().unwrap_or_default();
    let ca_bundle = STANDARD.decode(bundle).map_err(|error| format!("spec.caBundle: {error}"))?;
    client_config_with(trust::verifier(&ca_bundle)?, identity, protocols).map_err(|error| error.to_string())
}
