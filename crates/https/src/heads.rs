//! Rewrites the heads of HTTP/1.1 requests that Go's server accepts and actix would reject.
//!
//! The target is escaped, a SPDY upgrade is presented as a WebSocket one, and the headers beyond actix's limit are
//! handed to the server separately. Only `Content-Length` is trusted to find the next head. After a chunked body or an
//! upgrade, the rest of the connection passes unchanged.

use std::cell::Cell;
use std::rc::Rc;

use actix_http::Request;
use actix_http::header::{HeaderName, HeaderValue};
use bytes::BytesMut;

use crate::targets::escape_into;

/// A longer head is left to actix, which rejects it.
const MAX_HEAD_BYTES: usize = 128 << 10;
/// The headers that stay in a head. Actix parses 96, which leaves room for [`PARSED_HEADERS`].
const KEPT_HEADERS: usize = 80;
/// Further headers stay in the head, and actix rejects it.
const MAX_SURPLUS_HEADERS: usize = 4096;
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

        let head = self.rewritten(&input[..end]);
        if head[..] != input[..end] {
            let rest = input.split_off(end);
            *input = BytesMut::from(&head[..]);
            input.extend_from_slice(&rest);
        }
        head.len()
    }

    /// Returns the head that actix gets, and moves on to what follows it.
    fn rewritten(&mut self, head: &[u8]) -> Vec<u8> {
        let mut output = Vec::with_capacity(head.len());
        let mut lines = head.split_inclusive(|byte| *byte == b'\n');
        escape_into(lines.next().unwrap_or_default(), &mut output);

        // Only one request's surplus is held, which bounds the memory of a client that pipelines.
        let earlier = self.withheld.0.surplus.take();
        let room = if earlier.is_some() { 0 } else { MAX_SURPLUS_HEADERS };
        let mut surplus = Vec::new();
        let mut is_opaque = head.starts_with(b"CONNECT ");
        let mut body_len = Some(0);

        for (index, line) in lines.enumerate() {
            let (name, value) = split_header(line);
            let is = |other: &str| name.eq_ignore_ascii_case(other.as_bytes());

            is_opaque |= is("upgrade") || is("transfer-encoding");
            if is("content-length") {
                body_len = std::str::from_utf8(value).ok().and_then(|value| value.parse().ok());
            }

            if is("upgrade") && value.eq_ignore_ascii_case(b"spdy/3.1") {
                self.withheld.0.is_spdy.set(true);
                output.extend_from_slice(WEBSOCKET_UPGRADE);
            } else if index >= KEPT_HEADERS
                && surplus.len() < room
                && !PARSED_HEADERS.into_iter().any(is)
                && let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name), HeaderValue::from_bytes(value))
            {
                surplus.push((name, value));
            } else {
                output.extend_from_slice(line);
            }
        }

        let held = if surplus.is_empty() { earlier } else { Some(Surplus { request: self.heads, headers: surplus }) };
        self.withheld.0.surplus.set(held);
        self.heads += 1;
        self.state = match body_len {
            Some(len) if !is_opaque => State::before(len),
            _ => State::Opaque,
        };
        output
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

/// A header's name and value. Both are empty if the line has no colon.
fn split_header(line: &[u8]) -> (&[u8], &[u8]) {
    match line.iter().position(|byte| *byte == b':') {
        Some(colon) => (&line[..colon], line[colon + 1..].trim_ascii()),
        None => (&[], &[]),
    }
}
