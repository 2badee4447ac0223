//! Rewrites the links in proxied HTML so that they go through the proxy.
//!
//! The page is rewritten as it streams, and only link attributes change.

use std::io::Write as _;

use async_stream::try_stream;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::{GzDecoder, GzEncoder};
use futures::{Stream, TryStreamExt as _};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, LOCATION};
use http::{HeaderMap, HeaderName};
use tokio::task::yield_now;

/// Which attributes of which elements are links.
const LINKS: [(&str, &[&str]); 25] = [
    ("a", &["href"]),
    ("applet", &["codebase"]),
    ("area", &["href"]),
    ("audio", &["src"]),
    ("base", &["href"]),
    ("blockquote", &["cite"]),
    ("body", &["background"]),
    ("button", &["formaction"]),
    ("command", &["icon"]),
    ("del", &["cite"]),
    ("embed", &["src"]),
    ("form", &["action"]),
    ("frame", &["longdesc", "src"]),
    ("head", &["profile"]),
    ("html", &["manifest"]),
    ("iframe", &["longdesc", "src"]),
    ("img", &["longdesc", "src", "usemap"]),
    ("input", &["src", "usemap", "formaction"]),
    ("ins", &["cite"]),
    ("link", &["href"]),
    ("object", &["classid", "codebase", "data", "usemap"]),
    ("q", &["cite"]),
    ("script", &["src"]),
    ("source", &["src"]),
    ("video", &["poster", "src"]),
];
/// Elements whose content is raw text, even if it looks like markup.
const TEXT: [&str; 8] = ["iframe", "noembed", "noframes", "script", "style", "textarea", "title", "xmp"];
/// An unterminated tag longer than this is not treated as a tag.
const MAX_TAG_BYTES: usize = 64 << 10;
/// How much of a compressed page is decompressed at once. It may expand a thousandfold.
const COMPRESSED_CHUNK: usize = 1 << 10;

/// Rewrites a link to go through the proxy, or returns `None` to leave it unchanged.
pub(super) type Change = Box<dyn Fn(&str) -> Option<String>>;

/// An HTML page being streamed.
pub(super) struct Page {
    change: Change,
    coding: Coding,
    /// The buffered input of an incomplete construct.
    pending: Vec<u8>,
    /// The raw text element that is currently open.
    text: Option<&'static str>,
}

enum Coding {
    Plain,
    Gzip(Box<Gzip>),
}

struct Gzip {
    decoder: GzDecoder<Vec<u8>>,
    encoder: GzEncoder<Vec<u8>>,
}

// === impl Page ===

impl Page {
    /// Returns the page for a response with these headers, if it is one.
    pub(super) fn of(headers: &HeaderMap, change: Change) -> Option<Self> {
        let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let kind = text(CONTENT_TYPE).split(';').next().unwrap_or_default().trim();
        if kind != "text/html" || headers.contains_key(LOCATION) {
            return None;
        }
        Self::new(text(CONTENT_ENCODING), change)
    }

    /// Creates a page with this `Content-Encoding`, or returns `None` if the encoding is unsupported.
    fn new(encoding: &str, change: Change) -> Option<Self> {
        let coding = match encoding {
            "" | "identity" => Coding::Plain,
            "gzip" => Coding::Gzip(Box::new(Gzip {
                decoder: GzDecoder::new(Vec::new()),
                encoder: GzEncoder::new(Vec::new(), Compression::fast()),
            })),
            _ => return None,
        };
        Some(Self { change, coding, pending: Vec::new(), text: None })
    }

    /// Streams the rewritten page.
    pub(super) fn pass(
        mut self,
        pieces: impl Stream<Item = std::io::Result<Bytes>>,
    ) -> impl Stream<Item = std::io::Result<Bytes>> {
        try_stream! {
            let mut pieces = std::pin::pin!(pieces);
            let max = if matches!(self.coding, Coding::Plain) { MAX_TAG_BYTES } else { COMPRESSED_CHUNK };
            while let Some(piece) = pieces.try_next().await? {
                for part in piece.chunks(max) {
                    let changed = self.take(part)?;
                    yield changed;
                    // Yield, so that a slow page does not block other tasks.
                    yield_now().await;
                }
            }
            let rest = self.end()?;
            yield rest;
        }
    }

    /// Consumes a chunk of the page, and returns the output that is ready.
    fn take(&mut self, piece: &[u8]) -> std::io::Result<Bytes> {
        match &mut self.coding {
            Coding::Plain => self.pending.extend_from_slice(piece),
            Coding::Gzip(gzip) => {
                gzip.decoder.write_all(piece)?;
                self.pending.append(gzip.decoder.get_mut());
            }
        }
        let ready = self.ready();
        self.encoded(&ready, false)
    }

    /// Returns the remaining output at the end of the input.
    fn end(&mut self) -> std::io::Result<Bytes> {
        if let Coding::Gzip(gzip) = &mut self.coding {
            gzip.decoder.try_finish()?;
            self.pending.append(gzip.decoder.get_mut());
        }
        let mut ready = self.ready();
        ready.append(&mut self.pending);
        self.encoded(&ready, true)
    }

