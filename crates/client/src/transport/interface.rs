//! The trait shared by the gRPC and REST transports, with its requests and responses.

use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use serde_json::Value;
use tokio::sync::mpsc;
use trireme_telemetry::{Cause, TraceParent};

use crate::error::Error;
use crate::fence::Fence;
use crate::object::ApiResource;

/// A Kubernetes API request.
#[derive(Debug, Clone)]
pub struct Request {
    /// get, list, watch, create, update, patch, delete or deletecollection.
    pub verb: &'static str,
    /// The resource.
    pub resource: ApiResource,
    /// Empty: all namespaces, or cluster-scoped.
    pub namespace: String,
    /// Empty for a collection.
    pub name: String,
    /// As in "status"; empty for the object itself.
    pub subresource: String,
    /// The verb's options; `Value::Null` for none.
    pub options: Value,
    /// The body.
    pub body: Bytes,
    /// The body's content type, which also gives the kind of a patch.
    pub content_type: &'static str,
    /// The fence of a write.
    pub fence: Option<Fence>,
    /// Only metadata is needed. A transport may ignore this.
    pub metadata_only: bool,
}

impl Request {
    /// The method of the equivalent REST request.
    pub(crate) fn http_method(&self) -> &'static str {
        match self.verb {
            "create" => "POST",
            "update" => "PUT",
            "patch" => "PATCH",
            "delete" | "deletecollection" => "DELETE",
            _ => "GET",
        }
    }

    /// A request without options and body.
    #[must_use]
    pub fn new(verb: &'static str, resource: &ApiResource, namespace: &str, name: &str) -> Self {
        Self {
            verb,
            resource: resource.clone(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            subresource: String::new(),
            options: Value::Null,
            body: Bytes::new(),
            content_type: "application/json",
            fence: None,
            metadata_only: false,
        }
    }

    /// Whether the request is a write.
    #[must_use]
    pub fn is_write(&self) -> bool {
        !matches!(self.verb, "get" | "list" | "watch")
    }
}

/// The response to a request.
#[derive(Debug, Clone, Default)]
pub struct Response {
    /// The object, as JSON.
    pub body: Bytes,
    /// The response's revision, or 0 if the transport does not provide it.
    pub revision: i64,
    /// The server's warnings.
    pub warnings: Vec<String>,
    /// The cause of the object's version.
    pub cause: Cause,
}

/// One object of a list.
#[derive(Debug, Clone)]
pub struct Item {
    /// The object, as JSON.
    pub object: Bytes,
    /// The cause of its version.
    pub cause: Cause,
}

/// A list, or one page of it.
#[derive(Debug, Clone, Default)]
pub struct ListResponse {
    /// The objects.
    pub items: Vec<Item>,
    /// The revision of the list.
    pub revision: i64,
    /// The token for the next page; empty on the last one.
    pub continue_token: String,
    /// The number of remaining objects.
    pub remaining: i64,
}

/// A watch event.
#[derive(Debug, Clone)]
pub enum RawEvent {
    /// An object matches the selection now.
    Added(RawObject),
    /// An object that matched changed.
    Modified(RawObject),
    /// An object was deleted or no longer matches. Holds its last state.
    Deleted(RawObject),
    /// Every event up to this revision was sent.
    Bookmark(i64),
    /// Like a bookmark, in response to a progress request, and linearizable as of that request.
    Progress(i64),
}

/// An object in a watch event.
#[derive(Debug, Clone)]
pub struct RawObject {
    /// The object, as JSON.
    pub object: Bytes,
    /// The event's revision, or 0 to use the object's.
    pub revision: i64,
    /// Its cause.
    pub cause: Cause,
}

/// An open watch.
#[derive(Debug)]
pub struct WatchStream {
    /// Events in the order of revisions; after an error nothing follows.
    pub(crate) events: mpsc::Receiver<Result<RawEvent, Error>>,
    /// Requests `Progress` events, if the transport has them.
    pub(crate) progress: Option<Box<dyn ProgressRequester>>,
    /// Closes the watch when the stream is dropped.
    pub(crate) _guard: Option<Box<dyn std::any::Any + Send + Sync>>,
}

/// Requests [`RawEvent::ProgressRequester`] events of one watch.
pub(crate) trait ProgressRequester: Send + Sync + std::fmt::Debug {
    /// Returns false if the request cannot be sent now.
    fn request(&self) -> bool;
}

pub(crate) type ResponseFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// A transport to an API server.
pub(crate) trait Transport: Send + Sync + std::fmt::Debug {
    /// Sends a unary request.
    fn call<'a>(&'a self, request: &'a Request, trace: Option<TraceParent>) -> ResponseFuture<'a, Response>;
    /// Lists objects, or one page of them if the options set a limit.
    fn list<'a>(&'a self, request: &'a Request, trace: Option<TraceParent>) -> ResponseFuture<'a, ListResponse>;
    /// Opens a watch.
    fn watch<'a>(&'a self, request: &'a Request) -> ResponseFuture<'a, WatchStream>;
    /// Whether writes are fenced and causes are stored, which only Trireme's gRPC endpoint supports.
    fn supports_fences(&self) -> bool;
}
