//! API aggregation: an APIService delegates a group and version to an extension API server.
//!
//! [`crate::subresources`] proxies the requests, passing the user in headers that the front proxy certificate
//! authenticates. The server's kinds are merged into discovery and OpenAPI. Bootstrap controllers maintain the
//! APIService objects ([`crate::controllers::api_services`]), their conditions ([`crate::controllers::availability`])
//! and the documents ([`crate::controllers::remote_documents`]).

pub(crate) mod entries;
pub(crate) mod priorities;
pub(crate) mod server;
pub(crate) mod spans;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use hyper::body::Incoming;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::timeout;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::status::Status;
use trireme_service::tls::Identity;

pub(crate) use server::Server;

use crate::config::Config;
use crate::error::Error;
use crate::openapi::RemoteApis;
use crate::outbound::dial::{Body, Endpoint, SendError, authority, empty_body};
use crate::outbound::service::Routing;
use crate::required_kinds;
use crate::types::user::MASTERS;
use crate::types::{Derived, Reader, UserInfo};
use crate::webhooks::response;

/// The connection timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a document from an aggregated server.
const MAX_DOCUMENT_BYTES: usize = 64 << 20;

/// The characters to percent-encode in a key of `extra`: `%` and those not allowed in a header name (RFC 9110, token).
const HEADER_KEY_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'!')
    .remove(b'#')
    .remove(b'$')
    .remove(b'&')
    .remove(b'\'')
    .remove(b'*')
    .remove(b'+')
    .remove(b'-')
    .remove(b'.')
    .remove(b'^')
    .remove(b'_')
    .remove(b'`')
    .remove(b'|')
    .remove(b'~');

/// Tracks the aggregated API servers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Aggregation {
    inner: Arc<Inner>,
}

struct Inner {
    reader: Arc<dyn Reader>,
    api_services: Arc<Kind>,
    /// The front proxy's certificate.
    identity: Option<Identity>,
    servers: Derived<Arc<[Arc<Server>]>, 1>,
    remotes: Arc<ArcSwap<RemoteApis>>,
}

// === impl Aggregation ===

impl Aggregation {
    /// Creates the aggregator from the flags.
    pub(crate) fn new(reader: Arc<dyn Reader>, registry: &Registry, config: &Config) -> Result<Self, Error> {
        let identity = match (&config.proxy_client_cert_file, &config.proxy_client_key_file) {
            (Some(certificate), Some(key)) => Some(Identity::from_files(certificate, key)?),
            _ => None,
        };
        let inner = Inner {
            api_services: required_kinds::kind(registry, "apiregistration.k8s.io", "apiservices")?,
            reader,
            identity,
            servers: Derived::default(),
            remotes: Arc::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The discovery and OpenAPI documents of the aggregated servers.
    #[must_use]
    pub(crate) fn remote_documents(&self) -> Arc<ArcSwap<RemoteApis>> {
        self.inner.remotes.clone()
    }

    /// The aggregated servers, according to the current APIServices.
    #[must_use]
    pub(crate) fn servers(&self) -> Arc<[Arc<Server>]> {
        let Inner { reader, api_services, identity, servers: cache, .. } = &*self.inner;
        cache.get(&**reader, [api_services], |previous| {
            let objects = if crate::outbound::is_isolated() { Vec::new() } else { reader.list(api_services, None) };
            let servers =
                objects.iter().filter_map(|object| Server::from_api_service(&object.value(), identity.as_ref()));
            // Reuse a server whose APIService is unchanged, so that it need not be queried again.
            let reuse = |server: Server| match previous.iter().find(|existing| existing.same_config(&server)) {
                Some(existing) => existing.clone(),
                None => Arc::new(server),
            };
            servers.map(reuse).collect()
        })
    }

    /// Returns the aggregated server that serves a path, if any.
    #[must_use]
    pub(crate) fn server_for(&self, path: &str) -> Option<Arc<Server>> {
        let document = path.strip_prefix("/openapi/v3");
        let path = document.unwrap_or(path);
        let (group, version) = match path.strip_prefix("/api/") {
            Some(rest) => ("", rest.split('/').next()?),
            None => {
                let mut parts = path.strip_prefix("/apis/")?.split('/');
                (parts.next()?, parts.next()?)
            }
        };
        let has_document =
            || self.inner.remotes.load().get(group, version).is_some_and(|remote| remote.openapi_v3_url.is_some());
        let servers = self.servers();
        let server = servers.iter().find(|server| server.group == group && server.version == version)?;
        // If the server has no OpenAPI v3 document, one is generated locally from its other documents.
        (document.is_none() || has_document()).then(|| server.clone())
    }

    /// Returns the address of one ready endpoint of the server's Service.
    pub(crate) fn locate(&self, server: &Server) -> Result<Address, Status> {
        let (host, port) = server.service.resolve(&*self.inner.reader)?;
        Ok(Address { host, port })
    }

    /// The cluster state that determines how a server is reached.
    #[must_use]
    pub(crate) fn routing(&self, server: &Server) -> Routing {
        server.service.routing(&*self.inner.reader)
    }
}

/// Where a server listens.
pub(crate) struct Address {
    host: String,
    port: u16,
}

impl Address {
    /// The host and port in URL form.
    #[must_use]
    pub(crate) fn authority(&self) -> String {
        authority(&self.host, self.port)
    }

    /// The URL of a path at this address, as reported to clients.
    #[must_use]
    pub(crate) fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.authority())
    }