    fn encoded(&mut self, text: &[u8], ends: bool) -> std::io::Result<Bytes> {
        let Coding::Gzip(gzip) = &mut self.coding else { return Ok(Bytes::copy_from_slice(text)) };
        let encoder = &mut gzip.encoder;
        encoder.write_all(text)?;
        if ends {
            encoder.try_finish()?
        } else {
            encoder.flush()?
        }
        Ok(std::mem::take(encoder.get_mut()).into())
    }

    /// Rewrites and returns the complete input. Incomplete input stays buffered.
    fn ready(&mut self) -> Vec<u8> {
        let page = std::mem::take(&mut self.pending);
        let (mut out, mut rest) = (Vec::with_capacity(page.len()), &page[..]);
        while !rest.is_empty() {
            let step = match self.text {
                Some(element) => match end_of(element, rest) {
                    Some(end) => {
                        self.text = None;
                        end
                    }
                    // The input may end with part of the end tag.
                    None => rest.len().saturating_sub(element.len() + 1),
                },
                None => match rest.iter().position(|byte| *byte == b'<') {
                    None => rest.len(),
                    Some(0) => match self.markup(&rest[..rest.len().min(MAX_TAG_BYTES)], &mut out) {
                        Some(length) => {
                            rest = &rest[length..];
                            continue;
                        }
                        None if rest.len() > MAX_TAG_BYTES => MAX_TAG_BYTES,
                        None => 0,
                    },
                    Some(text) => text,
                },
            };
            if step == 0 {
                break;
            }
            out.extend_from_slice(&rest[..step]);
            rest = &rest[step..];
        }
        self.pending = rest.to_vec();
        out
    }

    /// Writes the markup that starts at this `<`, and returns its length, or `None` if it is incomplete.
    fn markup(&mut self, rest: &[u8], out: &mut Vec<u8>) -> Option<usize> {
        let ends_with = |end: &[u8]| rest.windows(end.len()).position(|part| part == end).map(|at| at + end.len());
        let length = match rest.get(1)? {
            b'!' if rest.len() < 4 => return None,
            b'!' if rest.starts_with(b"<!--") => ends_with(b"-->")?,
            b'!' | b'?' | b'/' => ends_with(b">")?,
            letter if letter.is_ascii_alphabetic() => {
                let tag = Tag::read(rest)?;
                self.tag(&tag, rest, out);
                return Some(tag.length);
            }
            _ => 1,
        };
        out.extend_from_slice(&rest[..length]);
        Some(length)
    }

    fn tag(&mut self, tag: &Tag<'_>, rest: &[u8], out: &mut Vec<u8>) {
        let is = |name: &str| tag.name.eq_ignore_ascii_case(name.as_bytes());
        let links = LINKS.iter().find(|(name, _)| is(name)).map_or(&[][..], |&(_, links)| links);
        let mut written = 0;
        for Attribute { name, from, to, quoted } in &tag.attributes {
            if !links.iter().any(|link| name.eq_ignore_ascii_case(link.as_bytes())) {
                continue;
            }
            let changed = std::str::from_utf8(&rest[*from..*to]).ok().and_then(|link| (self.change)(link.trim()));
            let Some(changed) = changed else { continue };
            // The value was unquoted, and a quote in it would end it.
            let changed = if *quoted { changed } else { changed.replace('"', "&quot;") };
            out.extend_from_slice(&rest[written..*from]);
            let quote: &[u8] = if *quoted { b"" } else { b"\"" };
            out.extend_from_slice(&[quote, changed.as_bytes(), quote].concat());
            written = *to;
        }
        out.extend_from_slice(&rest[written..tag.length]);
        self.text = TEXT.into_iter().find(|name| is(name));
    }
}

/// Where the end tag of an element begins.
fn end_of(element: &str, text: &[u8]) -> Option<usize> {
    let is_end = |part: &[u8]| part.starts_with(b"</") && part[2..].eq_ignore_ascii_case(element.as_bytes());
    text.windows(element.len() + 2).position(is_end)
}

/// A start tag.
struct Tag<'a> {
    name: &'a [u8],
    attributes: Vec<Attribute<'a>>,
    length: usize,
}

struct Attribute<'a> {
    name: &'a [u8],
    /// The start of its value.
    from: usize,
    to: usize,
    quoted: bool,
}

