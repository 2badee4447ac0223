//! Protects a component's endpoints as upstream does. A client certificate, a front proxy or a bearer token identifies the
//! caller, and the API server authorizes the request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::{HeaderMap, Method};
use parking_lot::RwLock;
use serde_json::json;

use super::{Access, Caller, IdentityHeaders, Lives, Reviews, Wish, bearer};
use crate::pages::Page;
use crate::tls::{Authorities, CertificateDer};
use crate::{Error, ServingArgs};

/// Upstream's defaults.
const CACHE_TTLS: Lives =
    Lives { token: Duration::from_secs(10), allowed: Duration::from_secs(10), denied: Duration::from_secs(10) };
/// The group that is always authorized, even while the API server is unavailable.
const MASTERS: &str = "system:masters";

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
    clients: Option<Authorities>,
    front_proxy: Option<FrontProxy>,
}

#[derive(Clone)]
struct FrontProxy {
    authorities: Authorities,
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
        let authorities = flags.requestheader_client_ca_file.as_ref().map(Authorities::from_file).transpose()?;
        let trust = Trust {
            clients: args.client_ca_file.as_ref().map(Authorities::from_file).transpose()?,
            front_proxy: authorities.map(|authorities| FrontProxy {
                authorities,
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
    pub fn learns(&self) -> bool {
        self.0.set_by_flags != (true, true)
    }

    /// Applies the settings in `kube-system/extension-apiserver-authentication` that no flag overrides. Missing or
    /// invalid settings keep their previous values.
    pub fn learn(&self, published: &BTreeMap<String, String>) {
        let clients = if self.0.set_by_flags.0 { None } else { authorities(published, "client-ca-file") };
        let front_proxy = if self.0.set_by_flags.1 { None } else { FrontProxy::published(published) };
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
    pub(crate) async fn denial(
        &self,
        chain: &[CertificateDer<'static>],
        method: &Method,
        path: &str,
        headers: &HeaderMap,
    ) -> Option<Page> {
        let Some(caller) = self.caller(chain, headers).await else {
            return Some(failure(401, "Unauthorized", "Unauthorized"));
        };
        if caller.groups.iter().any(|group| group == MASTERS) || is_always_allowed(&self.0.always_allowed, path) {
            return None;
        }
        let verb = method.as_str().to_ascii_lowercase();
        let message = format!("forbidden: User {:?} cannot {verb} path {path:?}", caller.name);
        match self.0.access.allows(&caller, &Wish::Path { verb, path: path.to_owned() }).await {
            Ok(true) => None,
            Ok(false) => Some(failure(403, "Forbidden", &message)),
            Err(error) => {
                tracing::info!(%error, user = caller.name, path, "delegated authorization failed");
                Some(Page::text(500, format!("Internal Server Error: {path:?}: {error}\n")))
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
            match self.0.access.caller(token).await {
                Ok(Some(caller)) => return Some(caller),
                Ok(None) => rejection = Some("invalid bearer token".to_owned()),
                Err(error) => rejection = Some(error),
            }
        }
        match rejection {
            None => Some(Caller::anonymous()),
            Some(why) => {
                tracing::debug!(%why, "delegated authentication rejected the credentials");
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
            match clients.verify_client(chain).map(|peer| Caller::of(&peer)) {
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
    fn published(published: &BTreeMap<String, String>) -> Option<Self> {
        Some(Self {
            authorities: authorities(published, "requestheader-client-ca-file")?,
            allowed_names: list(published, "requestheader-allowed-names")?,
            headers: IdentityHeaders {
                username: list(published, "requestheader-username-headers")?,
                uid: list(published, "requestheader-uid-headers")?,
                groups: list(published, "requestheader-group-headers")?,
                extra_prefixes: list(published, "requestheader-extra-headers-prefix")?,
            },
        })
    }

    fn caller(&self, chain: &[CertificateDer<'_>], headers: &HeaderMap) -> Result<Option<Caller>, Error> {
        let peer = self.authorities.verify_client(chain)?;
        if !self.allowed_names.is_empty() && !self.allowed_names.contains(&peer.common_name) {
            return Err(Error::Certificate(format!("{:?} is not an allowed front proxy name", peer.common_name)));
        }
        let text = |value: &hyper::header::HeaderValue| std::str::from_utf8(value.as_bytes()).ok().map(str::to_owned);
        let headers = headers.iter().filter_map(|(name, value)| Some((name.as_str().to_owned(), text(value)?)));
        let headers: Vec<(String, String)> = headers.collect();
        Ok(self.headers.caller(&headers).map(Caller::authenticated))
    }
}

/// The CAs published under this key, if any are usable.
fn authorities(published: &BTreeMap<String, String>, key: &str) -> Option<Authorities> {
    let parsed = Authorities::from_pem(published.get(key)?.as_bytes());
    parsed.inspect_err(|error| tracing::warn!(%error, key, "invalid CA in extension-apiserver-authentication")).ok()
}

/// The list published under this key; empty if it is absent or null (Go's encoding of an empty list).
fn list(published: &BTreeMap<String, String>, key: &str) -> Option<Vec<String>> {
    let Some(text) = published.get(key).filter(|text| !text.is_empty()) else { return Some(Vec::new()) };
    let list: Result<Option<Vec<String>>, _> = serde_json::from_str(text);
    list.inspect_err(|error| tracing::warn!(%error, key, "invalid list in extension-apiserver-authentication"))
        .ok()
        .map(Option::unwrap_or_default)
}

/// Whether the path needs no authorization.
fn is_always_allowed(patterns: &[String], path: &str) -> bool {
    let path = bare(path);
    patterns.iter().any(|pattern| match bare(pattern).strip_suffix('*') {
        Some(prefix) => path.starts_with(prefix),
        None => path == bare(pattern),
    })
}

/// Strips a path's leading slash.
fn bare(path: &str) -> &str {
    path.strip_prefix('/').unwrap_or(path)
}

/// An error response in the Kubernetes API's format.
fn failure(code: u16, reason: &str, message: &str) -> Page {
    let mut status = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": message, "reason": reason, "code": code,
    });
    if code == 403 {
        status["details"] = json!({});
    }
    Page { status: code, ..Page::json(&status) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As upstream's `path.NewAuthorizer`.
    #[test]
    fn always_allowed_paths_match_exactly_or_by_prefix() {
        let always_allowed = ["/livez", "readyz", "/debug/*"].map(str::to_owned);
        for (path, is) in [
            ("/livez", true),
            ("/livez/ping", false),
            ("/readyz", true),
            ("/debug/spans", true),
            ("/debug", false),
            ("/metrics", false),
        ] {
            assert_eq!(is_always_allowed(&always_allowed, path), is, "{path}");
        }
    }
}
