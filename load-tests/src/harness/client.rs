//! An API client like those of Kubernetes' components: one HTTP/2 connection and a client certificate.

use std::{net::Ipv4Addr, sync::Arc};

use anyhow::bail;
use bytes::Bytes;
use http::{Method, Request, header};
use http_body_util::{BodyExt as _, Full};
use hyper::{
    body::Incoming,
    client::conn::http2::{self, SendRequest},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
};
use tokio::{net::TcpStream, task::JoinHandle};
use tokio_rustls::TlsConnector;
use trireme_pki::{CaName, Identity, Pair, Pki};

/// The HTTP/2 flow control window, the same as client-go's.
const WINDOW_BYTES: u32 = 4 << 20;
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// The connection settings of an API server.
pub(crate) struct Connector {
    tls: TlsConnector,
    port: u16,
}

/// A connection; closed when dropped.
pub(crate) struct Client {
    sender: SendRequest<Full<Bytes>>,
    port: u16,
    connection: JoinHandle<()>,
}

// === impl Connector ===

impl Connector {
    /// Connects as an administrator to this loopback port.
    pub(crate) fn new(pki: &Pki, port: u16) -> anyhow::Result<Self> {
        let mut roots = RootCertStore::empty();
        for ca in CertificateDer::pem_file_iter(pki.ca_file(CaName::Cluster))? {
            roots.add(ca?)?;
        }
        let Pair { cert, key } = pki.issue(&Identity::user("bench", Some("system:masters")))?;
        let chain: Vec<_> = CertificateDer::pem_file_iter(cert)?.collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_file(key)?;
        let builder = ClientConfig::builder_with_provider(trireme_service::tls::ring_provider().into())
            .with_safe_default_protocol_versions()?;
        let mut tls = builder.with_root_certificates(roots).with_client_auth_cert(chain, key)?;
        tls.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self { tls: TlsConnector::from(Arc::new(tls)), port })
    }

    pub(crate) async fn connect(&self) -> anyhow::Result<Client> {
        let tcp = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).await?;
        tcp.set_nodelay(true)?;
        let tls = self.tls.connect(ServerName::try_from("localhost")?, tcp).await?;
        let mut settings = http2::Builder::new(TokioExecutor::new());
        settings.initial_stream_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        let (sender, connection) = settings.handshake::<_, Full<Bytes>>(TokioIo::new(tls)).await?;
        // Pending requests report any connection error.
        let connection = tokio::spawn(async move { drop(connection.await) });
        Ok(Client { sender, port: self.port, connection })
    }
}

// === impl Client ===

impl Client {
    /// Sends a request and returns the response body if it succeeded. Patches are merge patches.
    pub(crate) async fn open(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Incoming> {
        let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        self.open_as(method, path, content_type, body).await
    }

    async fn open_as(&self, method: Method, path: &str, content_type: &str, body: Bytes) -> anyhow::Result<Incoming> {
        let request = Request::builder()
            .method(method.clone())
            .uri(format!("https://localhost:{}{path}", self.port))
            .header(header::USER_AGENT, "bench")
            .header(header::CONTENT_TYPE, content_type)
            .header(header::ACCEPT, if content_type == PROTOBUF { PROTOBUF } else { "application/json" })
            .body(Full::new(body))?;
        let (head, body) = self.sender.clone().send_request(request).await?.into_parts();
        if !head.status.is_success() {
            let text = body.collect().await?.to_bytes();
            bail!("{method} {path}: {}: {}", head.status, String::from_utf8_lossy(&text));
        }
        Ok(body)
    }

    /// Returns the body of a successful GET.
    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<String> {
        let body = self.open(Method::GET, path, Bytes::new()).await?.collect().await?;
        Ok(String::from_utf8(body.to_bytes().into())?)
    }

    /// Sends a request, and reads and discards the whole response.
    pub(crate) async fn send(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<()> {
        discard(self.open(method, path, body).await?).await
    }

    /// Sends a request in protobuf, and returns the response's body in protobuf.
    pub(crate) async fn send_protobuf(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Bytes> {
        Ok(self.open_as(method, path, PROTOBUF, body).await?.collect().await?.to_bytes())
    }

    /// Applies an object on the server, as `kubectl apply --server-side` does, and discards the response.
    pub(crate) async fn apply(&self, path: &str, object: Bytes) -> anyhow::Result<()> {
        let path = format!("{path}?fieldManager=bench");
        discard(self.open_as(Method::PATCH, &path, "application/apply-patch+yaml", object).await?).await
    }
}

async fn discard(mut response: Incoming) -> anyhow::Result<()> {
    while let Some(frame) = response.frame().await {
        frame?;
    }
    Ok(())
}

impl Drop for Client {
    fn drop(&mut self) {
        self.connection.abort();
    }
}
