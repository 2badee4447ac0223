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
type Answer = dyn Fn(&str, &Received) -> (u16, String) + Send + Sync;

/// A running test server.
pub(crate) struct Site {
    /// Its scheme and address.
    pub(crate) origin: String,
    /// Its CA certificate, as PEM.
    pub(crate) authority: String,
    asked: Arc<Mutex<Vec<Received>>>,
}

impl Site {
    /// Starts a server.
    pub(crate) async fn start(answer: impl Fn(&str, &Received) -> (u16, String) + Send + Sync + 'static) -> Self {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let identity = Identity::from_pem(certificate.as_bytes(), key.as_bytes()).unwrap();
        let acceptor = TlsAcceptor::from(tls::server_config(&identity, &ClientAuth::None, &["http/1.1"]).unwrap());
        Self::open(Some(acceptor), certificate, Arc::new(answer)).await
    }

    /// Starts a server without TLS.
    pub(crate) async fn plain(answer: impl Fn(&str, &Received) -> (u16, String) + Send + Sync + 'static) -> Self {
        Self::open(None, String::new(), Arc::new(answer)).await
    }

    async fn open(acceptor: Option<TlsAcceptor>, authority: String, answer: Arc<Answer>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if acceptor.is_some() { "https" } else { "http" };
        let origin = format!("{scheme}://{}", listener.local_addr().unwrap());
        let site = Self { origin, authority, asked: Arc::default() };
        let (origin, asked) = (site.origin.clone(), site.asked.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, origin, asked, answer) =
                    (acceptor.clone(), origin.clone(), asked.clone(), answer.clone());
                tokio::spawn(async move {
                    // Clients may disconnect at any time.
                    let _ = match acceptor {
                        Some(acceptor) => match acceptor.accept(stream).await {
                            Ok(stream) => serve(BufReader::new(stream), &origin, &asked, &*answer).await,
                            Err(error) => Err(error),
                        },
                        None => serve(BufReader::new(stream), &origin, &asked, &*answer).await,
                    };
                });
            }
        });
        site
    }

    /// All received requests, in order.
    pub(crate) fn asked(&self) -> Vec<Received> {
        self.asked.lock().clone()
    }
}

/// Serves the requests of one connection in order.
async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: BufReader<S>,
    origin: &str,
    seen: &Mutex<Vec<Received>>,
    answer: &Answer,
) -> std::io::Result<()> {
    loop {
        let (mut asked, mut length, mut line) = (Received::default(), 0, String::new());
        while stream.read_line(&mut line).await? > 2 {
            match line.split_once(": ") {
                _ if asked.path.is_empty() => {
                    asked.path = line.split(' ').nth(1).unwrap_or_default().to_owned();
                }
                Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                    length = value.trim().parse().unwrap();
                }
                Some((name, value)) if name.eq_ignore_ascii_case("authorization") => {
                    asked.authorization = value.trim().to_owned();
                }
                _ => {}
            }
            line.clear();
        }
        if asked.path.is_empty() {
            return Ok(());
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        asked.body = String::from_utf8(body).unwrap();
        seen.lock().push(asked.clone());
        let (code, text) = answer(origin, &asked);
        let head = format!(
            "HTTP/1.1 {code} Said\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{text}",
            text.len()
        );
        stream.write_all(head.as_bytes()).await?;
        stream.flush().await?;
    }
}
