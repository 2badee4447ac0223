//! Authentication and authorization of requests.

use actix_tls::accept::rustls_0_23::TlsStream;
use actix_web::HttpRequest;
use actix_web::http::{Method, StatusCode};
use actix_web::rt::net::TcpStream;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use trireme_service::access::{Access, CacheTtls, Caller, RequestAttributes, Reviews, bearer};
use trireme_service::tls::Peer;

/// Upstream's default cache lifetimes.
const CACHE_TTLS: CacheTtls =
    CacheTtls { token: Duration::from_secs(120), allowed: Duration::from_secs(300), denied: Duration::from_secs(30) };

/// Why a request is denied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Denial {
    Unauthenticated,
    Forbidden(String),
    Internal(String),
}

impl Denial {
    pub(super) fn code(&self) -> StatusCode {
        match self {
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
            Self::Forbidden(_) => StatusCode::FORBIDDEN,
            Self::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unauthenticated => f.write_str("Unauthorized"),
            Self::Forbidden(text) | Self::Internal(text) => f.write_str(text),
        }
    }
}

/// Delegates authentication and authorization to the API server.
#[derive(Clone)]
pub(super) struct Authorizer {
    node: String,
    access: Access,
}

/// Stores the TLS client's identity with its connection. The handshake has verified the certificate.
pub(super) fn store_peer_identity(connection: &TlsStream<TcpStream>, data: &mut actix_web::dev::Extensions) {
    let chain = connection.get_ref().1.peer_certificates().unwrap_or_default();
    let peer = chain.first().and_then(|certificate| Peer::from_certificate(certificate).ok());
    if let Some(caller) = peer.as_ref().and_then(Caller::from_peer) {
        data.insert(caller);
    }
}

impl Authorizer {
    pub(super) fn new(node: &str, reviews: Option<Arc<dyn Reviews>>) -> Self {
        Self { node: node.to_owned(), access: Access::new(reviews.clone(), reviews, CACHE_TTLS) }
    }

    /// Authenticates and authorizes a request.
    pub(super) async fn check(&self, request: &HttpRequest) -> Result<(), Denial> {
        let caller = self.authenticate(request).await?;
        let verb = verb(request.method());
        let candidates = subresources(request.path());
        for subresource in candidates {
            if self.authorize(&caller, verb, subresource).await? {
                return Ok(());
            }
        }
        let (name, candidates) = (caller.name, candidates.join(" "));
        Err(Denial::Forbidden(format!(
            "Forbidden (user={name}, verb={verb}, resource=nodes, subresource(s)=[{candidates}])\n"
        )))
    }

    async fn authenticate(&self, request: &HttpRequest) -> Result<Caller, Denial> {
        if let Some(caller) = request.conn_data::<Caller>() {
            return Ok(caller.clone());
        }
        let header = request.headers().get("authorization").and_then(|value| value.to_str().ok());
        let token = header.and_then(bearer).ok_or(Denial::Unauthenticated)?;
        // An unauthenticated client is not given the reason.
        let caller = self.access.authenticate_token(token).await;
        let caller = caller.inspect_err(|error| tracing::debug!(%error, "failed to authenticate bearer token"));
        caller.ok().flatten().ok_or(Denial::Unauthenticated)
    }

    async fn authorize(&self, caller: &Caller, verb: &'static str, subresource: &'static str) -> Result<bool, Denial> {
        let attributes = RequestAttributes::Node { verb, node: self.node.clone(), subresource };
        self.access.allows(caller, &attributes).await.map_err(|error| {
            let name = &caller.name;
            tracing::info!(%error, user = name, verb, subresource, "failed to authorize request");
            Denial::Internal(format!(
                "Authorization error (user={name}, verb={verb}, resource=nodes, subresource={subresource})"
            ))
        })
    }
}

fn verb(method: &Method) -> &'static str {
    match *method {
        Method::POST => "create",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "get",
    }
}

/// The Node subresources for a path. Permission for any of them suffices.
fn subresources(path: &str) -> &'static [&'static str] {
    match path.split('/').nth(1).unwrap_or_default() {
        "stats" => &["stats"],
        "metrics" => &["metrics"],
        "logs" => &["log"],
        "pods" | "runningpods" => &["pods", "proxy"],
        "healthz" | "livez" | "readyz" => &["healthz", "proxy"],
        "configz" => &["configz", "proxy"],
        _ => &["proxy"],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_service::access::ReviewFuture;

    /// An API server that is unavailable.
    struct Unavailable;

    impl Reviews for Unavailable {
        fn caller<'a>(&'a self, _token: &'a str) -> ReviewFuture<'a, Option<Caller>> {
            Box::pin(async { Err("10.0.0.1:6443 is unavailable".to_owned()) })
        }

        fn allows<'a>(&'a self, _caller: &'a Caller, _attributes: &'a RequestAttributes) -> ReviewFuture<'a, bool> {
            Box::pin(async { Err("10.0.0.1:6443 is unavailable".to_owned()) })
        }
    }

    /// As upstream's `InstallAuthFilter`.
    #[tokio::test]
    async fn an_unauthenticated_client_gets_no_details() {
        let authorizer = Authorizer::new("n1", Some(Arc::new(Unavailable)));
        let request = actix_web::test::TestRequest::with_uri("/pods");
        let request = request.insert_header(("authorization", "Bearer x")).to_http_request();
        assert_eq!(authorizer.check(&request).await, Err(Denial::Unauthenticated));
    }

    #[test]
    fn paths_map_to_verbs_and_subresources() {
        assert_eq!(subresources("/exec/a/b/c"), ["proxy"]);
        assert_eq!(subresources("/stats/summary"), ["stats"]);
        assert_eq!(subresources("/metrics/resource"), ["metrics"]);
        assert_eq!(subresources("/pods"), ["pods", "proxy"]);
        assert_eq!(subresources("/"), ["proxy"]);
        assert_eq!(verb(&Method::POST), "create");
    }
}
