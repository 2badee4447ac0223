//! API access with the calling user's kubeconfig and permissions.
//!
//! `why` and `trace` work against any cluster, and show only what their caller may read.

mod config;
mod connect_error;
mod credentials;
mod exec_plugin;
mod expiry;
mod identity;
mod kubeconfig;
mod options;
mod proxy;
mod resources;
mod tls;
mod transport;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, Method, Request, header};
use http_body_util::BodyExt as _;
use jiff::Timestamp;
use kube::client::Body;
use serde_json::Value;
use trireme_diagnosis::Outcome;
use trireme_machinery::status::{Reason, Status};
use trireme_service::tasks;

pub use self::identity::Identity;
pub use self::options::ConnectionFlags;
pub use self::resources::{Resource, Resources, escape};

/// The default request timeout. It is short, so that `why` finds an unresponsive component quickly.
const TIMEOUT: Duration = Duration::from_secs(5);

type Filter = dyn Fn(&mut Value) + Send + Sync;

/// A client for the API server.
pub struct Api {
    client: kube::Client,
    config: kube::Config,
    timeout: Duration,
    /// `--request-timeout`, which overrides `timeout`.
    chosen_timeout: Option<Duration>,
    filter: Option<Arc<Filter>>,
    cluster_name: String,
    /// The API server's URL.
    pub server: http::Uri,
    /// The default namespace.
    pub namespace: String,
    /// The expired credential, if any.
    pub expired_credential: Option<(String, Timestamp)>,
}

/// A successful response.
pub struct Response {
    /// Its headers.
    pub headers: HeaderMap,
    /// Its JSON.
    pub body: Value,
}

/// A request body and its content type.
pub struct RequestBody {
    content_type: &'static str,
    body: Vec<u8>,
}

impl RequestBody {
    /// A JSON value, sent as this content type.
    #[must_use]
    pub fn new(content_type: &'static str, value: &Value) -> Self {
        Self { content_type, body: value.to_string().into_bytes() }
    }
}

impl Api {
    /// Creates a client from the options, without sending anything.
    ///
    /// # Errors
    /// The kubeconfig is unusable.
    pub async fn open(options: &ConnectionFlags) -> Result<Self, Outcome> {
        let flags = options.clone();
        // A credential plugin may wait for the user.
        let resolved = tasks::blocking(move || config::resolve(&flags)).await.unwrap_or_else(|e| Err(e.into()));
        let (config, proxy, cluster_name) = resolved.map_err(|e| Outcome::InvalidKubeconfig(format!("{e:#}")))?;
        Ok(Self { chosen_timeout: options.request_timeout, cluster_name, ..Self::new(config, proxy)? })
    }

    fn new(config: kube::Config, proxy: Option<proxy::Proxy>) -> Result<Self, Outcome> {
        // This fails harmlessly if a provider is already installed.
        let _already_installed = trireme_service::tls::ring_provider().install_default();
        Ok(Self {
            client: transport::client(&config, proxy)
                .map_err(|e| Outcome::InvalidKubeconfig(connect_error::error_chain(&*e)))?,
            timeout: TIMEOUT,
            chosen_timeout: None,
            filter: None,
            cluster_name: String::new(),
            server: config.cluster_url.clone(),
            namespace: config.default_namespace.clone(),
            expired_credential: expiry::expired_credential(&config.auth_info, Timestamp::now()),
            config,
        })
    }

    /// Sends a request as it is, without a timeout. The response may be a stream or an upgrade.
    ///
    /// # Errors
    /// The request got no response.
    pub async fn forward(&self, request: Request<bytes::Bytes>) -> Result<http::Response<Body>, Outcome> {
        self.client.send(request.map(Body::from)).await.map_err(|e| connect_error::classify(&e))
    }

