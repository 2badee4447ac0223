//! The pipeline's responses, and the trait for requests that the engine does not handle.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt as _;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::codec::Trimmed;
use trireme_machinery::meta;
use trireme_machinery::status::Status;
use trireme_telemetry::TraceParent;

use super::read::ListResponse;
use super::watch::Watcher;
use crate::types::audit::AuditGuard;
use crate::types::{Body, Context, DocumentResponse, RawResponse, Request, Stored};

/// A response.
pub(crate) enum ApiResponse {
    /// An object.
    Object(ObjectResponse),
    /// A Status that reports success (of a delete) or failure.
    Status(Box<Status>),
    /// Objects of a kind.
    List(Box<ListResponse>),
    /// The events of a selection.
    Watch(Box<Watcher>),
    /// Any other body: health, metrics, discovery documents, logs.
    Raw(RawResponse),
}

// === impl ApiResponse ===

impl ApiResponse {
    /// The HTTP status code.
    pub(crate) fn code(&self) -> u16 {
        match self {
            Self::Object(response) => response.code,
            Self::Status(status) if status.code > 0 => status.code,
            Self::Raw(raw) => raw.code,
            Self::Status(_) | Self::List(_) | Self::Watch(_) => 200,
        }
    }

    /// A response that is written elsewhere. Only its code is known here.
    pub(super) fn proxied(code: u16) -> Self {
        let body = Body::Full(Bytes::new());
        Self::Raw(RawResponse { code, content_type: String::new(), headers: Vec::new(), body })
    }

    /// Holds the guard that records the end of the response until it ends. A response that is not streamed ends
    /// immediately.
    pub(super) fn attach_audit_guard(&mut self, guard: AuditGuard) {
        match self {
            Self::Watch(watcher) => watcher.audit_guard = Some(guard),
            Self::Raw(RawResponse { body: Body::Stream(stream), .. }) => {
                let chunks = std::mem::replace(stream, Box::pin(futures::stream::empty()));
                *stream = Box::pin(chunks.map(move |chunk| {
                    let _guard = &guard;
                    chunk
                }));
            }
            _ => {}
        }
    }
}

impl From<DocumentResponse> for ApiResponse {
    fn from(document: DocumentResponse) -> Self {
        match document {
            DocumentResponse::Raw(response) => Self::Raw(response),
            DocumentResponse::Status(status) => Self::Status(status),
        }
    }
}

/// An object and its HTTP status code.
#[derive(Debug)]
pub(crate) struct ObjectResponse {
    /// 200, 201 or 202.
    pub(crate) code: u16,
    /// The object's kind in the requested version, or `None` if it is not a registered kind.
    pub(crate) kind: Option<Arc<Kind>>,
    /// The object.
    pub(crate) object: ObjectBody,
}

/// An object that may already be encoded.
#[derive(Debug, Clone)]
pub(crate) enum ObjectBody {
    /// From the watch cache.
    Stored(Arc<Stored>),
    /// Built for this response.
    Value(Value),
}

// === impl ObjectBody ===

impl ObjectBody {
    /// The object's name.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Stored(stored) => &stored.name,
            Self::Value(value) => meta::name(value),
        }
    }

    /// The object, parsed.
    pub(crate) fn value(&self) -> Value {
        match self {
            Self::Stored(stored) => stored.value(),
            Self::Value(value) => value.clone(),
        }
    }

    /// The object as JSON without `metadata.managedFields`.
    pub(crate) fn encode_without_managed_fields(&self) -> Bytes {
        match self {
            Self::Stored(stored) => stored.encode_without_managed_fields(),
            Self::Value(object) => {
                trireme_machinery::infallible::to_vec(&Trimmed { object, without: &["managedFields"] }).into()
            }
        }
    }

    /// The span of the write that set the object's desired state.
    pub(crate) fn intent(&self) -> Option<TraceParent> {
        match self {
            Self::Stored(stored) => stored.cause.as_deref().and_then(|cause| cause.intent),
            Self::Value(_) => None,
        }
    }
}

/// Handles subresources, and kinds that are served but never stored.
#[async_trait]
pub(crate) trait Handler: Send + Sync {
    /// Handles the request, or returns `None` to leave it to the engine.
    async fn handle(&self, context: &Context, request: &Request) -> Option<Result<ApiResponse, Status>>;

    /// Whether another API server serves this path.
    fn is_aggregated(&self, path: &str) -> bool {
        let _ = path;
        false
    }
}
