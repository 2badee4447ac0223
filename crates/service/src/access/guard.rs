//! Protects a component's endpoints as upstream does. A client certificate, a front proxy or a bearer token identifies
//! the caller, and the API server authorizes the request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::{HeaderMap, Method};
use parking_lot::RwLock;
use serde_json::json;

use super::{Access, CacheTtls, Caller, IdentityHeaders, RequestAttributes, Reviews, bearer};
use crate::endpoints::EndpointResponse;
use crate::tls::{CaBundle, CertificateDer};
use crate::{Error, ServingArgs};

/// Upstream's defaults.
const CACHE_TTLS: CacheTtls =
    CacheTtls { token: Duration::from_secs(10), allowed: Duration::from_secs(10), denied: Duration::from_secs(10) };
/// The group that is always authorized, even while the API server is unavailable.
const MASTERS_GROUP: &str = "system:masters";

/// Authenticates and authorizes requests to the endpoints. Clones share their state.
#[derive(Clone)]
pub struct Guard(Arc<Inner>);

struct Inner {
    access: Access,
    /// Paths that need no authorization.
    always_allowed: Vec<String>,
    /// Whether flags specify the client CA and the front proxy CA. If so, they are not read from the cluster.
    set_by_flags: (bool, bool),
    trust: RwLock<Trust>,
}

/// The trusted CAs.
#[derive(Clone, Default)]
struct Trust {
    clients: Option<CaBundle>,
    front_proxy: Option<FrontProxy>,
}

#[derive(Clone)]
struct FrontProxy {
    cas: CaBundle,
    allowed_names: Vec<String>,
    headers: IdentityHeaders,
}

// === impl Guard ===

impl Guard {
    /// Creates a guard from the flags. `tokens` authenticates tokens, and `authorizer` authorizes requests.
    ///
    /// # Errors
    /// A file named by the flags is unusable.
    pub fn new(
        args: &ServingArgs,
        tokens: Option<Arc<dyn Reviews>>,
        authorizer: Option<Arc<dyn Reviews>>,
    ) -> Result<Self, Error> {
        let flags = &args.delegation;
        let cas = flags.requestheader_client_ca_file.as_ref().map(CaBundle::from_file).transpose()?;
        let trust = Trust {
            clients: args.client_ca_file.as_ref().map(CaBundle::from_file).transpose()?,
            front_proxy: cas.map(|cas| FrontProxy {
                cas,
                allowed_names: flags.requestheader_allowed_names.clone(),
                headers: IdentityHeaders {
                    username: flags.requestheader_username_headers.clone(),
                    uid: flags.requestheader_uid_headers.clone(),
                    groups: flags.requestheader_group_headers.clone(),
                    extra_prefixes: flags.requestheader_extra_headers_prefix.clone(),
                },
            }),
        };
        Ok(Self(Arc::new(Inner {
            access: Access::new(tokens, authorizer, CACHE_TTLS),
            always_allowed: flags.authorization_always_allow_paths.clone(),
            set_by_flags: (trust.clients.is_some(), trust.front_proxy.is_some()),
            trust: RwLock::new(trust),
        })))
    }

    /// Whether any setting is left to be read from the cluster.
    #[must_use]
    pub fn needs_cluster_config(&self) -> bool {
        self.0.set_by_flags != (true, true)
    }

    /// Applies the settings in `kube-system/extension-apiserver-authentication` that no flag overrides. Missing or
    /// invalid settings keep their previous values.
    pub fn apply_cluster_config(&self, data: &BTreeMap<String, String>) {
        let clients = if self.0.set_by_flags.0 { None } else { parse_cas(data, "client-ca-file") };
        let front_proxy = if self.0.set_by_flags.1 { None } else { FrontProxy::from_config_map(data) };
        let mut trust = self.0.trust.write();
        if clients.is_some() {
            trust.clients = clients;
        }
        if front_proxy.is_some() {
            trust.front_proxy = front_proxy;
        }
    }

