//! Rewrites the heads of HTTP/1.1 requests that Go's server accepts and actix would reject.
//!
//! The target is escaped, a SPDY upgrade is presented as a WebSocket one, only the first `Content-Type` is kept, and the
//! headers beyond actix's limit are handed to the server separately. Only `Content-Length` is trusted to find the next
//! head. After a chunked body or an upgrade, the rest of the connection passes unchanged.
//!
//! Heads are read with actix's own parser, so the two agree on where a head ends and on what it contains.

use std::cell::Cell;
use std::rc::Rc;

use actix_http::Request;
use actix_http::header::{HeaderName, HeaderValue};
use bytes::BytesMut;
use httparse::{Header, Status};

use crate::targets::escape_into;

/// A longer head is left to actix, which rejects it.
const MAX_HEAD_BYTES: usize = 128 << 10;
/// A head with more headers is left to actix, which rejects it.
const MAX_HEADERS: usize = 4096;
/// The most headers that actix parses.
const ACTIX_MAX_HEADERS: usize = 96;
/// The headers that stay in a head with more than that. This leaves room for [`PARSED_HEADERS`].
const KEPT_HEADERS: usize = 80;
/// The headers that actix's parser acts on, which must stay in the head.
const PARSED_HEADERS: [&str; 6] = ["connection", "content-length", "expect", "host", "transfer-encoding", "upgrade"];
/// The replacement header, which actix accepts.
const WEBSOCKET_UPGRADE: &[u8] = b"Upgrade: websocket\r\n";

/// What was taken out of a connection's heads. Shared with the connection's data.
///
/// None of it is passed in a header, since a client could then use that header to get others past a proxy.
#[derive(Clone, Default)]
pub(crate) struct Withheld(Rc<Shared>);

#[derive(Default)]
struct Shared {
    is_spdy: Cell<bool>,
    surplus: Cell<Option<Surplus>>,
    /// The number of requests that have reached the application.
    dispatched: Cell<u64>,
}

/// The headers of one request that did not stay in its head.
struct Surplus {
    /// The request's position on its connection.
    request: u64,
    headers: Vec<(HeaderName, HeaderValue)>,
}

/// Rewrites the input of an HTTP/1.1 connection.
pub(crate) struct HeadRewriter {
    state: State,
    /// The number of heads so far.
    heads: u64,
    pub(crate) withheld: Withheld,
}

#[derive(Clone, Copy)]
enum State {
    /// In a head that does not end within its first `scanned` bytes.
    Head {
        scanned: usize,
    },
    Body {
        remaining: usize,
    },
    /// The position of the next head is unknown.
    Opaque,
}

// === impl Withheld ===

impl Withheld {
    /// Whether the connection's upgrade was a SPDY one.
    pub(crate) fn is_spdy(&self) -> bool {
        self.0.is_spdy.get()
    }

    /// Returns its surplus headers to a request. It must be called for each request of the connection, in order.
    pub(crate) fn restore(&self, request: &mut Request) {
        let position = self.0.dispatched.get();
        self.0.dispatched.set(position + 1);

        match self.0.surplus.take() {
            Some(surplus) if surplus.request == position => {
                for (name, value) in surplus.headers {
                    request.headers_mut().append(name, value);
                }
            }
            other => self.0.surplus.set(other),
        }
    }
}

// === impl HeadRewriter ===

impl HeadRewriter {
    pub(crate) fn new() -> Self {
        Self { state: State::Head { scanned: 0 }, heads: 0, withheld: Withheld::default() }
    }

    /// Whether the rest of the input passes unchanged.
    pub(crate) fn is_finished(&self) -> bool {
        matches!(self.state, State::Opaque)
    }

    /// Rewrites the start of the input, and returns the number of bytes that can now be passed on.
    pub(crate) fn rewrite(&mut self, input: &mut BytesMut) -> usize {
        match self.state {
            State::Head { scanned } => self.rewrite_head(input, scanned),
            State::Body { remaining } => {
                let len = remaining.min(input.len());
                self.state = State::before(remaining - len);
                len
            }
            State::Opaque => input.len(),
        }
    }

    fn rewrite_head(&mut self, input: &mut BytesMut, scanned: usize) -> usize {
        // Actix skips empty lines between requests.
        let empty_lines = input.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
        if empty_lines > 0 {
            return empty_lines;
        }

        let Some(end) = find_head_end(&input[scanned..]).map(|end| scanned + end) else {
            if input.len() >= MAX_HEAD_BYTES {
                self.state = State::Opaque;
                return input.len();
            }
            // The empty line may come in two parts.
            self.state = State::Head { scanned: input.len().saturating_sub(2) };
            return 0;
        };

        let Some(head) = self.rewritten(&input[..end]) else {
            self.state = State::Opaque;
            return input.len();
        };
        if head[..] != input[..end] {
            let rest = input.split_off(end);
            *input = BytesMut::from(&head[..]);
            input.extend_from_slice(&rest);
        }
        head.len()
    }

