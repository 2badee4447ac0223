//! A local HTTP or HTTPS server for tests.

use std::sync::Arc;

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
    pub(crate) body: String,
}

/// Computes the status code and JSON body from the server's origin and the request.
type Responder = dyn Fn(&str, &Received) -> (u16, String) + Send + Sync;

/// A running test server.
pub(crate) struct TestServer {
    /// Its scheme and address.
    pub(crate) origin: String,
    /// Its CA certificate, as PEM.
    pub(crate) ca_pem: String,
    requests: Arc<Mutex<Vec<Received>>>,
}

impl TestServer {
    /// Starts a server.
    pub(crate) async fn start(respond: impl Fn(&str, &Received) -> (u16, String) + Send + Sync + 'static) -> Self {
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
        let (code, text) = respond(origin, &request);
        let response = format!(
            "HTTP/1.1 {code} Status\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{text}",
            text.len()
        );
        stream.write_all(response.as_bytes()).await?;
        stream.flush().await?;
    }
}
