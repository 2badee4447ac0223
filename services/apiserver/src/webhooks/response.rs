//! Reads an HTTP response as Go's transport and client-go do.

use std::borrow::Cow;
use std::io::{self, Read as _};

use flate2::read::MultiGzDecoder;
use http::{HeaderMap, HeaderName, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use serde_json::Value;
use trireme_machinery::codec::{self, yaml};
use trireme_machinery::gvk::{GroupResource, GroupVersionKind};
use trireme_machinery::status::Status;

use super::review::{ReviewResult, kind_mismatch};
use super::{errors, go_json};

/// How much of a text response is included in an error.
const MAX_ERROR_BYTES: usize = 2048;

/// A complete response.
#[derive(Debug)]
pub(crate) struct Response {
    /// The status code.
    pub(crate) status: StatusCode,
    /// The headers.
    pub(crate) headers: HeaderMap,
    /// The body, decompressed.
    pub(crate) body: Vec<u8>,
}

// === impl Response ===

impl Response {
    /// Reads a response, whose body may have at most `max_bytes`, both before and after decompression.
    pub(crate) async fn read(response: http::Response<Incoming>, max_bytes: usize) -> io::Result<Self> {
        let (head, mut frames) = response.into_parts();
        let mut response = Self { status: head.status, headers: head.headers, body: Vec::new() };
        let has_framing = response.headers.contains_key(header::CONTENT_LENGTH)
            || response.headers.contains_key(header::TRANSFER_ENCODING);

        while response.body.len() <= max_bytes
            && let Some(frame) = frames.frame().await
        {
            match frame {
                Ok(frame) => response.body.extend_from_slice(&frame.into_data().unwrap_or_default()),
                // Such a body ends with the connection, which Python's http.server closes without TLS's close_notify.
                Err(error) if !has_framing && errors::has_kind(&error, io::ErrorKind::UnexpectedEof) => break,
                Err(error) => return Err(io::Error::other(error)),
            }
        }

        let is_gzip = response.header(&header::CONTENT_ENCODING).eq_ignore_ascii_case("gzip");
        if is_gzip && (1..=max_bytes).contains(&response.body.len()) {
            let compressed = std::mem::take(&mut response.body);
            let mut decoder = MultiGzDecoder::new(compressed.as_slice()).take(max_bytes as u64 + 1);
            if let Err(error) = decoder.read_to_end(&mut response.body) {
                return Err(io::Error::other(format!("failed to decompress the response: {error}")));
            }
        }

        if response.body.len() > max_bytes {
            return Err(io::Error::other(format!("the response is larger than {max_bytes} bytes")));
        }
        Ok(response)
    }

    /// The `Retry-After` header. client-go ignores its other form, a date.
    pub(super) fn retry_after_seconds(&self) -> Option<i32> {
        self.header(&header::RETRY_AFTER).parse().ok()
    }

    /// The error that the response reports, unless its code means success.
    pub(super) fn failure(&self) -> Option<Status> {
        if (StatusCode::OK..=StatusCode::PARTIAL_CONTENT).contains(&self.status) {
            return None;
        }

        if let Ok(document) = parse(&self.body)
            && document["kind"] == "Status"
            && document["status"] == "Failure"
            && let Ok(result) = go_json::from_value::<ReviewResult>(document)
        {
            return Some(result.into());
        }

        let content_type = self.header(&header::CONTENT_TYPE).to_ascii_lowercase();
        let text = if content_type.is_empty() || content_type.starts_with("text/") {
            String::from_utf8_lossy(&self.body[..self.body.len().min(MAX_ERROR_BYTES)])
        } else {
            Cow::Borrowed("unknown")
        };
        let status = Status::generic(self.status.as_u16(), "POST", &GroupResource::new("", ""), "", text.trim());
        Some(status.with_retry_after(self.retry_after_seconds().unwrap_or(0)))
    }

    /// Decodes a review. Its `apiVersion` and `kind` may be missing, but may not name another kind.
    pub(super) fn decode<T: DeserializeOwned>(&self, expected: &GroupVersionKind) -> Result<T, String> {
        if self.body.is_empty() {
            let content_type = self.header(&header::CONTENT_TYPE);
            let code = self.status.as_u16();
            return Err(format!("0-length response with status code: {code} and content type: {content_type}"));
        }

        let document = parse(&self.body)?;
        let (api_version, kind) = codec::version_kind(&document).map_err(unrecognized)?;
        let is_other_version = !api_version.is_empty() && api_version != expected.api_version();
        let is_other_kind = !kind.is_empty() && kind != expected.kind;
        if is_other_version || is_other_kind {
            return Err(kind_mismatch(expected, &GroupVersionKind::from_api_version(api_version, kind)));
        }

        go_json::from_value(document)
    }

    /// A header's value, which is empty if it is missing or is not ASCII.
    fn header(&self, name: &HeaderName) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

/// Parses a body as JSON if it starts like an object, and otherwise as YAML. Kubernetes ignores the content type.
fn parse(body: &[u8]) -> Result<Value, String> {
    if body.trim_ascii_start().starts_with(b"{") {
        return go_json::parse(body).map_err(unrecognized);
    }

    // YAML allows a byte order mark, so this also reads the JSON that .NET and PowerShell write with one.
    let text = match body {
        [0xef, 0xbb, 0xbf, text @ ..] => Cow::Borrowed(text),
        [0xff, 0xfe, text @ ..] => Cow::Owned(utf16_to_utf8(text, u16::from_le_bytes)?),
        [0xfe, 0xff, text @ ..] => Cow::Owned(utf16_to_utf8(text, u16::from_be_bytes)?),
        text => Cow::Borrowed(text),
    };
    let parsed = yaml::parse(&text).map_err(|error| error.to_string())?;
    if parsed.too_deep {
        return Err(format!("yaml: exceeded max depth of {}", codec::MAX_RETAINED_DEPTH));
    }
    Ok(parsed.value)
}

fn utf16_to_utf8(text: &[u8], code_unit: fn([u8; 2]) -> u16) -> Result<Vec<u8>, String> {
    let (pairs, rest) = text.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().copied().map(code_unit).collect();
    match String::from_utf16(&units) {
        Ok(text) if rest.is_empty() => Ok(text.into_bytes()),
        _ => Err("yaml: invalid UTF-16".to_owned()),
    }
}

fn unrecognized(reason: impl std::fmt::Display) -> String {
    format!("couldn't get version/kind; json parse error: {reason}")
}
