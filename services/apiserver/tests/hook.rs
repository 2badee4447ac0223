//! A test webhook that serves HTTPS with a certificate that it generates.

use std::path::Path;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// Computes the response from a path and a review. `None` leaves the caller waiting.
type Responder = dyn Fn(&str, &Value) -> Option<Value> + Send + Sync;

/// A running webhook.
pub(crate) struct Hook {
    pub(crate) port: u16,
    ca_bundle: String,
    received: Received,
}

/// The received paths and reviews, in order.
type Received = Arc<Mutex<Vec<(String, Value)>>>;

// === impl Hook ===

impl Hook {
    /// Starts a webhook with a certificate for 127.0.0.1 and for the Service `hook` in the namespace `a`.
    pub(crate) async fn start(respond: impl Fn(&str, &Value) -> Option<Value> + Send + Sync + 'static) -> Self {
        let _ = trireme_service::tls::ring_provider().install_default();
        Self::start_with_config(server_config().with_no_client_auth(), respond).await
    }

    /// Like `start`, but requires a client certificate from this CA.
    pub(crate) async fn start_with_client_auth(
        client_ca: &Path,
        respond: impl Fn(&str, &Value) -> Option<Value> + Send + Sync + 'static,
    ) -> Self {
        let _ = trireme_service::tls::ring_provider().install_default();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(client_ca).unwrap()).unwrap();
        let provider = trireme_service::tls::ring_provider().into();
        let verifier =
            rustls::server::WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        Self::start_with_config(server_config().with_client_cert_verifier(verifier), respond).await
    }

    async fn start_with_config(
        config: rustls::ConfigBuilder<rustls::ServerConfig, rustls::server::WantsServerCert>,
        respond: impl Fn(&str, &Value) -> Option<Value> + Send + Sync + 'static,
    ) -> Self {
        let names = ["127.0.0.1", "hook.a.svc"].map(str::to_owned);
        let certified = rcgen::generate_simple_self_signed(names).unwrap();
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der()));
        let config = config.with_single_cert(vec![certified.cert.der().clone()], key).unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (received, respond): (Received, Arc<Responder>) = (Arc::default(), Arc::new(respond));
        let task_received = received.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, received, respond) = (acceptor.clone(), task_received.clone(), respond.clone());
                tokio::spawn(async move {
                    if let Ok(stream) = acceptor.accept(stream).await {
                        let _ = serve(BufReader::new(stream), &received, &*respond).await;
                    }
                });
            }
        });
        Self { port, ca_bundle: STANDARD.encode(certified.cert.pem()), received }
    }

    /// A client configuration that uses its URL.
    pub(crate) fn url_config(&self, path: &str) -> Value {
        json!({"url": format!("https://127.0.0.1:{}{path}", self.port), "caBundle": self.ca_bundle})
    }

    /// A client configuration that uses its Service.
    pub(crate) fn service_config(&self, path: &str) -> Value {
        let service = json!({"namespace": "a", "name": "hook", "port": self.port, "path": path});
        json!({"service": service, "caBundle": self.ca_bundle})
    }

    /// A kubeconfig that points to it.
    pub(crate) fn kubeconfig(&self, path: &str) -> Value {
        let server = format!("https://127.0.0.1:{}{path}", self.port);
        json!({
            "clusters": [{"name": "it", "cluster": {"server": server, "certificate-authority-data": self.ca_bundle}}],
            "contexts": [{"name": "it", "context": {"cluster": "it"}}],
            "current-context": "it",
        })
    }

    /// The reviews sent to a path, in order.
    pub(crate) fn reviews(&self, path: &str) -> Vec<Value> {
        let received = self.received.lock().unwrap();
        let matching = received.iter().filter(|(url, _)| url.split('?').next() == Some(path));
        matching.map(|(_, review)| review.clone()).collect()
    }

    /// The requests in the reviews sent to a path, in order.
    pub(crate) fn requests(&self, path: &str) -> Vec<Value> {
        self.reviews(path).iter().map(|review| review["request"].clone()).collect()
    }
}

/// Serves the requests of one connection in order.
async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: BufReader<S>,
    received: &Received,
    respond: &Responder,
) -> std::io::Result<()> {
    loop {
        let (mut path, mut length, mut line) = (String::new(), 0, String::new());
        while stream.read_line(&mut line).await? > 2 {
            if let Some(rest) = line.strip_prefix("POST ") {
                path = rest.split(' ').next().unwrap_or_default().to_owned();
            }
            if let Some((name, value)) = line.split_once(": ")
                && name.eq_ignore_ascii_case("content-length")
            {
                length = value.trim().parse().unwrap();
            }
            line.clear();
        }
        if path.is_empty() {
            return Ok(());
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        let review: Value = serde_json::from_slice(&body).unwrap();
        received.lock().unwrap().push((path.clone(), review.clone()));
        // These paths are redirected to the rest of the path, whose slashes are escaped.
        if let Some(location) = path.strip_prefix("/redirect-to:") {
            let location = location.replace("%2F", "/");
            let head = format!("HTTP/1.1 307 Temporary Redirect\r\nlocation: {location}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(head.as_bytes()).await?;
            stream.flush().await?;
            continue;
        }
        // A review without a `request` is passed as is, and the handler returns the entire response body.
        let request = Some(&review["request"]).filter(|request| !request.is_null());
        let Some(mut response) = respond(&path, request.unwrap_or(&review)) else {
            return std::future::pending().await;
        };
        if let Some(request) = request {
            response["uid"] = request["uid"].clone();
            response = json!({"kind": review["kind"], "apiVersion": review["apiVersion"], "response": response});
        }
        let body = response.to_string();
        let head =
            format!("HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n", body.len());
        stream.write_all(head.as_bytes()).await?;
        stream.write_all(body.as_bytes()).await?;
        stream.flush().await?;
    }
}

/// An admission webhook response that patches the object.
pub(crate) fn patch_response(patch: &Value) -> Option<Value> {
    Some(json!({"allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch.to_string())}))
}

fn server_config() -> rustls::ConfigBuilder<rustls::ServerConfig, rustls::WantsVerifier> {
    rustls::ServerConfig::builder_with_provider(trireme_service::tls::ring_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
}
