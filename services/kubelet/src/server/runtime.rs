//! The client of the runtime's streaming server, which serves exec, attach and port-forward over SPDY/3.1.

use crate::error::{Error, Result};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use nix::sys::socket::{setsockopt, sockopt::RcvBuf};
use std::time::Duration;
use tokio::net::TcpStream;
use trireme_https::{PROTOCOL_VERSION, Upgrade};
use trireme_service::connect::{Body, Stream, send};

/// How long a command has to read its input and exit after its client has left.
pub(super) const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection on which the runtime speaks SPDY.
pub(super) type SpdyConnection = Stream;

/// Small, so that [`super::read_ahead`] can empty it quickly. The runtime is on this machine.
const RECEIVE_BUFFER_BYTES: usize = 256 << 10;

/// Requests an upgrade to SPDY at a streaming URL of the runtime. The response may be a rejection.
pub(super) async fn request_upgrade(url: &str, headers: HeaderMap) -> Result<Response<Incoming>> {
    let parsed = url::Url::parse(url).map_err(|error| streaming_error(format!("{url}: {error}")))?;
    if parsed.scheme() != "http" {
        return Err(streaming_error(format!("{} is not supported; disable enable_tls_streaming", parsed.scheme())));
    }
    let host = parsed.host_str().unwrap_or("127.0.0.1").trim_matches(['[', ']']);
    let port = parsed.port_or_known_default().unwrap_or(80);
    let mut request = Request::new(Body::default());
    *request.method_mut() = Upgrade::Spdy.method();
    *request.uri_mut() = parsed[url::Position::BeforePath..].parse().map_err(streaming_error)?;
    *request.headers_mut() = headers;
    let authority = &parsed[url::Position::BeforeHost..url::Position::AfterPort];
    request.headers_mut().insert(http::header::HOST, authority.parse().map_err(streaming_error)?);
    let stream = TcpStream::connect((host, port)).await.map_err(streaming_error)?;
    stream.set_nodelay(true).map_err(streaming_error)?;
    setsockopt(&stream, RcvBuf, &RECEIVE_BUFFER_BYTES).map_err(streaming_error)?;
    send(Box::new(stream), request).await.map_err(streaming_error)
}

/// A connection that speaks one of these protocols over SPDY.
pub(super) async fn connect(url: &str, protocols: &[&'static str]) -> Result<SpdyConnection> {
    let mut headers = Upgrade::Spdy.headers();
    for protocol in protocols {
        headers.append(PROTOCOL_VERSION, HeaderValue::from_static(protocol));
    }
    let mut response = request_upgrade(url, headers).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let status = response.status();
        let body = response.into_body().collect().await.map_err(streaming_error)?.to_bytes();
        return Err(streaming_error(format!("{status} {}", String::from_utf8_lossy(&body))));
    }
    let negotiated = response.headers().get(PROTOCOL_VERSION).and_then(|value| value.to_str().ok());
    // A server that names no protocol predates negotiation.
    if let Some(negotiated) = negotiated.filter(|negotiated| !protocols.contains(negotiated)) {
        return Err(streaming_error(format!("negotiated protocol {negotiated}, expected {}", protocols.join(" or "))));
    }
    Ok(Box::new(TokioIo::new(hyper::upgrade::on(&mut response).await.map_err(streaming_error)?)))
}

fn streaming_error(reason: impl std::fmt::Display) -> Error {
    Error::Pod(format!("the runtime's streaming server: {reason}"))
}

#[cfg(test)]
pub(super) mod tests {
    use actix_web::rt::System;
    use actix_web::{App, HttpRequest, HttpServer, web};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// Reads an HTTP head from a connection.
    async fn read_head(stream: &mut TcpStream) -> String {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        String::from_utf8(head).unwrap()
    }

    /// A fake runtime that accepts one connection and sends `response`. Returns the request head and the connection.
    pub(crate) async fn fake_runtime(listener: TcpListener, response: &str) -> (String, TcpStream) {
        let (mut stream, _) = listener.accept().await.unwrap();
        let received = read_head(&mut stream).await;
        stream.write_all(response.as_bytes()).await.unwrap();
        (received, stream)
    }