    /// Fetches a document from the server under this API server's own identity.
    pub(crate) async fn request(
        &self,
        server: &Server,
        path: &str,
        headers: &[(HeaderName, &str)],
        request_timeout: Duration,
    ) -> Result<response::Response, String> {
        let exchange = async {
            let head = self.get(server, path, headers).await?;
            response::Response::read(head, MAX_DOCUMENT_BYTES).await.map_err(|error| error.to_string())
        };
        self.with_timeout(path, request_timeout, exchange).await
    }

    /// Like [`Self::request`], but does not wait for the body, which can list thousands of custom metrics.
    pub(crate) async fn status(
        &self,
        server: &Server,
        path: &str,
        request_timeout: Duration,
    ) -> Result<StatusCode, String> {
        Ok(self.with_timeout(path, request_timeout, self.get(server, path, &[])).await?.status())
    }

    async fn get(
        &self,
        server: &Server,
        path: &str,
        headers: &[(HeaderName, &str)],
    ) -> Result<Response<Incoming>, String> {
        let mut all_headers = identity_headers(&UserInfo::new("system:kube-aggregator", &[MASTERS]));
        for (name, value) in headers {
            all_headers.extend(HeaderValue::from_str(value).ok().map(|value| (name.clone(), value)));
        }
        self.send(server, Method::GET, path, all_headers, empty_body())
            .await
            .map_err(|error| Status::from(error).message)
    }

    /// Limits the time of a request. Errors use upstream's wording.
    async fn with_timeout<T>(
        &self,
        path: &str,
        limit: Duration,
        request: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let url = self.url(path);
        match timeout(limit, request).await {
            Ok(response) => response.map_err(|reason| format!("failing or missing response from {url}: {reason}")),
            Err(_) => Err(format!("timed out waiting for {url}")),
        }
    }

    /// Sends a request to the server at the address.
    pub(crate) async fn send(
        &self,
        server: &Server,
        method: Method,
        path_and_query: &str,
        headers: HeaderMap,
        body: Body,
    ) -> Result<Response<Incoming>, SendError> {
        let tls = server.tls.clone().map_err(Status::internal)?;
        let name = server.service.host();
        let tls = Some((name.as_str(), tls));
        let endpoint =
            Endpoint { host: &self.host, port: self.port, untrusted: false, connect_timeout: CONNECT_TIMEOUT, tls };
        endpoint.send(method, path_and_query, headers, body).await
    }
}

/// The headers that pass the user's identity to an aggregated server.
#[must_use]
pub(crate) fn identity_headers(user: &UserInfo) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let mut append = |name: &str, value: &str| {
        // Names need not be ASCII.
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes())) {
            headers.append(name, value);
        }
    };
    append("x-remote-user", &user.name);
    if !user.uid.is_empty() {
        append("x-remote-uid", &user.uid);
    }
    user.groups.iter().for_each(|group| append("x-remote-group", group));
    for (key, values) in &user.extra {
        let name = format!("x-remote-extra-{}", utf8_percent_encode(key, HEADER_KEY_ESCAPES));
        values.iter().for_each(|value| append(&name, value));
    }
    headers
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;
    use trireme_service::tls::{self, ClientAuth};

    use super::*;

    /// Each response is followed by a close without TLS's close_notify, as Python's http.server does it.
    #[tokio::test]
    async fn only_a_document_needs_its_whole_body() {
        const UNFRAMED: &str = "HTTP/1.0 200 OK\r\n\r\n{}";
        const CUT_OFF: &str = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{}";
        const TIMEOUT: Duration = Duration::from_secs(60);

        let generated = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
        let key = generated.signing_key.serialize_pem();
        let identity = Identity::from_pem(generated.cert.pem().as_bytes(), key.as_bytes()).unwrap();
        let acceptor = TlsAcceptor::from(tls::server_config(&identity, &ClientAuth::None, &["http/1.1"]).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = Address { host: "127.0.0.1".to_owned(), port: listener.local_addr().unwrap().port() };
        tokio::spawn(async move {
            for response in [UNFRAMED, CUT_OFF, CUT_OFF] {
                let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
                assert_ne!(stream.read(&mut [0; 4096]).await.unwrap(), 0);
                stream.write_all(response.as_bytes()).await.unwrap();
                stream.flush().await.unwrap();
            }
        });

        let spec = json!({"service": {"namespace": "a", "name": "b"}, "insecureSkipTLSVerify": true});
        let server = Server::from_api_service(&json!({"spec": spec}), None).unwrap();
        assert_eq!(address.request(&server, "/", &[], TIMEOUT).await.unwrap().body, b"{}");
        assert!(address.request(&server, "/", &[], TIMEOUT).await.is_err());
        assert_eq!(address.status(&server, "/", TIMEOUT).await, Ok(StatusCode::OK));
    }

    #[test]
    fn passes_identity_in_headers() {
        let mut user = UserInfo::new("alice", &["a", "b"]);
        user.extra.insert("example.com/scope".into(), vec!["x".into(), "y".into()]);
        let headers = identity_headers(&user);
        let values =
            |name: &str| -> Vec<_> { headers.get_all(name).iter().map(|value| value.to_str().unwrap()).collect() };
        assert_eq!(values("x-remote-user"), ["alice"]);
        assert_eq!(values("x-remote-group"), ["a", "b"]);
        assert_eq!(values("x-remote-extra-example.com%2fscope"), ["x", "y"]);
        assert!(values("x-remote-uid").is_empty());
    }
    #[test]
    fn identity_headers_allow_non_ascii_names() {
        let headers = identity_headers(&UserInfo::new("jörg", &["gäste"]));
        assert_eq!(headers["x-remote-user"].as_bytes(), "jörg".as_bytes());
        assert_eq!(headers["x-remote-group"].as_bytes(), "gäste".as_bytes());
    }
}
