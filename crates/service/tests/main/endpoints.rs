//! Tests the endpoints over real connections.

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use trireme_service::health::Scope;
use trireme_service::tls::{self, ALPN_HTTP, ClientAuth};
use trireme_service::{CommonArgs, Context, endpoints};
use trireme_testkit::poll::TIMEOUT;

use crate::certificates::Ca;

pub(crate) async fn get(stream: impl AsyncRead + AsyncWrite + Unpin, path: &str) -> (u16, String) {
    send_request(stream, path, "").await
}

/// Sends a request with these headers, each including its line ending. Returns the status code and body.
pub(crate) async fn send_request(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    path: &str,
    headers: &str,
) -> (u16, String) {
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    // The response is valid even if the peer closes without a TLS `close_notify`.
    let _ = stream.read_to_end(&mut response).await;
    let response = String::from_utf8(response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

#[tokio::test]
async fn serves_endpoints_over_plain_http() {
    let context = Context::new("test", CommonArgs::default());
    let ready = context.health.add_manual_check("sync", Scope::Ready);
    let address = context.serve_endpoints("127.0.0.1:0", None).await.unwrap().unwrap();
    let fetch = |path: &'static str| async move { get(TcpStream::connect(address).await.unwrap(), path).await };

    assert_eq!(fetch("/livez").await, (200, "ok".to_owned()));
    assert_eq!(fetch("/readyz").await.0, 500);
    ready.pass();
    assert_eq!(fetch("/readyz?verbose").await.1, "[+]ping ok\n[+]sync ok\n[+]shutdown ok\nreadyz check passed\n");
    let (status, metrics) = fetch("/metrics").await;
    assert!(status == 200 && metrics.contains("process_resident_memory_bytes "), "{metrics}");
    assert_eq!(fetch("/debug/spans").await, (200, "[]".to_owned()));
    context.debug_endpoints.add("own", || endpoints::EndpointResponse::json(&["made"]));
    assert_eq!(fetch("/debug/own").await, (200, "[\"made\"]".to_owned()));
    assert_eq!((fetch("/nothing").await.0, fetch("/debug/nothing").await.0), (404, 404));

    let second = Context::new("test", CommonArgs::default());
    assert!(second.serve_endpoints(&address.to_string(), None).await.is_err());
    assert!(second.serve_endpoints("0", None).await.unwrap().is_none());

    context.shutdown.cancel();
    assert!(context.tasks.finish(TIMEOUT).await.is_empty());
    assert!(TcpStream::connect(address).await.is_err());
}

#[tokio::test]
async fn private_endpoints_need_a_certificate() {
    let ca = Ca::new("ours");
    let context = Context::new("test", CommonArgs::default());
    context.debug_endpoints.add("own", || endpoints::EndpointResponse::text(200, "ours"));
    let client_auth = ClientAuth::Optional(ca.bundle());
    let config = tls::server_config(&ca.identity("server"), &client_auth, ALPN_HTTP).unwrap();
    let address =
        context.serve_endpoints("127.0.0.1:0", Some(endpoints::Tls { config, guard: None })).await.unwrap().unwrap();
    let operator = ca.identity("operator");
    for (identity, health, metrics) in [(None, 200, 403), (Some(&operator), 200, 200)] {
        let config = tls::client_config(&ca.bundle(), identity, &["http/1.1"]).unwrap();
        for (path, status) in
            [("/livez", health), ("/metrics", metrics), ("/debug/spans", metrics), ("/debug/own", metrics)]
        {
            let stream = TcpStream::connect(address).await.unwrap();
            let connector = tokio_rustls::TlsConnector::from(config.clone());
            let stream = connector.connect("localhost".try_into().unwrap(), stream).await.unwrap();
            assert_eq!(get(stream, path).await.0, status, "{path}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn idle_clients_do_not_block_health_checks() {
    crate::without_timeouts(async {
        let context = Context::new("test", CommonArgs::default());
        let address = context.serve_endpoints("127.0.0.1:0", None).await.unwrap().unwrap();
        let mut idle = Vec::new();
        for _ in 0..300 {
            idle.push(TcpStream::connect(address).await.unwrap());
        }
        let health = get(TcpStream::connect(address).await.unwrap(), "/livez").await;
        assert_eq!(health, (200, "ok".to_owned()));
    })
    .await;
}
