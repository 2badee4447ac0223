//! Traces.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The resource of [`Trace`]. A name is a trace ID.
pub const TRACES: &str = "traces";
/// The path that accepts spans over OTLP/HTTP.
pub const OTLP_PATH: &str = "/apis/history.trireme.dev/v1/traces";

/// The spans of a trace that the caller may see.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Trace {
    /// In the order of [`sort_spans`].
    pub spans: Vec<Span>,
    /// How many spans the caller may not see.
    pub hidden: usize,
    /// Whether the trace has more spans than one response holds.
    pub more: bool,
    /// The trace in Jaeger, if the recorder has `--jaeger-url`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub trace_url: String,
}

/// One operation of one service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Span {
    /// In hexadecimal.
    pub id: String,
    /// Empty for a root.
    pub parent: String,
    /// As in `apiserver`.
    pub service: String,
    /// As in `reconcile deployment default/web`.
    pub name: String,
    /// In microseconds since the epoch.
    pub start: u64,
    /// In microseconds.
    pub duration: u64,
    /// Why it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Its attributes, as text.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
}

impl Span {
    /// A successful span without attributes.
    pub fn new<T: Into<String>>([id, parent, service, name]: [T; 4], start: u64, duration: u64) -> Self {
        let [id, parent, service, name] = [id, parent, service, name].map(T::into);
        Self { id, parent, service, name, start, duration, ..Self::default() }
    }

    /// In microseconds since the epoch.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.start.saturating_add(self.duration)
    }

    /// An attribute's value.
    #[must_use]
    pub fn attribute(&self, key: &str) -> Option<&str> {
        self.attributes.get(key).map(String::as_str)
    }
}

/// Orders spans by their start, and a parent before its children.
pub fn sort_spans(spans: &mut [Span]) {
    spans.sort_by_key(|span| (span.start, u64::MAX - span.duration));
}
