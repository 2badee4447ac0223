//! Single HTTP requests to the cluster's own processes and Jaeger. Proxy variables and the user's kubeconfig do not apply.

use std::{net::Ipv4Addr, path::Path, sync::Arc};

use anyhow::Context as _;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, Uri, header};
use http_body_util::BodyExt as _;
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use trireme_service::connect;

/// Connects to a loopback port and verifies its certificate against the CA in the file `ca`.
pub(crate) async fn connect_tls(port: u16, ca: &Path) -> anyhow::Result<TlsStream<TcpStream>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca).with_context(|| ca.display().to_string())?)?;
    let config = rustls::ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    Ok(TlsConnector::from(Arc::new(config)).connect("127.0.0.1".try_into()?, stream).await?)
}

/// Gets an `http://` URL.
pub(crate) async fn get(url: Uri) -> anyhow::Result<Response<Bytes>> {
    let authority = url.authority().context("the URL has no host")?;
    let host = authority.host().trim_matches(['[', ']']);
    let stream = TcpStream::connect((host, authority.port_u16().unwrap_or(80))).await.context("failed to connect")?;
    let request = Request::get(url.path_and_query().map_or("/", |path| path.as_str()));
    send(stream, request.header(header::HOST, authority.as_str()).body(Bytes::new())?).await
}

/// Sends one request and reads the whole response.
pub(crate) async fn send(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    mut request: Request<Bytes>,
) -> anyhow::Result<Response<Bytes>> {
    request.headers_mut().entry(header::HOST).or_insert(HeaderValue::from_static("localhost"));
    let (head, body) = connect::send(Box::new(stream), request.map(connect::full_body)).await?.into_parts();
    Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
}
