//! Resolves a Service to a ready endpoint, so that the API server's host needs no proxy rules.

use std::sync::Arc;

use rand::seq::SliceRandom as _;
use serde_json::Value;
use trireme_kinds::Registry;
use trireme_machinery::go::quote;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::Status;
use trireme_machinery::tree;

use crate::types::{Reader, Stored};

/// The port of a Service reference that specifies none.
const DEFAULT_PORT: u16 = 443;

/// A reference to a Service port, from a webhook configuration or an APIService.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ServiceReference {
    /// The Service's namespace.
    pub(crate) namespace: String,
    /// The Service's name.
    pub(crate) name: String,
    /// The port.
    pub(crate) port: u16,
}

/// The cached cluster state that determines how a Service is reached.
#[derive(Clone)]
pub(crate) struct Routing {
    /// The Service, if it exists.
    pub(crate) service: Option<Arc<Stored>>,
    /// Its EndpointSlices.
    pub(crate) slices: Vec<Arc<Stored>>,
}

// === impl ServiceReference ===

impl ServiceReference {
    /// Parses the `service` field of a webhook's or APIService's configuration. Returns `None` if it names no Service.
    #[must_use]
    pub(crate) fn from_value(service: &Value) -> Option<Self> {
        let text = |key: &str| tree::text(service, &[key]).to_owned();
        let port = service["port"].as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or(DEFAULT_PORT);
        service.is_object().then(|| Self { namespace: text("namespace"), name: text("name"), port })
    }

    /// The DNS name that the Service's certificate must be valid for.
    #[must_use]
    pub(crate) fn host(&self) -> String {
        format!("{}.{}.svc", self.name, self.namespace)
    }

    /// Returns the Service's current routing state.
    #[must_use]
    pub(crate) fn routing(&self, reader: &dyn Reader) -> Routing {
        let kind = Registry::builtin().by_resource("", "v1", "services");
        let service = kind.and_then(|kind| reader.get(&kind, &self.namespace, &self.name));
        Routing { service, slices: reader.endpoint_slices(&self.namespace, &self.name) }
    }

    /// Returns the host and port of a random ready endpoint, preferring the Service's primary IP family.
    pub(crate) fn resolve(&self, reader: &dyn Reader) -> Result<(String, u16), Status> {
        let (routing, name, port) = (self.routing(reader), quote(&self.name), self.port);
        let Some(service) = routing.service else {
            return Err(Status::not_found(&GroupResource::new("", "service"), &self.name));
        };
        let service = service.value();
        let spec = &service["spec"];
        if spec["type"] == "ExternalName" {
            return Ok((tree::text(spec, &["externalName"]).to_owned(), port));
        }
        let Some(service_port) = tree::list(spec, &["ports"]).iter().find(|service_port| service_port["port"] == port)
        else {
            return Err(Status::service_unavailable(format!("no service port {port} found for service {name}")));
        };
        let mut candidates: Vec<(bool, String, u16)> = Vec::new();
        for slice in &routing.slices {
            let slice = slice.value();
            let other_family = slice["addressType"] != spec["ipFamilies"][0];
            for (endpoint, port) in ready_endpoints(&slice, tree::text(service_port, &["name"])) {
                candidates
                    .extend(endpoint["addresses"][0].as_str().map(|address| (other_family, address.to_owned(), port)));
            }
        }
        candidates.shuffle(&mut rand::rng());
        match candidates.into_iter().min_by_key(|(other_family, ..)| *other_family) {
            Some((_, address, port)) => Ok((address, port)),
            None => Err(Status::service_unavailable(format!("no endpoints available for service {name}"))),
        }
    }
}

/// The ready endpoints of an EndpointSlice, each with the number of the named port.
pub(crate) fn ready_endpoints<'a>(slice: &'a Value, port_name: &str) -> impl Iterator<Item = (&'a Value, u16)> {
    let port = tree::list(slice, &["ports"]).iter().find(|port| tree::text(port, &["name"]) == port_name);
    let port = port.and_then(|port| u16::try_from(port["port"].as_u64()?).ok());
    let ready = tree::list(slice, &["endpoints"]).iter().filter(|endpoint| endpoint["conditions"]["ready"] != false);
    ready.filter_map(move |endpoint| Some((endpoint, port?)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::auth::testing::Objects;

    fn service(name: &str, spec: Value) -> Value {
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "a"}, "spec": spec})
    }

    fn slice(service_name: &str, family: &str, endpoints: Value) -> Value {
        let name = format!("{service_name}-{}", family.to_lowercase());
        json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": family,
            "metadata": {"name": name, "namespace": "a", "labels": {"kubernetes.io/service-name": service_name}},
            "ports": [{"name": "https", "port": 8443}], "endpoints": endpoints})
    }

    /// The messages are those of upstream's `ResolveEndpoint`.
    #[test]
    fn resolves_a_service_to_a_ready_endpoint() {
        let ports = json!([{"name": "https", "port": 443}, {"port": 80}]);
        let spec = json!({"type": "ClusterIP", "ipFamilies": ["IPv4"], "ports": ports});
        let not_ready = json!({"addresses": ["10.0.0.1"], "conditions": {"ready": false}});
        let reader = Objects::new([
            service("hook", spec.clone()),
            service("six", spec.clone()),
            service("idle", spec),
            service("far", json!({"type": "ExternalName", "externalName": "hook.example"})),
            slice("hook", "IPv4", json!([not_ready, {"addresses": ["10.0.0.2"], "conditions": {"ready": true}}])),
            slice("hook", "IPv6", json!([{"addresses": ["fd00::2"], "conditions": {}}])),
            slice("six", "IPv4", json!([not_ready])),
            slice("six", "IPv6", json!([{"addresses": ["fd00::2"], "conditions": {}}])),
        ]);
        let resolve = |name: &str, port: u16| {
            let reference = ServiceReference { namespace: "a".to_owned(), name: name.to_owned(), port };
            reference.resolve(&*reader).map_err(|status| status.message)
        };
        assert_eq!(resolve("hook", 443).unwrap(), ("10.0.0.2".to_owned(), 8443));
        assert_eq!(resolve("six", 443).unwrap(), ("fd00::2".to_owned(), 8443));
        assert_eq!(resolve("far", 443).unwrap(), ("hook.example".to_owned(), 443));
        assert_eq!(resolve("hook", 8443).unwrap_err(), "no service port 8443 found for service \"hook\"");
        assert_eq!(resolve("hook", 80).unwrap_err(), "no endpoints available for service \"hook\"");
        assert_eq!(resolve("idle", 443).unwrap_err(), "no endpoints available for service \"idle\"");
        assert_eq!(resolve("none", 443).unwrap_err(), "service \"none\" not found");
    }

    #[test]
    fn port_defaults_to_443() {
        let from_value = |value: Value| ServiceReference::from_value(&value);
        let reference = from_value(json!({"namespace": "a", "name": "hook"})).unwrap();
        assert_eq!((reference.port, reference.host().as_str()), (443, "hook.a.svc"));
        assert_eq!(from_value(json!({"name": "hook", "port": 8443})).unwrap().port, 8443);
        assert_eq!(from_value(Value::Null), None);
    }
}
