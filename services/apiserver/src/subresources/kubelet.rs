//! Connects to a kubelet over HTTPS at its Node's address, with the API server's client certificate.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Method, Response};
use hyper::body::Incoming;
use rustls::ClientConfig;
use serde_json::Value;
use trireme_https::BandwidthLimit;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::status::Status;
use trireme_service::tls::{self, CaBundle, Identity};

use crate::config::Config;
use crate::error::Error;
use crate::outbound::dial::{Body, Endpoint, SendError, authority};
use crate::required_kinds;
use crate::types::Objects;

/// Connects to kubelets.
pub(crate) struct Kubelets {
    objects: Arc<dyn Objects>,
    nodes: Arc<Kind>,
    tls: Arc<ClientConfig>,
    /// For requests that skip verification.
    insecure_tls: Arc<ClientConfig>,
    /// For servers other than kubelets: no verification, and no client certificate.
    third_party_tls: Arc<ClientConfig>,
    address_types: Vec<String>,
    /// The default kubelet port.
    port: u16,
    connect_timeout: Duration,
    /// The bandwidth limit of all upgraded connections.
    pub(super) bandwidth_limit: BandwidthLimit,
}

/// The location of a backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Location {
    /// Host name or address.
    pub(crate) host: String,
    /// Port.
    pub(crate) port: u16,
    /// Whether it uses TLS.
    pub(crate) tls: bool,
    /// Whether the address comes from an API object, and so must not be a loopback or link-local address.
    pub(crate) untrusted: bool,
    /// Whether it is an arbitrary server rather than a kubelet.
    pub(crate) is_third_party: bool,
}

impl Location {
    /// The host and port in URL form.
    #[must_use]
    pub(crate) fn authority(&self) -> String {
        authority(&self.host, self.port)
    }
}

impl Kubelets {
    /// Creates the client from the flags. Without a CA, kubelets are not verified, as in upstream.
    pub(crate) fn new(objects: Arc<dyn Objects>, registry: &Registry, config: &Config) -> Result<Self, Error> {
        let identity = match (&config.kubelet_client_certificate, &config.kubelet_client_key) {
            (Some(certificate), Some(key)) => Some(Identity::from_files(certificate, key).map_err(Error::KubeletTls)?),
            _ => None,
        };
        let insecure_tls = tls::insecure_client_config(identity.as_ref(), &["http/1.1"]).map_err(Error::KubeletTls)?;
        let tls = match &config.kubelet_certificate_authority {
            Some(path) => {
                let ca = CaBundle::from_file(path).map_err(Error::KubeletTls)?;
                tls::client_config(&ca, identity.as_ref(), &["http/1.1"]).map_err(Error::KubeletTls)?
            }
            None => insecure_tls.clone(),
        };
        Ok(Self {
            objects,
            nodes: required_kinds::kind(registry, "", "nodes")?,
            tls,
            insecure_tls,
            third_party_tls: tls::insecure_client_config(None, &["http/1.1"]).map_err(Error::KubeletTls)?,
            address_types: config.kubelet_preferred_address_types.clone(),
            port: config.kubelet_port,
            connect_timeout: config.kubelet_timeout,
            bandwidth_limit: BandwidthLimit(config.listeners.max_connection_bytes_per_sec),
        })
    }

    /// Where a node's kubelet listens.
    pub(crate) async fn locate(&self, node: &str) -> Result<Location, Status> {
        let stored = self.objects.get(&self.nodes, "", node).await?;
        let value = stored.value();
        let addresses = value["status"]["addresses"].as_array().cloned().unwrap_or_default();
        let by_type = |address_type: &String| addresses.iter().find(|address| address["type"] == address_type.as_str());
        let address = self.address_types.iter().find_map(by_type).and_then(|address| address["address"].as_str());
        let Some(host) = address else {
            let types = self.address_types.join(" ");
            return Err(Status::internal(format!(
                "no preferred addresses found; known addresses: {}; preferred: [{types}]",
                Value::Array(addresses)
            )));
        };
        let port = value.pointer("/status/daemonEndpoints/kubeletEndpoint/Port").and_then(Value::as_u64);
        let port = port.and_then(|port| u16::try_from(port).ok()).filter(|port| *port != 0).unwrap_or(self.port);
        Ok(Location { host: host.to_owned(), port, tls: true, untrusted: false, is_third_party: false })
    }

    /// Sends one request on a dedicated connection, which closes with the response body (or continues after an
    /// upgrade).
    pub(crate) async fn send(
        &self,
        location: &Location,
        method: Method,
        path_and_query: &str,
        headers: HeaderMap,
        body: Body,
        verify: bool,
    ) -> Result<Response<Incoming>, SendError> {
        let Location { host, port, untrusted, .. } = location;
        let config = match verify {
            _ if location.is_third_party => &self.third_party_tls,
            true => &self.tls,
            false => &self.insecure_tls,
        };
        let tls = location.tls.then(|| (host.as_str(), config.clone()));
        let endpoint =
            Endpoint { host, port: *port, untrusted: *untrusted, connect_timeout: self.connect_timeout, tls };
        endpoint.send(method, path_and_query, headers, body).await
    }
}