    /// Returns the head that actix gets, and moves on to what follows it. Returns `None` if the head is malformed.
    fn rewritten(&mut self, head: &[u8]) -> Option<Vec<u8>> {
        let head = with_escaped_target(head)?;
        let mut lines = head.split_inclusive(|byte| *byte == b'\n');

        let mut slots = vec![httparse::EMPTY_HEADER; lines.clone().count().min(MAX_HEADERS)];
        let mut request = httparse::Request::new(&mut slots);
        if request.parse(&head) != Ok(Status::Complete(head.len())) {
            return None;
        }
        let headers: &[Header<'_>] = request.headers;

        let mut output = Vec::with_capacity(head.len());
        output.extend_from_slice(lines.next()?);

        // Only one request's surplus is held, which bounds the memory of a client that pipelines.
        let earlier = self.withheld.0.surplus.take();
        let has_surplus = headers.len() > ACTIX_MAX_HEADERS && earlier.is_none();
        let mut surplus = Vec::new();
        let spdy_upgrade = find_spdy_upgrade(headers);
        let is_content_type = |header: &Header<'_>| header.name.eq_ignore_ascii_case("content-type");
        let first_content_type = headers.iter().position(is_content_type);

        // The parser rejects folded headers, so each header has one line.
        for (index, (header, line)) in headers.iter().zip(&mut lines).enumerate() {
            // Go reads only the first.
            if is_content_type(header) && first_content_type != Some(index) {
                continue;
            }

            if spdy_upgrade == Some(index) {
                self.withheld.0.is_spdy.set(true);
                output.extend_from_slice(WEBSOCKET_UPGRADE);
            } else if has_surplus
                && index >= KEPT_HEADERS
                && !PARSED_HEADERS.iter().any(|name| header.name.eq_ignore_ascii_case(name))
                && let Ok(name) = HeaderName::from_bytes(header.name.as_bytes())
                && let Ok(value) = HeaderValue::from_bytes(header.value)
            {
                surplus.push((name, value));
            } else {
                output.extend_from_slice(line);
            }
        }
        output.extend(lines.flatten());

        let held = if surplus.is_empty() { earlier } else { Some(Surplus { request: self.heads, headers: surplus }) };
        self.withheld.0.surplus.set(held);
        self.heads += 1;
        self.state = match body_len(headers) {
            Some(len) if request.method != Some("CONNECT") => State::before(len),
            _ => State::Opaque,
        };
        Some(output)
    }
}

// === impl State ===

impl State {
    /// The state before this many bytes of a body.
    fn before(remaining: usize) -> Self {
        if remaining == 0 { Self::Head { scanned: 0 } } else { Self::Body { remaining } }
    }
}

/// Where the first empty line ends. Some clients write no carriage returns.
fn find_head_end(text: &[u8]) -> Option<usize> {
    (0..text.len()).find_map(|at| match &text[at..] {
        [b'\n', b'\n', ..] => Some(at + 2),
        [b'\n', b'\r', b'\n', ..] => Some(at + 3),
        _ => None,
    })
}

/// Returns `None` if the head has no target.
fn with_escaped_target(head: &[u8]) -> Option<Vec<u8>> {
    let start = head.iter().position(|byte| *byte == b' ')? + 1;
    let end = start + head[start..].iter().position(|byte| *byte == b' ')?;

    let mut escaped = Vec::with_capacity(head.len());
    escaped.extend_from_slice(&head[..start]);
    escape_into(&head[start..end], &mut escaped);
    escaped.extend_from_slice(&head[end..]);
    Some(escaped)
}

/// The index of the first header with this name.
fn find_header(headers: &[Header<'_>], name: &str) -> Option<usize> {
    headers.iter().position(|header| header.name.eq_ignore_ascii_case(name))
}

/// The index of the `Upgrade` header, if the request upgrades to SPDY. As in Go, only the first such header counts.
fn find_spdy_upgrade(headers: &[Header<'_>]) -> Option<usize> {
    let upgrade = find_header(headers, "upgrade")?;

    // Actix reads the body of any WebSocket request up to the end of the connection, even if it does not upgrade.
    let connection = String::from_utf8_lossy(headers[find_header(headers, "connection")?].value);
    let is_upgrade = connection.to_ascii_lowercase().contains("upgrade");

    (is_upgrade && headers[upgrade].value.eq_ignore_ascii_case(b"spdy/3.1")).then_some(upgrade)
}

/// The length of a request's body, unless something other than `Content-Length` may determine it.
fn body_len(headers: &[Header<'_>]) -> Option<usize> {
    if find_header(headers, "upgrade").is_some() || find_header(headers, "transfer-encoding").is_some() {
        return None;
    }

    // Actix closes the connection if there are several lengths.
    match find_header(headers, "content-length") {
        Some(index) => std::str::from_utf8(headers[index].value).ok()?.parse().ok(),
        None => Some(0),
    }
}
