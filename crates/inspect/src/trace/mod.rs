//! Finds an object's trace, fetches its spans from Jaeger, and draws them.

mod critical_path;
mod find;
mod jaeger;
mod otlp;
mod outline;
mod times;
mod waterfall;

use serde::Serialize;
use serde_json::Value;

pub use self::find::intent_trace_id;
pub use self::jaeger::Jaeger;
pub use self::times::{ComponentTime, by_service};
pub use self::waterfall::draw;

/// Jaeger's default query address.
pub const DEFAULT_JAEGER_URL: &str = "http://127.0.0.1:16686";

/// A span from any source. Times are microseconds since the epoch.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Span {
    id: String,
    /// Empty for a root.
    parent: String,
    service: String,
    name: String,
    start: u64,
    duration: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl Span {
    fn end(&self) -> u64 {
        self.start + self.duration
    }
}

/// Orders spans by their start, and a parent before its children.
pub fn sort(spans: &mut [Span]) {
    spans.sort_by_key(|span| (span.start, u64::MAX - span.duration));
}

/// Decodes a service's `/debug/spans`.
#[must_use]
pub fn decode_spans(service: &str, body: &Value) -> Vec<Span> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let decode = |span: &Value| Span {
        id: text(&span["spanId"]),
        parent: text(&span["parentSpanId"]),
        service: service.to_owned(),
        name: text(&span["name"]),
        start: span["startUnixNanos"].as_u64().unwrap_or_default() / 1000,
        duration: span["durationMicros"].as_u64().unwrap_or_default(),
        error: span["error"].as_str().map(str::to_owned),
    };
    body.as_array().into_iter().flatten().map(decode).collect()
}
