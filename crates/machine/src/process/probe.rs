//! Readiness checks, and single requests to a cluster's own processes. Proxy variables do not apply.

use std::{
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    path::Path,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use http::{HeaderValue, Request, Response, header};
use http_body_util::BodyExt as _;
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::transport::{Channel, Endpoint};
use trireme_cluster::ReadinessCheck;
use trireme_proto::runtime::v1::{VersionRequest, runtime_service_client::RuntimeServiceClient};
use trireme_service::connect;

/// The timeout of one check.
pub const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs one readiness check.
///
/// # Errors
/// The reason why the process is not ready.
pub async fn check(ready: &ReadinessCheck) -> anyhow::Result<()> {
    let attempt = async {
        match ready {
            ReadinessCheck::Tcp(port) => Ok(TcpStream::connect((Ipv4Addr::LOCALHOST, *port)).await.map(drop)?),
            // The socket accepts connections before the CRI service has started.
            ReadinessCheck::Socket(path) => Ok(connect_cri(path).version(VersionRequest::default()).await.map(drop)?),
            ReadinessCheck::Http(address, port) => readyz(TcpStream::connect((*address, *port)).await?).await,
            ReadinessCheck::Https(port, ca) => {
                readyz(connect_tls((Ipv4Addr::LOCALHOST, *port).into(), ca).await?).await
            }
            ReadinessCheck::Files(directory) => {
                let has_files = std::fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some());
                has_files.then_some(()).with_context(|| format!("{} is missing or empty", directory.display()))
            }
        }
    };
    tokio::time::timeout(CHECK_TIMEOUT, attempt).await.ok().context("no response")?
}

/// Requests `/readyz`. The error names the checks that failed.
pub async fn readyz(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> anyhow::Result<()> {
    let response = send(stream, Request::get("/readyz").body(Bytes::new())?).await?;
    let body = String::from_utf8_lossy(response.body());
    let failed: Vec<&str> = body.lines().filter(|line| !line.starts_with("[+]")).collect();
    ensure!(response.status().is_success(), "/readyz: {}: {}", response.status(), failed.join("; "));
    Ok(())
}

/// Whether an API server that the CAs in the file `ca` have certified is ready at this address, which takes a quorum.
pub async fn is_api_server_ready(address: SocketAddrV4, ca: &Path, timeout: Duration) -> bool {
    let name = crate::state::joined::SERVER_NAME;
    let check = async { readyz(handshake(TcpStream::connect(address).await?, name.try_into()?, ca).await?).await };
    matches!(tokio::time::timeout(timeout, check).await, Ok(Ok(())))
}

/// A lazily connected client of the container runtime at `socket`.
#[must_use]
pub fn connect_cri(socket: &Path) -> RuntimeServiceClient<Channel> {
    RuntimeServiceClient::new(connect::unix_channel(&Endpoint::from_static("http://cri.localhost"), socket.into()))
}

/// Connects to an API server, and verifies its certificate against the CAs in the file `ca`.
///
/// # Errors
/// The file cannot be read, or the connection fails.
pub async fn connect_tls(address: SocketAddr, ca: &Path) -> anyhow::Result<TlsStream<TcpStream>> {
    handshake(TcpStream::connect(address).await?, address.ip().into(), ca).await
}

/// Starts TLS, and verifies the server's `name` against the CAs in the file `ca`.
pub async fn handshake(
    stream: TcpStream,
    name: ServerName<'static>,
    ca: &Path,
) -> anyhow::Result<TlsStream<TcpStream>> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(ca).with_context(|| ca.display().to_string())? {
        roots.add(certificate.with_context(|| ca.display().to_string())?)?;
    }
    let config = rustls::ClientConfig::builder_with_provider(trireme_service::tls::ring_provider().into())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)).connect(name, stream).await?)
}

/// Sends one request and reads the whole response.
///
/// # Errors
/// The connection fails.
pub async fn send(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    mut request: Request<Bytes>,
) -> anyhow::Result<Response<Bytes>> {
    request.headers_mut().entry(header::HOST).or_insert(HeaderValue::from_static("localhost"));
    let (head, body) = connect::send(Box::new(stream), request.map(connect::full_body)).await?.into_parts();
    Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
}
