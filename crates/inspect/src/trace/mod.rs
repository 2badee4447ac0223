//! Finds an object's trace, fetches its spans from Jaeger, explains where its time went, and draws it.

mod breakdown;
mod critical_path;
mod deletion;
mod end;
mod find;
mod follow;
mod gaps;
mod jaeger;
mod lines;
mod notes;
mod operation;
mod otlp;
mod outline;
#[cfg(test)]
mod tests;
mod times;
mod tree;
pub(crate) mod waits;
mod waterfall;

use std::collections::HashSet;

use serde_json::Value;
pub use trireme_history::{Span, sort_spans};
use trireme_telemetry::attributes::{CAUSE, COMMAND, INTENT, USER};

pub use self::breakdown::{Breakdown, Unblocker, WaitTime};
pub use self::find::intent_trace_id;
pub use self::follow::explain;
pub use self::jaeger::Jaeger;
pub use self::times::ComponentTime;
pub use self::waterfall::{draw, draw_breakdown};

/// Jaeger's default query address.
pub const DEFAULT_JAEGER_URL: &str = "http://127.0.0.1:16686";

/// Whether the span is the API server's for a request.
fn is_request(span: &Span) -> bool {
    span.attribute(USER).is_some() && !is_command(span)
}

/// Whether the span is the root of a user's command, which only groups its requests.
fn is_command(span: &Span) -> bool {
    span.attribute(COMMAND).is_some()
}

fn is_write(span: &Span) -> bool {
    is_request(span) && !span.name.starts_with("GET ")
}

/// Whether the span is a request of an operator, or of another component whose trace the API server has inferred.
fn is_inferred(span: &Span) -> bool {
    span.attribute(CAUSE) == Some("inferred")
}

/// Moves the requests of an operator whose own spans are missing below the write that it reacted to. Only a collector
/// gets an operator's spans.
fn adopt_operator_requests(spans: &mut [Span]) {
    let ids = HashSet::<String>::from_iter(spans.iter().map(|span| span.id.clone()));
    for span in spans.iter_mut().filter(|span| !ids.contains(&span.parent)) {
        if let Some(intent) = span.attribute(INTENT) {
            span.parent = intent.to_owned();
        }
    }
}

/// In microseconds since the epoch.
fn now() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_microsecond()).unwrap_or_default()
}

/// Decodes a service's `/debug/spans`.
#[must_use]
pub fn decode_spans(service: &str, body: &Value) -> Vec<Span> {
    let decode = |raw: &Value| {
        let [id, parent, name] = ["spanId", "parentSpanId", "name"].map(|key| raw[key].as_str().unwrap_or_default());
        let [start, duration] = ["startUnixNanos", "durationMicros"].map(|key| raw[key].as_u64().unwrap_or_default());
        let mut span = Span::new([id, parent, service, name], start / 1000, duration);
        span.error = raw["error"].as_str().map(str::to_owned);
        span.attributes = serde_json::from_value(raw["attributes"].clone()).unwrap_or_default();
        span
    };
    body.as_array().into_iter().flatten().map(decode).collect()
}