    /// Returns the error response if the request is denied. `chain` is the client's certificate chain; the handshake
    /// proved only that the client has its key.
    pub(crate) async fn check(
        &self,
        chain: &[CertificateDer<'static>],
        method: &Method,
        path: &str,
        headers: &HeaderMap,
    ) -> Option<EndpointResponse> {
        let Some(caller) = self.caller(chain, headers).await else {
            return Some(status_response(401, "Unauthorized", "Unauthorized"));
        };
        if caller.groups.iter().any(|group| group == MASTERS_GROUP) || is_always_allowed(&self.0.always_allowed, path) {
            return None;
        }
        let verb = method.as_str().to_ascii_lowercase();
        let message = format!("forbidden: User {:?} cannot {verb} path {path:?}", caller.name);
        match self.0.access.allows(&caller, &RequestAttributes::Path { verb, path: path.to_owned() }).await {
            Ok(true) => None,
            Ok(false) => Some(status_response(403, "Forbidden", &message)),
            Err(error) => {
                tracing::info!(%error, user = caller.name, path, "delegated authorization failed");
                Some(EndpointResponse::text(500, format!("Internal Server Error: {path:?}: {error}\n")))
            }
        }
    }

    /// Authenticates the caller. Returns `None` if the credentials are invalid.
    async fn caller(&self, chain: &[CertificateDer<'static>], headers: &HeaderMap) -> Option<Caller> {
        let mut rejection = match self.caller_from_certificate(chain, headers) {
            Ok(Some(caller)) => return Some(caller),
            Ok(None) => None,
            Err(error) => Some(error.to_string()),
        };
        let header = headers.get("authorization").and_then(|value| value.to_str().ok());
        if let Some(token) = header.and_then(bearer).filter(|_| self.0.access.authenticates_tokens()) {
            match self.0.access.authenticate_token(token).await {
                Ok(Some(caller)) => return Some(caller),
                Ok(None) => rejection = Some("invalid bearer token".to_owned()),
                Err(error) => rejection = Some(error),
            }
        }
        match rejection {
            None => Some(Caller::anonymous()),
            Some(reason) => {
                tracing::debug!(%reason, "delegated authentication rejected the credentials");
                None
            }
        }
    }

    /// Authenticates by client certificate, directly or through a front proxy's headers. Returns `None` if the
    /// certificate does not apply.
    fn caller_from_certificate(
        &self,
        chain: &[CertificateDer<'_>],
        headers: &HeaderMap,
    ) -> Result<Option<Caller>, Error> {
        if chain.is_empty() {
            return Ok(None);
        }
        let Trust { clients, front_proxy } = self.0.trust.read().clone();
        let mut rejection = None;
        if let Some(proxy) = front_proxy {
            match proxy.caller(chain, headers) {
                Ok(None) => {}
                Ok(caller) => return Ok(caller),
                Err(error) => rejection = Some(error),
            }
        }
        if let Some(clients) = clients {
            match clients.verify_client(chain).map(|peer| Caller::from_peer(&peer)) {
                Ok(None) => {}
                Ok(caller) => return Ok(caller),
                Err(error) => rejection = Some(error),
            }
        }
        rejection.map_or(Ok(None), Err)
    }
}

impl std::fmt::Debug for Guard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Guard")
    }
}

impl FrontProxy {
    /// Parses the published settings. Returns `None` if a list is malformed, since an empty list of names would admit
    /// any certificate.
    fn from_config_map(data: &BTreeMap<String, String>) -> Option<Self> {
        Some(Self {
            cas: parse_cas(data, "requestheader-client-ca-file")?,
            allowed_names: parse_list(data, "requestheader-allowed-names")?,
            headers: IdentityHeaders {
                username: parse_list(data, "requestheader-username-headers")?,
                uid: parse_list(data, "requestheader-uid-headers")?,
                groups: parse_list(data, "requestheader-group-headers")?,
                extra_prefixes: parse_list(data, "requestheader-extra-headers-prefix")?,
            },
        })
    }

    fn caller(&self, chain: &[CertificateDer<'_>], headers: &HeaderMap) -> Result<Option<Caller>, Error> {
        let peer = self.cas.verify_client(chain)?;
        if !self.allowed_names.is_empty() && !self.allowed_names.contains(&peer.common_name) {
            return Err(Error::Certificate(format!("{:?} is not an allowed front proxy name", peer.common_name)));
        }
        let text = |value: &hyper::header::HeaderValue| std::str::from_utf8(value.as_bytes()).ok().map(str::to_owned);
        let headers = headers.iter().filter_map(|(name, value)| Some((name.as_str().to_owned(), text(value)?)));
        let headers: Vec<(String, String)> = headers.collect();
        Ok(self.headers.caller(&headers).map(Caller::with_authenticated_group))
    }
}

/// The CAs published under this key, if any are usable.
fn parse_cas(data: &BTreeMap<String, String>, key: &str) -> Option<CaBundle> {
    let parsed = CaBundle::from_pem(data.get(key)?.as_bytes());
    parsed.inspect_err(|error| tracing::warn!(%error, key, "invalid CA in extension-apiserver-authentication")).ok()
}

/// The list published under this key; empty if it is absent or null (Go's encoding of an empty list).
fn parse_list(data: &BTreeMap<String, String>, key: &str) -> Option<Vec<String>> {
    let Some(text) = data.get(key).filter(|text| !text.is_empty()) else { return Some(Vec::new()) };
    let list: Result<Option<Vec<String>>, _> = serde_json::from_str(text);
    list.inspect_err(|error| tracing::warn!(%error, key, "invalid list in extension-apiserver-authentication"))
        .ok()
        .map(Option::unwrap_or_default)
}

/// Whether the path needs no authorization.
fn is_always_allowed(patterns: &[String], path: &str) -> bool {
    let path = trim_leading_slash(path);
    patterns.iter().any(|pattern| match trim_leading_slash(pattern).strip_suffix('*') {
        Some(prefix) => path.starts_with(prefix),
        None => path == trim_leading_slash(pattern),
    })
}

/// Strips a path's leading slash.
fn trim_leading_slash(path: &str) -> &str {
    path.strip_prefix('/').unwrap_or(path)
}

/// An error response in the Kubernetes API's format.
fn status_response(code: u16, reason: &str, message: &str) -> EndpointResponse {
    let mut status = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": message, "reason": reason, "code": code,
    });
    if code == 403 {
        status["details"] = json!({});
    }
    EndpointResponse { status: code, ..EndpointResponse::json(&status) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As upstream's `path.NewAuthorizer`.
    #[test]
    fn always_allowed_paths_match_exactly_or_by_prefix() {
        let always_allowed = ["/livez", "readyz", "/debug/*"].map(str::to_owned);
        for (path, expected) in [
            ("/livez", true),
            ("/livez/ping", false),
            ("/readyz", true),
            ("/debug/spans", true),
            ("/debug", false),
            ("/metrics", false),
        ] {
            assert_eq!(is_always_allowed(&always_allowed, path), expected, "{path}");
        }
    }
}
