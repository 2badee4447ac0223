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
const LINK_ATTRIBUTES: [(&str, &[&str]); 25] = [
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
const RAW_TEXT_ELEMENTS: [&str; 8] = ["iframe", "noembed", "noframes", "script", "style", "textarea", "title", "xmp"];
/// An unterminated tag longer than this is not treated as a tag.
const MAX_TAG_BYTES: usize = 64 << 10;
/// How much of a compressed page is decompressed at once. It may expand a thousandfold.
const COMPRESSED_CHUNK_BYTES: usize = 1 << 10;

/// Rewrites a link to go through the proxy, or returns `None` to leave it unchanged.
pub(super) type RewriteLink = Box<dyn Fn(&str) -> Option<String>>;

/// Rewrites an HTML page as it is streamed.
pub(super) struct HtmlRewriter {
    rewrite_link: RewriteLink,
    content_encoding: Encoding,
    /// The buffered input of an incomplete construct.
    pending: Vec<u8>,
    /// The raw text element that is currently open.
    raw_text_element: Option<&'static str>,
}

enum Encoding {
    Identity,
    Gzip(Box<Gzip>),
}

struct Gzip {
    decoder: GzDecoder<Vec<u8>>,
    encoder: GzEncoder<Vec<u8>>,
}

// === impl HtmlRewriter ===

impl HtmlRewriter {
    /// Returns a rewriter for a response with these headers, if it is an HTML page.
    pub(super) fn from_headers(headers: &HeaderMap, rewrite_link: RewriteLink) -> Option<Self> {
        let header = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let media_type = header(CONTENT_TYPE).split(';').next().unwrap_or_default().trim();
        if media_type != "text/html" || headers.contains_key(LOCATION) {
            return None;
        }
        Self::new(header(CONTENT_ENCODING), rewrite_link)
    }

    /// Creates a rewriter for this `Content-Encoding`, or returns `None` if the encoding is unsupported.
    fn new(encoding: &str, rewrite_link: RewriteLink) -> Option<Self> {
        let content_encoding = match encoding {
            "" | "identity" => Encoding::Identity,
            "gzip" => Encoding::Gzip(Box::new(Gzip {
                decoder: GzDecoder::new(Vec::new()),
                encoder: GzEncoder::new(Vec::new(), Compression::fast()),
            })),
            _ => return None,
        };
        Some(Self { rewrite_link, content_encoding, pending: Vec::new(), raw_text_element: None })
    }

    /// Streams the rewritten page.
    pub(super) fn rewrite_stream(
        mut self,
        chunks: impl Stream<Item = std::io::Result<Bytes>>,
    ) -> impl Stream<Item = std::io::Result<Bytes>> {
        try_stream! {
            let mut chunks = std::pin::pin!(chunks);
            let max = if matches!(self.content_encoding, Encoding::Identity) { MAX_TAG_BYTES } else { COMPRESSED_CHUNK_BYTES };
            while let Some(chunk) = chunks.try_next().await? {
                for part in chunk.chunks(max) {
                    let rewritten = self.feed(part)?;
                    yield rewritten;
                    // Yield, so that a slow page does not block other tasks.
                    yield_now().await;
                }
            }
            let rest = self.finish()?;
            yield rest;
        }
    }

    /// Consumes a chunk of the page, and returns the output that is ready.
    fn feed(&mut self, chunk: &[u8]) -> std::io::Result<Bytes> {
        match &mut self.content_encoding {
            Encoding::Identity => self.pending.extend_from_slice(chunk),
            Encoding::Gzip(gzip) => {
                gzip.decoder.write_all(chunk)?;
                self.pending.append(gzip.decoder.get_mut());
            }
        }
        let ready = self.drain_complete();
        self.encode(&ready, false)
    }

    /// Returns the remaining output at the end of the input.
    fn finish(&mut self) -> std::io::Result<Bytes> {
        if let Encoding::Gzip(gzip) = &mut self.content_encoding {
            gzip.decoder.try_finish()?;
            self.pending.append(gzip.decoder.get_mut());
        }
        let mut ready = self.drain_complete();
        ready.append(&mut self.pending);
        self.encode(&ready, true)
    }

    fn encode(&mut self, text: &[u8], is_last: bool) -> std::io::Result<Bytes> {
        let Encoding::Gzip(gzip) = &mut self.content_encoding else { return Ok(Bytes::copy_from_slice(text)) };
        let encoder = &mut gzip.encoder;
        encoder.write_all(text)?;
        if is_last {
            encoder.try_finish()?
        } else {
            encoder.flush()?
        }
        Ok(std::mem::take(encoder.get_mut()).into())
    }

    /// Rewrites and returns the complete input. Incomplete input stays buffered.
    fn drain_complete(&mut self) -> Vec<u8> {
        let page = std::mem::take(&mut self.pending);
        let (mut out, mut rest) = (Vec::with_capacity(page.len()), &page[..]);
        while !rest.is_empty() {
            let step = match self.raw_text_element {
                Some(element) => match find_end_tag(element, rest) {
                    Some(end) => {
                        self.raw_text_element = None;
                        out.extend_from_slice(&rest[..end]);
                        rest = &rest[end..];
                        continue;
                    }
                    // The input may end with part of the end tag.
                    None => rest.len().saturating_sub(element.len() + 1),
                },
                None => match rest.iter().position(|byte| *byte == b'<') {
                    None => rest.len(),
                    Some(0) => match self.write_markup(&rest[..rest.len().min(MAX_TAG_BYTES)], &mut out) {
                        Some(length) => {
                            rest = &rest[length..];
                            continue;
                        }
                        None if rest.len() > MAX_TAG_BYTES => MAX_TAG_BYTES,
                        None => 0,
                    },
                    Some(text_len) => text_len,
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
    fn write_markup(&mut self, rest: &[u8], out: &mut Vec<u8>) -> Option<usize> {
        let length_through = |end: &[u8]| rest.windows(end.len()).position(|part| part == end).map(|at| at + end.len());
        let length = match rest.get(1)? {
            b'!' if rest.len() < 4 => return None,
            b'!' if rest.starts_with(b"<!--") => length_through(b"-->")?,
            b'!' | b'?' | b'/' => length_through(b">")?,
            letter if letter.is_ascii_alphabetic() => {
                let tag = Tag::parse(rest)?;
                self.write_tag(&tag, rest, out);
                return Some(tag.length);
            }
            _ => 1,
        };
        out.extend_from_slice(&rest[..length]);
        Some(length)
    }

    fn write_tag(&mut self, tag: &Tag<'_>, rest: &[u8], out: &mut Vec<u8>) {
        let has_name = |name: &str| tag.name.eq_ignore_ascii_case(name.as_bytes());
        let links = LINK_ATTRIBUTES.iter().find(|(name, _)| has_name(name)).map_or(&[][..], |&(_, links)| links);
        let mut written = 0;
        for Attribute { name, value_start: from, value_end: to, quoted } in &tag.attributes {
            if !links.iter().any(|link| name.eq_ignore_ascii_case(link.as_bytes())) {
                continue;
            }
            let rewritten =
                std::str::from_utf8(&rest[*from..*to]).ok().and_then(|link| (self.rewrite_link)(link.trim()));
            let Some(rewritten) = rewritten else { continue };
            // The value was unquoted, and a quote in it would end it.
            let rewritten = if *quoted { rewritten } else { rewritten.replace('"', "&quot;") };
            out.extend_from_slice(&rest[written..*from]);
            let quote: &[u8] = if *quoted { b"" } else { b"\"" };
            out.extend_from_slice(&[quote, rewritten.as_bytes(), quote].concat());
            written = *to;
        }
        out.extend_from_slice(&rest[written..tag.length]);
        self.raw_text_element = RAW_TEXT_ELEMENTS.into_iter().find(|name| has_name(name));
    }
}

/// Where the end tag of an element begins.
fn find_end_tag(element: &str, text: &[u8]) -> Option<usize> {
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
    /// The byte range of its value, without quotes.
    value_start: usize,
    value_end: usize,
    quoted: bool,
}

impl<'a> Tag<'a> {
    /// Parses the tag at the start of `text`. Returns `None` if it is incomplete.
    fn parse(text: &'a [u8]) -> Option<Self> {
        let find = |from: usize, is_end: &dyn Fn(u8) -> bool| {
            text[from..].iter().position(|byte| is_end(*byte)).map(|length| from + length)
        };
        let is_space = |byte: u8| byte.is_ascii_whitespace();
        let mut at = find(1, &|byte| is_space(byte) || matches!(byte, b'/' | b'>'))?;
        let name = &text[1..at];
        let mut attributes = Vec::new();
        loop {
            at = find(at, &|byte| !is_space(byte) && byte != b'/')?;
            if text[at] == b'>' {
                return Some(Self { name, attributes, length: at + 1 });
            }
            // A name may start with a character that would otherwise end it.
            let end = find(at + 1, &|byte| is_space(byte) || matches!(byte, b'/' | b'>' | b'='))?;
            let name = &text[at..end];
            at = find(end, &|byte| !is_space(byte))?;
            if text[at] != b'=' {
                continue;
            }
            at = find(at + 1, &|byte| !is_space(byte))?;
            let quote = Some(text[at]).filter(|byte| matches!(byte, b'"' | b'\''));
            let (from, to) = match quote {
                Some(quote) => (at + 1, find(at + 1, &|byte| byte == quote)?),
                None => (at, find(at, &|byte| is_space(byte) || byte == b'>')?),
            };
            attributes.push(Attribute { name, value_start: from, value_end: to, quoted: quote.is_some() });
            at = to + usize::from(quote.is_some());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use flate2::read;

    use super::*;

    fn add_proxy_prefix() -> RewriteLink {
        Box::new(|link| link.strip_prefix('/').map(|path| format!("/proxy/{path}")))
    }

    /// Rewrites a page, and checks that the result does not depend on chunking.
    fn rewrite(page: &str) -> String {
        let rewrite_chunked = |size: usize| {
            let mut rewriter = HtmlRewriter::new("", add_proxy_prefix()).unwrap();
            let chunks = page.as_bytes().chunks(size);
            let mut out: Vec<u8> = chunks.flat_map(|chunk| rewriter.feed(chunk).unwrap()).collect();
            out.extend(rewriter.finish().unwrap());
            String::from_utf8(out).unwrap()
        };
        let unchunked = rewrite_chunked(page.len());
        for size in 1..7 {
            assert_eq!(rewrite_chunked(size), unchunked, "in chunks of {size}");
        }
        unchunked
    }

    #[test]
    fn links_after_empty_scripts_are_rewritten() {
        let scripts = |path: &str| format!(r#"<script src="{path}"></script>"#).repeat(5);
        assert_eq!(rewrite(&scripts("/a.js")), scripts("/proxy/a.js"));
    }

    /// Based on upstream's `TestProxyTransport`.
    #[test]
    fn rewrites_links_to_the_proxy() {
        for (page, expected) in [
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
            assert_eq!(rewrite(page), expected);
        }
    }

    #[test]
    fn compressed_page_stays_compressed() {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(br#"<a href="/a">"#).unwrap();
        let page = encoder.finish().unwrap();
        let mut rewriter = HtmlRewriter::new("gzip", add_proxy_prefix()).unwrap();
        let mut out: Vec<u8> = page.chunks(5).flat_map(|chunk| rewriter.feed(chunk).unwrap()).collect();
        out.extend(rewriter.finish().unwrap());
        let mut text = String::new();
        read::GzDecoder::new(&out[..]).read_to_string(&mut text).unwrap();
        assert_eq!(text, r#"<a href="/proxy/a">"#);
        assert!(HtmlRewriter::new("br", add_proxy_prefix()).is_none());
    }

    #[test]
    fn unterminated_markup_does_not_slow_rewriting() {
        // A million unterminated tags.
        let page = "<a ".repeat(1 << 20);
        let mut rewriter = HtmlRewriter::new("", add_proxy_prefix()).unwrap();
        let mut out = rewriter.feed(page.as_bytes()).unwrap().to_vec();
        out.extend(rewriter.finish().unwrap());
        assert!(out == page.as_bytes());
    }

    #[tokio::test]
    async fn decompresses_incrementally() {
        const LENGTH: usize = 8 << 20;
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&vec![b'a'; LENGTH]).unwrap();
        let compressed = Bytes::from(encoder.finish().unwrap());
        let parts = compressed.len().div_ceil(COMPRESSED_CHUNK_BYTES);
        assert!(parts > 4);
        let rewriter = HtmlRewriter::new("gzip", add_proxy_prefix())
            .unwrap()
            .rewrite_stream(futures::stream::iter([Ok(compressed)]));
        let chunks: Vec<Bytes> = rewriter.try_collect().await.unwrap();
        assert_eq!(chunks.len(), parts + 1);
        let mut text = String::new();
        read::GzDecoder::new(&chunks.concat()[..]).read_to_string(&mut text).unwrap();
        assert_eq!(text.len(), LENGTH);
    }
}
