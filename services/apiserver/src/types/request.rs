//! A request as a listener passes it to the pipeline, and responses that are not API objects.

use std::fmt;
use std::net::IpAddr;
use std::pin::Pin;

use bytes::Bytes;
use futures::Stream;
use trireme_machinery::status::Status;
use trireme_proto::resources::v1::Fence;
use trireme_telemetry::TraceParent;

use super::{Credentials, RequestInfo};

/// A REST or gRPC request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Request {
    /// The request's attributes.
    pub(crate) info: RequestInfo,
    /// The decoded query parameters, in order. For gRPC, the verb's options in the same form.
    pub(crate) query: Vec<(String, String)>,
    /// The body.
    pub(crate) body: Bytes,
    /// The body's media type with its parameters; empty if unspecified.
    pub(crate) content_type: String,
    /// Its `Accept` header.
    pub(crate) accept: String,
    /// Whether the client accepts gzip responses.
    pub(crate) gzip: bool,
    /// Its credentials.
    pub(crate) credentials: Credentials,
    /// Its `User-Agent`.
    pub(crate) user_agent: String,
    /// The client's IP address.
    pub(crate) source: Option<IpAddr>,
    /// Its `Audit-ID`.
    pub(crate) audit_id: Option<String>,
    /// The gRPC method, for a gRPC request.
    pub(crate) rpc: Option<&'static str>,
    /// Its `traceparent`.
    pub(crate) traceparent: Option<TraceParent>,
    /// Identifies the command that sent it, as kubectl's `Kubectl-Session` does.
    pub(crate) session: Option<String>,
    /// Its `If-None-Match`.
    pub(crate) if_none_match: Option<String>,
    /// The shard lease that fences its write.
    pub(crate) fence: Option<Fence>,
}

// === impl Request ===

impl Request {
    /// The first value of a query parameter.
    pub(crate) fn param(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(k, _)| k == name).map(|(_, v)| v.as_str())
    }

    /// The query, URL-encoded.
    pub(crate) fn query_string(&self) -> String {
        url::form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.query).finish()
    }

    /// The single name that a field selector on `metadata.name` requires. Authorization treats it as the request's
    /// name.
    pub(crate) fn selected_name(&self) -> Option<String> {
        let selector = trireme_machinery::fields::Selector::parse(self.param("fieldSelector")?).ok()?;
        let name = selector.requires_exact("metadata.name")?;
        trireme_machinery::names::is_path_segment(name).is_empty().then(|| name.to_owned())
    }

    /// All values of a query parameter.
    pub(crate) fn params<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.query.iter().filter(move |(k, _)| k == name).map(|(_, v)| v.as_str())
    }
}

/// The response for a non-resource path.
pub(crate) enum DocumentResponse {
    /// A document.
    Raw(RawResponse),
    /// The error if the client accepts no available format.
    Status(Box<Status>),
}

/// A response that is not an API object.
#[derive(Debug)]
pub(crate) struct RawResponse {
    /// The HTTP status code.
    pub(crate) code: u16,
    /// Its media type.
    pub(crate) content_type: String,
    /// Additional headers (`ETag`, `Cache-Control`, …).
    pub(crate) headers: Vec<(String, String)>,
    /// The bytes.
    pub(crate) body: Body,
}

/// Bytes, or a stream of them.
pub(crate) enum Body {
    /// A complete body.
    Full(Bytes),
    /// A streamed body.
    Stream(Pin<Box<dyn Stream<Item = std::io::Result<Bytes>> + Send>>),
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full(bytes) => write!(f, "Full({} bytes)", bytes.len()),
            Self::Stream(_) => f.write_str("Stream"),
        }
    }
}
