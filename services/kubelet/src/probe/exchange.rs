//! Sends one request on a connection, and reads its response.
//!
//! Containers respond to probes with anything from nginx to a shell script, and were tested against Go's client. hyper
//! rejects more than that client does, so HTTP/1 is read here, by Go's rules and with its messages.

use super::request::Request;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::io::ErrorKind;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Take};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use trireme_service::connect::Stream;
use trireme_service::tasks;

/// The rest of a longer body is not read.
const MAX_BODY_BYTES: usize = 10 << 10;
/// The most that is read of an HTTP/1 connection, however many headers and chunks it has.
const MAX_RESPONSE_BYTES: u64 = 1 << 20;
const UNEXPECTED_EOF: &str = "unexpected EOF";

type Reader = Take<BufReader<Stream>>;

/// A response whose head has arrived.
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) location: Option<String>,
    /// Reads the start of the body.
    pub(super) body: BoxFuture<'static, Result<Vec<u8>, String>>,
}

struct Head {
    /// Whether the version is HTTP/1.1 or later.
    allows_chunks: bool,
    status: u16,
    headers: Vec<(String, String)>,
}

/// How the end of a body is found.
enum Framing {
    Length(usize),
    Chunks,
    Close,
}

/// Sends a request over HTTP/2.
pub(super) async fn http2(
    stream: TlsStream<TcpStream>,
    request: &Request,
    user_agent: &str,
) -> Result<Response, String> {
    let mut builder = http::Request::get(format!("https://{}{}", request.host_header(), request.target));
    for (name, value) in request.other_headers(user_agent)? {
        builder = builder.header(name, value.as_bytes());
    }
    let request = builder.body(Empty::<Bytes>::new()).map_err(|error| error.to_string())?;

    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(|error| error.to_string())?;
    // It ends once the response is dropped. An error of the connection also fails the request.
    tasks::detach(connection.map(drop));
    let (head, mut incoming) = sender.send_request(request).await.map_err(|error| error.to_string())?.into_parts();

    let body = async move {
        let mut body = Vec::new();
        while body.len() < MAX_BODY_BYTES {
            let Some(frame) = incoming.frame().await else { break };
            let frame = frame.map_err(|error| error.to_string())?;
            body.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        body.truncate(MAX_BODY_BYTES);
        Ok::<_, String>(body)
    };
    let location = head.headers.get("location").map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    Ok(Response { status: head.status.as_u16(), location, body: body.boxed() })
}

/// Sends a request over HTTP/1.1.
pub(super) async fn http1(mut stream: Stream, request: &Request, user_agent: &str) -> Result<Response, String> {
    let mut text = format!("GET {} HTTP/1.1\r\nHost: {}\r\n", request.target, request.host_header());
    for (name, value) in request.other_headers(user_agent)? {
        text.push_str(&format!("{name}: {value}\r\n"));
    }
    if !text.contains("\nConnection: close\r") {
        text.push_str("Connection: close\r\n");
    }
    text.push_str("\r\n");
    stream.write_all(text.as_bytes()).await.map_err(|error| error.to_string())?;
    stream.flush().await.map_err(|error| error.to_string())?;

    let mut reader = BufReader::new(stream).take(MAX_RESPONSE_BYTES);
    if reader.fill_buf().await.map_err(|error| error.to_string())?.is_empty() {
        return Err("EOF".to_owned());
    }

    let broken = |reason: String| format!("net/http: HTTP/1.x transport connection broken: {reason}");
    let mut head = read_head(&mut reader).await.map_err(broken)?;
    while matches!(head.status, 100 | 102..=199) {
        head = read_head(&mut reader).await.map_err(broken)?;
    }

    let framing = head.framing().map_err(broken)?;
    let location = head.values("location").first().map(|&location| location.to_owned());
    Ok(Response { status: head.status, location, body: read_body(reader, framing).boxed() })
}

/// Reads a line that ends with or without a carriage return.
async fn read_line(reader: &mut Reader) -> Result<String, String> {
    let mut line = Vec::new();
    reader.read_until(b'\n', &mut line).await.map_err(|error| error.to_string())?;

    let Some(line) = line.strip_suffix(b"\n") else {
        if reader.limit() == 0 {
            return Err(format!("server response headers exceeded {MAX_RESPONSE_BYTES} bytes; aborted"));
        }
        return Err(UNEXPECTED_EOF.to_owned());
    };
    Ok(String::from_utf8_lossy(line.strip_suffix(b"\r").unwrap_or(line)).into_owned())
}

async fn read_head(reader: &mut Reader) -> Result<Head, String> {
    let mut head = Head::from_status_line(&read_line(reader).await?)?;
    loop {
        let line = read_line(reader).await?;
        if line.is_empty() {
            return Ok(head);
        }
        head.add_header_line(&line)?;
    }
}

async fn read_body(mut reader: Reader, framing: Framing) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    match framing {
        Framing::Length(len) => read_into(&mut reader, len, &mut body).await?,
        Framing::Chunks => read_chunks(&mut reader, &mut body).await?,
        Framing::Close => {
            // Many TLS servers close the connection without announcing it.
            if let Err(error) = reader.take(MAX_BODY_BYTES as u64).read_to_end(&mut body).await
                && error.kind() != ErrorKind::UnexpectedEof
            {
                return Err(error.to_string());
            }
        }
    }
    Ok(body)
}

