//! A webhook's location, from its `clientConfig`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use url::Url;

use crate::outbound::service::ServiceReference;

/// The default port.
const HTTPS_PORT: u16 = 443;

/// A webhook's location and CA bundle: the `clientConfig` of its configuration.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Target {
    /// The scheme, host and port, as they appear in messages.
    pub(super) origin: String,
    /// The path, beginning with a slash.
    pub(super) path: String,
    /// The Service that the host refers to.
    pub(super) service: Option<ServiceReference>,
    /// The trusted CAs as PEM; if empty, the system's.
    pub(super) ca_bundle: Vec<u8>,
    /// Further settings from a kubeconfig.
    pub(super) connection: ConnectionOptions,
}

/// Connection settings for a server that is not a webhook configured through the API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct ConnectionOptions {
    /// Whether to connect without TLS.
    pub(super) plaintext: bool,
    /// Whether to skip certificate verification.
    pub(super) insecure_skip_verify: bool,
    /// The name that its certificate must have, if not the host's.
    pub(super) server_name: Option<String>,
}

// === impl Target ===

impl Target {
    /// Reads a `clientConfig`.
    pub(crate) fn from_client_config(config: &Value) -> Result<Self, String> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let ca_bundle = STANDARD.decode(text(&config["caBundle"])).map_err(|error| error.to_string())?;
        let ca_bundle = if ca_bundle.trim_ascii().is_empty() { Vec::new() } else { ca_bundle };
        if let Some(service) = ServiceReference::from_value(&config["service"]) {
            return Ok(Self {
                origin: format!("https://{}:{}", service.host(), service.port),
                path: clean_path(&text(&config["service"]["path"])),
                service: Some(service),
                ca_bundle,
                connection: ConnectionOptions::default(),
            });
        }
        let url = text(&config["url"]);
        if url.is_empty() {
            return Err("webhook configuration must have either service or URL".to_owned());
        }
        let url = Url::parse(&url).map_err(|error| format!("Unparsable URL: {error}"))?;
        let (origin, path) = (origin(&url), clean_path(url.path()));
        Ok(Self { origin, path, service: None, ca_bundle, connection: ConnectionOptions::default() })
    }

    /// Reads the `server` of a kubeconfig.
    pub(super) fn from_server_url(
        server: &str,
        ca_bundle: Vec<u8>,
        connection: ConnectionOptions,
    ) -> Result<Self, String> {
        let url = Url::parse(server).map_err(|error| format!("Unparsable URL: {error}"))?;
        let plaintext = match url.scheme() {
            "https" => false,
            "http" => true,
            other => return Err(format!("unsupported URL scheme {other:?}")),
        };
        let (origin, path) = (origin(&url), clean_path(url.path()));
        Ok(Self { origin, path, service: None, ca_bundle, connection: ConnectionOptions { plaintext, ..connection } })
    }

    /// The host and port. The port is always included.
    pub(super) fn authority(&self) -> String {
        let host = self.origin.split_once("://").map_or("", |(_, host)| host);
        // An IPv6 address has colons of its own, in brackets.
        let has_port = host.rsplit(']').next().is_some_and(|rest| rest.contains(':'));
        if has_port { host.to_owned() } else { format!("{host}:{HTTPS_PORT}") }
    }
}

/// The scheme, the host, and the port unless it is the scheme's default.
fn origin(url: &Url) -> String {
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    format!("{}://{}{port}", url.scheme(), url.host_str().unwrap_or_default())
}

/// Removes empty segments and a trailing slash from a path.
fn clean_path(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    format!("/{}", parts.join("/"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn service_maps_to_its_dns_name() {
        let target = Target::from_client_config(
            &json!({"service": {"namespace": "a", "name": "hook", "path": "/always//deny/"}}),
        );
        let target = target.unwrap();
        assert_eq!((target.origin.as_str(), target.path.as_str()), ("https://hook.a.svc:443", "/always/deny"));
        let target =
            Target::from_client_config(&json!({"url": "https://hook.example:8443", "caBundle": "Cg=="})).unwrap();
        assert_eq!((target.origin.as_str(), target.path.as_str()), ("https://hook.example:8443", "/"));
        assert!(target.ca_bundle.is_empty(), "whitespace is an empty bundle");
        for (url, authority) in
            [("https://[::1]/a", "[::1]:443"), ("https://[::1]:8443/a", "[::1]:8443"), ("https://a.b", "a.b:443")]
        {
            assert_eq!(Target::from_client_config(&json!({"url": url})).unwrap().authority(), authority);
        }
        assert!(Target::from_client_config(&json!({})).unwrap_err().contains("either service or URL"));
    }
}