impl<'a> Tag<'a> {
    /// Parses the tag at the start of `text`. Returns `None` if it is incomplete.
    fn read(text: &'a [u8]) -> Option<Self> {
        let until = |from: usize, is_end: &dyn Fn(u8) -> bool| {
            text[from..].iter().position(|byte| is_end(*byte)).map(|length| from + length)
        };
        let is_space = |byte: u8| byte.is_ascii_whitespace();
        let mut at = until(1, &|byte| is_space(byte) || matches!(byte, b'/' | b'>'))?;
        let name = &text[1..at];
        let mut attributes = Vec::new();
        loop {
            at = until(at, &|byte| !is_space(byte) && byte != b'/')?;
            if text[at] == b'>' {
                return Some(Self { name, attributes, length: at + 1 });
            }
            // A name may start with a character that would otherwise end it.
            let end = until(at + 1, &|byte| is_space(byte) || matches!(byte, b'/' | b'>' | b'='))?;
            let name = &text[at..end];
            at = until(end, &|byte| !is_space(byte))?;
            if text[at] != b'=' {
                continue;
            }
            at = until(at + 1, &|byte| !is_space(byte))?;
            let quote = Some(text[at]).filter(|byte| matches!(byte, b'"' | b'\''));
            let (from, to) = match quote {
                Some(quote) => (at + 1, until(at + 1, &|byte| byte == quote)?),
                None => (at, until(at, &|byte| is_space(byte) || byte == b'>')?),
            };
            attributes.push(Attribute { name, from, to, quoted: quote.is_some() });
            at = to + usize::from(quote.is_some());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use flate2::read;

    use super::*;

    fn change() -> Change {
        Box::new(|link| link.strip_prefix('/').map(|path| format!("/proxy/{path}")))
    }

    /// Rewrites a page, and checks that the result does not depend on chunking.
    fn changed(page: &str) -> String {
        let whole = |size: usize| {
            let mut through = Page::new("", change()).unwrap();
            let pieces = page.as_bytes().chunks(size);
            let mut out: Vec<u8> = pieces.flat_map(|piece| through.take(piece).unwrap()).collect();
            out.extend(through.end().unwrap());
            String::from_utf8(out).unwrap()
        };
        let one = whole(page.len());
        for size in 1..7 {
            assert_eq!(whole(size), one, "in pieces of {size}");
        }
        one
    }

    /// Based on upstream's `TestProxyTransport`.
    #[test]
    fn links_lead_through_the_proxy() {
        for (page, reported) in [
            (
                r#"<pre><a href="kubelet.log">k</a><a href="/google.log/">g</a></pre>"#,
                r#"<pre><a href="kubelet.log">k</a><a href="/proxy/google.log/">g</a></pre>"#,
            ),
            (
                r#"<img src="/a.jpg"/><IMG alt='/b' SRC='/b.jpg' >"#,
                r#"<img src="/proxy/a.jpg"/><IMG alt='/b' SRC='/proxy/b.jpg' >"#,
            ),
            ("<a class=x href=/a>b</a>", "<a class=x href=\"/proxy/a\">b</a>"),
            (r#"<a href=/a"b>"#, r#"<a href="/proxy/a&quot;b">"#),
            (
                r#"<p title="/x" href="/x">1 < 2</p><!-- <a href="/x"> -->"#,
                r#"<p title="/x" href="/x">1 < 2</p><!-- <a href="/x"> -->"#,
            ),
            (
                r#"<script src="/s.js">"<a href='/x'>"</script><a href="/y">"#,
                r#"<script src="/proxy/s.js">"<a href='/x'>"</script><a href="/proxy/y">"#,
            ),
            (r#"<a href="/never"#, r#"<a href="/never"#),
        ] {
            assert_eq!(changed(page), reported);
        }
    }

    #[test]
    fn a_compressed_page_stays_compressed() {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(br#"<a href="/a">"#).unwrap();
        let page = encoder.finish().unwrap();
        let mut through = Page::new("gzip", change()).unwrap();
        let mut out: Vec<u8> = page.chunks(5).flat_map(|piece| through.take(piece).unwrap()).collect();
        out.extend(through.end().unwrap());
        let mut text = String::new();
        read::GzDecoder::new(&out[..]).read_to_string(&mut text).unwrap();
        assert_eq!(text, r#"<a href="/proxy/a">"#);
        assert!(Page::new("br", change()).is_none());
    }

    #[test]
    fn unterminated_markup_does_not_slow_rewriting() {
        // A million unterminated tags.
        let page = "<a ".repeat(1 << 20);
        let mut through = Page::new("", change()).unwrap();
        let mut out = through.take(page.as_bytes()).unwrap().to_vec();
        out.extend(through.end().unwrap());
        assert!(out == page.as_bytes());
    }

    #[tokio::test]
    async fn decompresses_incrementally() {
        const LENGTH: usize = 8 << 20;
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&vec![b'a'; LENGTH]).unwrap();
        let packed = Bytes::from(encoder.finish().unwrap());
        let parts = packed.len().div_ceil(COMPRESSED_CHUNK);
        assert!(parts > 4);
        let through = Page::new("gzip", change()).unwrap().pass(futures::stream::iter([Ok(packed)]));
        let pieces: Vec<Bytes> = through.try_collect().await.unwrap();
        assert_eq!(pieces.len(), parts + 1);
        let mut text = String::new();
        read::GzDecoder::new(&pieces.concat()[..]).read_to_string(&mut text).unwrap();
        assert_eq!(text.len(), LENGTH);
    }
}