    pub(crate) const SWITCHED: &str = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\
                            X-Stream-Protocol-Version: v4.channel.k8s.io\r\n\r\n";

    #[tokio::test]
    async fn runtime_may_reject_an_upgrade() {
        for (response, expected) in [
            (SWITCHED, None),
            ("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n", None),
            (
                "HTTP/1.1 101 Switching Protocols\r\nX-Stream-Protocol-Version: v9\r\n\r\n",
                Some("negotiated protocol v9, expected v4.channel.k8s.io"),
            ),
            ("HTTP/1.1 404 Not Found\r\nContent-Length: 4\r\n\r\ngone", Some("404 Not Found gone")),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}/exec/token", listener.local_addr().unwrap());
            let (connected, (received, _stream)) =
                tokio::join!(connect(&url, &["v4.channel.k8s.io"]), fake_runtime(listener, response));
            let received = received.to_lowercase();
            assert!(received.starts_with("post /exec/token http/1.1\r\n"), "{received}");
            for header in ["upgrade: spdy/3.1", "connection: upgrade", "x-stream-protocol-version: v4.channel.k8s.io"] {
                assert!(received.contains(&format!("\r\n{header}\r\n")), "{header}: {received}");
            }
            let reason = connected.err().map(|error| error.to_string());
            assert_eq!(reason, expected.map(|expected| format!("the runtime's streaming server: {expected}")));
        }
    }

    #[test]
    fn relays_bytes_between_client_and_runtime() {
        System::new().block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}/exec/token", listener.local_addr().unwrap());
            // SPDY upgrades are not detected without TLS, so the client requests a WebSocket. The relayed bytes are the
            // same.
            let handler = async |url: web::Data<String>, http: HttpRequest, body: web::Payload| {
                super::super::remote::proxy_spdy(&http, body, &url, Duration::from_millis(100), Default::default()).await
            };
            let url = web::Data::new(url);
            let server = HttpServer::new(move || App::new().app_data(url.clone()).default_service(web::to(handler)))
                .workers(1)
                .disable_signals()
                .bind("127.0.0.1:0")
                .unwrap();
            let address = server.addrs()[0];
            let server = server.run();
            let handle = server.handle();
            actix_web::rt::spawn(server);

            let mut client = TcpStream::connect(address).await.unwrap();
            let request = "POST / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                         X-Stream-Protocol-Version: v4.channel.k8s.io\r\nX-Stream-Protocol-Version: v3.channel.k8s.io\r\n\r\n";
            client.write_all(request.as_bytes()).await.unwrap();
            let (received, mut runtime) = fake_runtime(listener, SWITCHED).await;
            let received = received.to_lowercase();
            assert!(received.contains("upgrade: spdy/3.1\r\n"), "{received}");
            assert!(received.contains("v4.channel.k8s.io") && received.contains("v3.channel.k8s.io"), "{received}");
            let response_head = read_head(&mut client).await.to_lowercase();
            assert!(response_head.starts_with("http/1.1 101 "), "{response_head}");
            for header in ["upgrade: spdy/3.1", "x-stream-protocol-version: v4.channel.k8s.io"] {
                assert!(response_head.contains(&format!("\r\n{header}\r\n")), "{header}: {response_head}");
            }
            let (input, output) = (b"\0\0\0\x03\0\0\0\x01i", b"\0\0\0\x05\0\0\0\x01o");
            let mut buffer = [0; 9];
            client.write_all(input).await.unwrap();
            runtime.read_exact(&mut buffer).await.unwrap();
            assert_eq!(&buffer, input);
            runtime.write_all(output).await.unwrap();
            client.read_exact(&mut buffer).await.unwrap();
            assert_eq!(&buffer, output);
            // When the client leaves, its stream is ended, and the command has time to read the input.
            let start = std::time::Instant::now();
            drop(client);
            runtime.read_exact(&mut buffer[..8]).await.unwrap();
            assert_eq!(&buffer[..8], b"\0\0\0\x03\x01\0\0\0");
            assert_eq!(runtime.read(&mut buffer).await.unwrap(), 0);
            assert!(start.elapsed() >= Duration::from_millis(100));
            handle.stop(false).await;
        });
    }
}