    /// A kubeconfig for the same cluster, with this token as its credentials.
    #[must_use]
    pub fn kubeconfig_with_token(&self, token: &str) -> Value {
        let pem = |der: &Vec<u8>| {
            let lines = Vec::from_iter(der.chunks(48).map(|chunk| STANDARD.encode(chunk))).join("\n");
            format!("-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----\n")
        };
        let mut cluster = serde_json::json!({"server": self.server.to_string().trim_end_matches('/')});
        match self.config.root_cert.as_ref().filter(|roots| !roots.is_empty()) {
            Some(roots) => {
                cluster["certificate-authority-data"] = STANDARD.encode(String::from_iter(roots.iter().map(pem))).into()
            }
            None => cluster["insecure-skip-tls-verify"] = self.config.accept_invalid_certs.into(),
        }
        if let Some(name) = &self.config.tls_server_name {
            cluster["tls-server-name"] = name.as_str().into();
        }
        serde_json::json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "default",
            "clusters": [{"name": "default", "cluster": cluster}],
            "users": [{"name": "default", "user": {"token": token}}],
            "contexts": [{"name": "default", "context": {"cluster": "default", "user": "default", "namespace": self.namespace}}],
        })
    }

    /// The cluster's name in the kubeconfig, or else the API server's host and port.
    #[must_use]
    pub fn cluster_name(&self) -> &str {
        let host = self.server.authority().and_then(|it| it.as_str().rsplit('@').next()).unwrap_or_default();
        if self.cluster_name.is_empty() { host } else { &self.cluster_name }
    }

    /// Sets the default timeout of later requests.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// A client on the same connections, whose responses pass through `filter` before anything else reads them. A body
    /// that is not JSON is passed as a string. [`Api::forward`] is not filtered.
    #[must_use]
    pub fn filtered(&self, filter: impl Fn(&mut Value) + Send + Sync + 'static) -> Self {
        Self { filter: Some(Arc::new(filter)), ..self.sharing(self.timeout) }
    }

    /// A client on the same connections, with this default timeout.
    pub(crate) fn sharing(&self, timeout: Duration) -> Self {
        Self {
            client: self.client.clone(),
            config: self.config.clone(),
            timeout,
            chosen_timeout: self.chosen_timeout,
            filter: self.filter.clone(),
            cluster_name: self.cluster_name.clone(),
            server: self.server.clone(),
            namespace: self.namespace.clone(),
            expired_credential: self.expired_credential.clone(),
        }
    }

    fn apply_filter(&self, headers: &HeaderMap, body: &[u8]) -> Vec<u8> {
        let Some(filter) = &self.filter else { return body.to_vec() };
        // A log may look like JSON.
        let is_json =
            headers.get(header::CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"application/json"));
        let parsed = is_json.then(|| serde_json::from_slice(body).ok()).flatten();
        let mut value: Value = parsed.unwrap_or_else(|| String::from_utf8_lossy(body).into());
        filter(&mut value);
        match value {
            Value::String(text) => text.into_bytes(),
            value => value.to_string().into_bytes(),
        }
    }

    /// `GET path`, as JSON.
    ///
    /// # Errors
    /// The request was rejected or got no response.
    pub async fn get(&self, path: &str) -> Result<Response, Outcome> {
        self.call(Method::GET, path, "application/json", None).await
    }

    /// Sends one request.
    ///
    /// # Errors
    /// The request was rejected or got no response.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        accept: &str,
        content: Option<RequestBody>,
    ) -> Result<Response, Outcome> {
        let (code, headers, body) = self.send(method, path, accept, content).await?;
        let value: Option<Value> = serde_json::from_slice(&body).ok();
        match value {
            Some(body) if (200..300).contains(&code) => Ok(Response { headers, body }),
            value => Err(classify_response(code, value, &body)),
        }
    }

    /// `GET path`, as text, regardless of the status code.
    ///
    /// # Errors
    /// The request got no response.
    pub async fn get_text(&self, path: &str) -> Result<String, Outcome> {
        let (_, _, body) = self.send(Method::GET, path, "*/*", None).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// `GET path`, as text.
    ///
    /// # Errors
    /// The request was rejected or got no response.
    pub async fn get_plain(&self, path: &str) -> Result<String, Outcome> {
        match self.send(Method::GET, path, "application/json, */*", None).await? {
            (200, _, body) => Ok(String::from_utf8_lossy(&body).into_owned()),
            (code, _, body) => Err(classify_response(code, serde_json::from_slice(&body).ok(), &body)),
        }
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        accept: &str,
        content: Option<RequestBody>,
    ) -> Result<(u16, HeaderMap, Vec<u8>), Outcome> {
        let mut request = Request::builder().method(method).uri(path).header(header::ACCEPT, accept);
        let body = match content {
            Some(content) => {
                request = request.header(header::CONTENT_TYPE, content.content_type);
                Body::from(content.body)
            }
            None => Body::empty(),
        };
        let request = request.body(body).map_err(|e| Outcome::InvalidKubeconfig(e.to_string()))?;
        let exchange = async {
            let response = self.client.send(request).await.map_err(|e| connect_error::classify(&e))?;
            let (head, body) = response.into_parts();
            let body = body.collect().await.map_err(|e| connect_error::classify(&e))?.to_bytes();
            let body = self.apply_filter(&head.headers, &body);
            Ok((head.status.as_u16(), head.headers, body))
        };
        let timeout = self.chosen_timeout.unwrap_or(self.timeout);
        match tokio::time::timeout(if timeout.is_zero() { Duration::MAX } else { timeout }, exchange).await {
            Ok(result) => result,
            Err(_) => Err(Outcome::Timeout(format!("no response within {} s", timeout.as_secs_f64()))),
        }
    }
}

/// Checks that a value is a valid segment of a request path.
///
/// # Errors
/// It is not, as with `..`.
pub fn check_path_segment(field: &str, segment: &str) -> anyhow::Result<()> {
    match trireme_machinery::names::is_path_segment(segment).as_slice() {
        [] => Ok(()),
        errors => anyhow::bail!("invalid {field} {segment:?}: it {}", errors.join(", and ")),
    }
}

/// Classifies an error response.
fn classify_response(code: u16, value: Option<Value>, body: &[u8]) -> Outcome {
    let status = value.filter(|value| value["kind"] == "Status").and_then(|value| serde_json::from_value(value).ok());
    match status {
        Some(status) => Outcome::Refused(Box::new(status)),
        None => {
            let text = String::from_utf8_lossy(&body[..body.len().min(200)]).trim().to_owned();
            let message = format!("{code}: {text}");
            // A load balancer returns this when none of its API servers responds.
            if code >= 500 {
                Outcome::Refused(Box::new(Status::failure(code, Reason::ServiceUnavailable, message)))
            } else {
                Outcome::NotAnApiServer(message)
            }
        }
    }
}