async fn read_chunks(reader: &mut Reader, body: &mut Vec<u8>) -> Result<(), String> {
    loop {
        let line = read_line(reader).await?;
        let digits = line.split(';').next().unwrap_or_default().trim_end();
        let len = usize::from_str_radix(digits, 16).map_err(|_| "invalid byte in chunk length".to_owned())?;

        read_into(reader, len, body).await?;
        if len == 0 || body.len() == MAX_BODY_BYTES {
            return Ok(());
        }
        if !read_line(reader).await?.is_empty() {
            return Err("malformed chunked encoding".to_owned());
        }
    }
}

/// Appends the next `len` bytes to a body, or as many as it has room for.
async fn read_into(reader: &mut Reader, len: usize, body: &mut Vec<u8>) -> Result<(), String> {
    let start = body.len();
    body.resize(start + len.min(MAX_BODY_BYTES - start), 0);
    match reader.read_exact(&mut body[start..]).await {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(UNEXPECTED_EOF.to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

// === impl Head ===

impl Head {
    fn from_status_line(line: &str) -> Result<Self, String> {
        let (version, rest) = line.split_once(' ').ok_or_else(|| malformed("HTTP response", line))?;
        let code = rest.trim_start_matches(' ').split(' ').next().unwrap_or_default();
        let (3, Ok(status)) = (code.len(), code.parse::<u16>()) else {
            return Err(malformed("HTTP status code", code));
        };

        let Some([b'0'..=b'9', b'.', b'0'..=b'9']) = version.strip_prefix("HTTP/").map(str::as_bytes) else {
            return Err(malformed("HTTP version", version));
        };
        Ok(Self { allows_chunks: version >= "HTTP/1.1", status, headers: Vec::new() })
    }

    fn add_header_line(&mut self, line: &str) -> Result<(), String> {
        if line.starts_with([' ', '\t']) {
            let (_, value) = self.headers.last_mut().ok_or_else(|| malformed("MIME header initial line:", line))?;
            value.push(' ');
            value.push_str(line.trim_ascii());
            return Ok(());
        }

        // Go tolerates spaces in a name, and does not trim them.
        let (name, value) = line.split_once(':').ok_or_else(|| malformed("MIME header: missing colon:", line))?;
        let is_valid = http::HeaderName::from_bytes(name.replace(' ', "-").as_bytes()).is_ok()
            && http::HeaderValue::from_bytes(value.as_bytes()).is_ok();
        if !is_valid {
            return Err(malformed("MIME header line:", line));
        }

        self.headers.push((name.to_ascii_lowercase(), value.to_owned()));
        Ok(())
    }

    /// The values of a header, whose name is in lowercase.
    fn values(&self, name: &str) -> Vec<&str> {
        self.headers.iter().filter(|(other, _)| other == name).map(|(_, value)| value.trim_ascii()).collect()
    }

    fn framing(&self) -> Result<Framing, String> {
        let codings = if self.allows_chunks { self.values("transfer-encoding") } else { Vec::new() };
        let is_chunked = match codings[..] {
            [] => false,
            [coding] if coding.eq_ignore_ascii_case("chunked") => true,
            _ => return Err(format!("unsupported transfer encoding: {}", quote_start(&codings.join(", ")))),
        };

        let mut lengths = self.values("content-length");
        lengths.dedup();
        let length = match lengths[..] {
            [] => None,
            [len] => Some(len.parse::<usize>().map_err(|_| format!("bad Content-Length {}", quote_start(len)))?),
            _ => return Err("http: message cannot contain multiple Content-Length headers".to_owned()),
        };

        Ok(match length {
            _ if matches!(self.status, 100..=199 | 204 | 304) => Framing::Length(0),
            _ if is_chunked => Framing::Chunks,
            Some(len) => Framing::Length(len),
            None => Framing::Close,
        })
    }
}

fn malformed(part: &str, text: &str) -> String {
    format!("malformed {part} {}", quote_start(text))
}

/// Quotes as much of a container's output as suits an Event.
fn quote_start(text: &str) -> String {
    trireme_machinery::go::quote(&String::from_iter(text.chars().take(80)))
}
