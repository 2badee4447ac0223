//! A local HTTP or HTTPS server for tests.

use std::sync::Arc;

use flate2::Compression;
use flate2::write::GzEncoder;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use trireme_service::tls::{self, ClientAuth, Identity};

/// A received request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Received {
    pub(crate) path: String,
    pub(crate) authorization: String,
    pub(crate) accept_encoding: String,
    pub(crate) body: String,
}

/// Computes the whole HTTP response from the server's origin and the request.
type Responder = dyn Fn(&str, &Received) -> Vec<u8> + Send + Sync;

/// An HTTP response. Each line of `headers` ends with CRLF.
pub(crate) fn http_response(code: u16, headers: &str, body: impl AsRef<[u8]>) -> Vec<u8> {
    let body = body.as_ref();
    let head = format!("HTTP/1.1 {code} Status\r\n{headers}content-length: {}\r\n\r\n", body.len());
    [head.as_bytes(), body].concat()
}

/// A successful HTTP response with a compressed body.
pub(crate) fn gzip_response(body: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    std::io::Write::write_all(&mut encoder, body).unwrap();
    http_response(200, "content-encoding: gzip\r\n", encoder.finish().unwrap())
}

fn json_response((code, body): (u16, String)) -> Vec<u8> {
    http_response(code, "content-type: application/json\r\n", body)
}

/// A running test server.
pub(crate) struct TestServer {
    /// Its scheme and address.
    pub(crate) origin: String,
    /// Its CA certificate, as PEM.
    pub(crate) ca_pem: String,
    requests: Arc<Mutex<Vec<Received>>>,
}

impl TestServer {
    /// Starts a server. `respond` returns a status code and a JSON body.
    pub(crate) async fn start(respond: impl Fn(&str, &Received) -> (u16, String) + Send + Sync + 'static) -> Self {
        Self::start_raw(move |origin, request| json_response(respond(origin, request))).await
    }

    /// Starts a server whose `respond` returns the whole response. After one of HTTP/1.0, it closes the connection
    /// without TLS's close_notify.
    pub(crate) async fn start_raw(respond: impl Fn(&str, &Received) -> Vec<u8> + Send + Sync + 'static) -> Self {
        let self_signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let (certificate, key) = (self_signed.cert.pem(), self_signed.signing_key.serialize_pem());
        let identity = Identity::from_pem(certificate.as_bytes(), key.as_bytes()).unwrap();
        let acceptor = TlsAcceptor::from(tls::server_config(&identity, &ClientAuth::None, &["http/1.1"]).unwrap());
        Self::listen(Some(acceptor), certificate, Arc::new(respond)).await
    }

    /// Starts a server without TLS.
    pub(crate) async fn start_plaintext(
        respond: impl Fn(&str, &Received) -> (u16, String) + Send + Sync + 'static,
    ) -> Self {
        let respond = move |origin: &str, request: &Received| json_response(respond(origin, request));
        Self::listen(None, String::new(), Arc::new(respond)).await
    }

    async fn listen(acceptor: Option<TlsAcceptor>, ca_pem: String, respond: Arc<Responder>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if acceptor.is_some() { "https" } else { "http" };
        let origin = format!("{scheme}://{}", listener.local_addr().unwrap());
        let server = Self { origin, ca_pem, requests: Arc::default() };
        let (origin, requests) = (server.origin.clone(), server.requests.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, origin, requests, respond) =
                    (acceptor.clone(), origin.clone(), requests.clone(), respond.clone());
                tokio::spawn(async move {
                    // Clients may disconnect at any time.
                    let _ = match acceptor {
                        Some(acceptor) => match acceptor.accept(stream).await {
                            Ok(stream) => serve(BufReader::new(stream), &origin, &requests, &*respond).await,
                            Err(error) => Err(error),
                        },
                        None => serve(BufReader::new(stream), &origin, &requests, &*respond).await,
                    };
                });
            }
        });
        server
    }

    /// All received requests, in order.
    pub(crate) fn requests(&self) -> Vec<Received> {
        self.requests.lock().clone()
    }
}

/// Serves the requests of one connection in order.
async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: BufReader<S>,
    origin: &str,
    received: &Mutex<Vec<Received>>,
    respond: &Responder,
) -> std::io::Result<()> {
    loop {
        let (mut request, mut length, mut line) = (Received::default(), 0, String::new());
        while stream.read_line(&mut line).await? > 2 {
            match line.split_once(": ") {
                _ if request.path.is_empty() => {
                    request.path = line.split(' ').nth(1).unwrap_or_default().to_owned();
                }
                Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                    length = value.trim().parse().unwrap();
                }
                Some((name, value)) if name.eq_ignore_ascii_case("authorization") => {
                    request.authorization = value.trim().to_owned();
                }
                Some((name, value)) if name.eq_ignore_ascii_case("accept-encoding") => {
                    request.accept_encoding = value.trim().to_owned();
                }
                _ => {}
            }
            line.clear();
        }
        if request.path.is_empty() {
            return Ok(());
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        request.body = String::from_utf8(body).unwrap();
        received.lock().push(request.clone());
        let response = respond(origin, &request);
        stream.write_all(&response).await?;
        stream.flush().await?;
        if response.starts_with(b"HTTP/1.0") {
            return Ok(());
        }
    }
}
