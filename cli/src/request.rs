//! Single HTTP requests to Jaeger. Proxy variables do not apply.

use anyhow::Context as _;
use bytes::Bytes;
use http::{Request, Response, Uri, header};
use tokio::net::TcpStream;
use trireme_agent::probe::send;

/// Gets an `http://` URL.
pub(crate) async fn get(url: Uri) -> anyhow::Result<Response<Bytes>> {
    let authority = url.authority().context("the URL has no host")?;
    let host = authority.host().trim_matches(['[', ']']);
    let stream = TcpStream::connect((host, authority.port_u16().unwrap_or(80))).await.context("failed to connect")?;
    let request = Request::get(url.path_and_query().map_or("/", |path| path.as_str()));
    send(stream, request.header(header::HOST, authority.as_str()).body(Bytes::new())?).await
}
