//! The unauthenticated `/healthz` endpoint at `--healthz-bind-address` and `--healthz-port`, for a local supervisor.
//!
//! As upstream, it shows only that the process responds. Kubelets on one machine compete for the default port, so a
//! failure to bind is retried and is not fatal.

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::TokioTimer;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpListener;
use trireme_service::{connect, tasks};

/// The time that a client has to send a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay after a failure to bind.
const BIND_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The delay after a failure to accept, most likely for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves until it is dropped, or not at all for port 0.
pub(crate) async fn serve(address: IpAddr, port: u16) {
    if port == 0 {
        return;
    }
    let address = SocketAddr::from((address, port));
    let mut logged = false;
    loop {
        let Err(error) = accept(address).await;
        if !std::mem::replace(&mut logged, true) {
            tracing::warn!(%address, %error, "failed to serve healthz; see --healthz-port");
        }
        tokio::time::sleep(BIND_RETRY_DELAY).await;
    }
}

async fn accept(address: SocketAddr) -> std::io::Result<std::convert::Infallible> {
    let listener = TcpListener::bind(address).await?;
    tracing::debug!(%address, "serving healthz");
    let mut settings = http1::Builder::new();
    settings.timer(TokioTimer::new()).header_read_timeout(REQUEST_TIMEOUT);
    loop {
        let accepted = listener.accept().await;
        let Ok((stream, _)) = accepted.inspect_err(|error| tracing::warn!(%error, "failed to accept a connection"))
        else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let handler = Box::new(|request| Box::pin(std::future::ready(respond(&request))) as _);
        let connection = connect::serve(Box::new(stream), &settings, handler);
        tasks::detach(async { drop(connection.await) });
    }
}

fn respond(request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let mut response = Response::<Full<Bytes>>::default();
    if request.method() == Method::GET && matches!(request.uri().path(), "/healthz" | "/healthz/ping") {
        response
            .headers_mut()
            .insert(header::CONTENT_TYPE, http::HeaderValue::from_static("text/plain; charset=utf-8"));
        *response.body_mut() = Full::from("ok");
    } else {
        *response.status_mut() = StatusCode::NOT_FOUND;
    }
    response
}
