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

use super::read::ListAnswer;
use super::watch::Watcher;
use crate::contract::record::Ending;
use crate::contract::{Body, Context, Page, RawAnswer, Request, Stored};

/// What comes back.
pub(crate) enum Answer {
    /// An object.
    Object(ObjectAnswer),
    /// A Status: of success (a delete) or of failure.
    Status(Box<Status>),
    /// Objects of a kind.
    List(Box<ListAnswer>),
    /// The events of a selection.
    Watch(Box<Watcher>),
    /// Bytes that are neither: health, metrics, discovery documents, logs.
    Raw(RawAnswer),
}

// === impl Answer ===

impl Answer {
    /// The HTTP status code.
    pub(crate) fn code(&self) -> u16 {
        match self {
            Self::Object(answer) => answer.code,
            Self::Status(status) if status.code > 0 => status.code,
            Self::Raw(raw) => raw.code,
            Self::Status(_) | Self::List(_) | Self::Watch(_) => 200,
        }
    }

    /// One that somebody else writes: only its code is known here.
    pub(super) fn written_elsewhere(code: u16) -> Self {
        let body = Body::Full(Bytes::new());
        Self::Raw(RawAnswer { code, content_type: String::new(), headers: Vec::new(), body })
    }

    /// Keeps what records the answer's end until then. One that is there as a whole has ended.
    pub(super) fn ends_with(&mut self, ending: Ending) {
        match self {
            Self::Watch(watcher) => watcher.ending = Some(ending),
            Self::Raw(RawAnswer { body: Body::Stream(stream), .. }) => {
                let pieces = std::mem::replace(stream, Box::pin(futures::stream::empty()));
                *stream = Box::pin(pieces.map(move |piece| {
                    let _kept = &ending;
                    piece
                }));
            }
            _ => {}
        }
    }
}

impl From<Page> for Answer {
    fn from(page: Page) -> Self {
        match page {
            Page::Raw(answer) => Self::Raw(answer),
            Page::Status(status) => Self::Status(status),
        }
    }
}

/// An object and the code it goes out with.
#[derive(Debug)]
pub(crate) struct ObjectAnswer {
    /// 200, 201 or 202.
    pub(crate) code: u16,
    /// The kind of the object as it is asked for; None where no table of ours knows it.
    pub(crate) kind: Option<Arc<Kind>>,
    /// The object.
    pub(crate) object: ObjectBody,
}

/// An object, encoded already or not yet.
#[derive(Debug, Clone)]
pub(crate) enum ObjectBody {
    /// From the watch cache.
    Stored(Arc<Stored>),
    /// Made for this answer.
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
    pub(crate) fn encode_unmanaged(&self) -> Bytes {
        match self {
            Self::Stored(stored) => stored.encode_unmanaged(),
            Self::Value(object) => {
                serde_json::to_vec(&Trimmed { object, without: &["managedFields"] }).unwrap_or_default().into()
            }
        }
    }

    /// The span of the write that made the object what it is meant to be.
    pub(crate) fn intent(&self) -> Option<TraceParent> {
        match self {
            Self::Stored(stored) => stored.cause.as_deref().and_then(|cause| cause.intent),
            Self::Value(_) => None,
        }
    }
}

/// What is asked of an object beside itself, and kinds that are answered and never stored.
#[async_trait]
pub(crate) trait Handler: Send + Sync {
    /// Answers the request; None leaves it to the engine.
    async fn handle(&self, context: &Context, request: &Request) -> Option<Result<Answer, Status>>;

    /// Whether another API server answers what is asked at this path.
    fn is_elsewhere(&self, path: &str) -> bool {
        let _ = path;
        false
    }
}
