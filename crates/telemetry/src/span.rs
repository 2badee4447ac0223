//! Opening spans under an explicit parent.

use std::borrow::Cow;
use std::ops::Range;
use std::time::SystemTime;

use opentelemetry::trace::{Span as _, SpanId, SpanKind, Status, TraceContextExt, TraceId, Tracer as _};
use opentelemetry::{Context, KeyValue, Value};
use tracing_opentelemetry::{OpenTelemetrySpanExt, SetParentError};

use crate::TraceParent;
use crate::{detail, ids, processor, step};

/// A span's parent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Parent {
    /// The span that is current where it is started.
    #[default]
    Current,
    /// A span of another process, or of an earlier time.
    Remote(TraceParent),
    /// No parent; starts a new trace.
    Root,
    /// No parent, in the trace with this ID. Several such roots may share a trace.
    RootWithTraceId([u8; 16]),
}

impl From<Option<TraceParent>> for Parent {
    /// A child of the given span, else a root.
    fn from(parent: Option<TraceParent>) -> Self {
        parent.map_or(Self::Root, Self::Remote)
    }
}

/// OpenTelemetry's kinds of span.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// Work inside a process.
    #[default]
    Internal,
    /// Serving a request.
    Server,
    /// Making a request.
    Client,
    /// Sending a message.
    Producer,
    /// Handling a message.
    Consumer,
}

impl Kind {
    pub(crate) fn to_otel(self) -> SpanKind {
        match self {
            Self::Internal => SpanKind::Internal,
            Self::Server => SpanKind::Server,
            Self::Client => SpanKind::Client,
            Self::Producer => SpanKind::Producer,
            Self::Consumer => SpanKind::Consumer,
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Internal => "internal",
            Self::Server => "server",
            Self::Client => "client",
            Self::Producer => "producer",
            Self::Consumer => "consumer",
        }
    }
}

/// Starts an internal span. For its kind and attributes use [`span`].
pub fn start(name: impl Into<Cow<'static, str>>, parent: Parent, links: &[TraceParent]) -> tracing::Span {
    span(name).parent(parent).links(links).start()
}

/// Creates a span builder; [`Builder::start`] starts the span.
pub fn span(name: impl Into<Cow<'static, str>>) -> Builder {
    Builder {
        name: name.into(),
        parent: Parent::Current,
        kind: Kind::Internal,
        links: Vec::new(),
        attributes: Vec::new(),
        id: None,
    }
}

/// A span to be started.
#[derive(Debug)]
#[must_use = "a span that is not started records nothing"]
pub struct Builder {
    name: Cow<'static, str>,
    parent: Parent,
    kind: Kind,
    links: Vec<TraceParent>,
    attributes: Vec<KeyValue>,
    id: Option<SpanId>,
}

impl Builder {
    /// Sets the parent. Defaults to the current span.
    pub fn parent(mut self, parent: Parent) -> Self {
        self.parent = parent;
        self
    }

    /// Sets the parent. If that is part of a compact write, this span is one of its [`detail`]s.
    pub fn detail_of(self, parent: TraceParent) -> Self {
        Self { parent: Parent::Remote(parent), id: detail::child_id(parent), ..self }
    }

    /// Sets the span kind.
    pub fn kind(mut self, kind: Kind) -> Self {
        self.kind = kind;
        self
    }

    /// Links a related span that is not its parent.
    pub fn link(mut self, link: TraceParent) -> Self {
        self.links.push(link);
        self
    }

    /// Adds several links.
    pub fn links(mut self, links: &[TraceParent]) -> Self {
        self.links.extend_from_slice(links);
        self
    }

    /// Adds an attribute.
    pub fn attribute(mut self, key: &'static str, value: impl Into<Value>) -> Self {
        self.attributes.push(KeyValue::new(key, value));
        self
    }

    /// Records the span as the root of a new trace, for work that is already over. The parent and links do not apply.
    pub fn record_root(self, time: Range<SystemTime>) {
        let Some(tracer) = step::TRACER.get() else { return };
        let builder = tracer.span_builder(self.name).with_kind(self.kind.to_otel()).with_attributes(self.attributes);
        let mut span = builder.with_start_time(time.start).start_with_context(tracer, &Context::new());
        span.end_with_timestamp(time.end);
    }

    /// Starts the span. It ends when the last clone of it is dropped.
    pub fn start(self) -> tracing::Span {
        let name: &str = &self.name;
        let kind = self.kind.as_str();
        let span = match self.parent {
            Parent::Current => tracing::info_span!("span", otel.name = name, otel.kind = kind),
            _ => tracing::info_span!(parent: None, "span", otel.name = name, otel.kind = kind),
        };
        if span.is_disabled() {
            return span;
        }
        // An unsampled remote parent makes this span unsampled too.
        let is_sampled = !matches!(self.parent, Parent::Remote(parent) if !parent.sampled());
        if is_sampled {
            for attribute in self.attributes.into_iter().chain(crate::actor::attribute()) {
                span.set_attribute(attribute.key, attribute.value);
            }
            for link in self.links {
                span.add_link(link.to_context());
            }
        }

        // Neither call can fail: the span was just created and is not built yet, or there is no OpenTelemetry layer.
        match self.parent {
            Parent::Current => {}
            Parent::Remote(parent) => {
                let _ = span.set_parent(Context::new().with_remote_span_context(parent.to_context()));
                if self.id.is_some() {
                    ids::with_span_id(self.id, || span.context());
                }
            }
            Parent::Root => {
                let _ = span.set_parent(Context::new());
            }
            Parent::RootWithTraceId(id) => {
                let _ = span.set_parent(Context::new());
                ids::with_trace_id(TraceId::from_bytes(id), || span.context());
            }
        }
        span
    }
}

/// The current span's context, if there is one.
#[must_use]
pub fn current() -> Option<TraceParent> {
    step::current().or_else(|| tracing::Span::current().trace_parent())
}

/// Operations on a started span.
pub trait SpanExt {
    /// Returns the span's context, for use as a parent.
    fn trace_parent(&self) -> Option<TraceParent>;
    /// Sets an attribute.
    fn attribute(&self, key: &'static str, value: impl Into<Value>);
    /// Adds a link.
    fn link(&self, link: TraceParent);
    /// Makes the span a child of `parent`. It must not have been entered, had its context read, or have children.
    fn join(&self, parent: TraceParent);
    /// Marks the span as failed.
    fn fail(&self, reason: impl Into<Cow<'static, str>>);
}

impl SpanExt for tracing::Span {
    fn trace_parent(&self) -> Option<TraceParent> {
        if self.is_disabled() {
            return None;
        }
        let parent = TraceParent::from_context(self.context().span().span_context())?;
        processor::clear_idle(parent.span_id());
        Some(parent)
    }

    fn attribute(&self, key: &'static str, value: impl Into<Value>) {
        self.set_attribute(key, value);
    }

    fn link(&self, link: TraceParent) {
        self.add_link(link.to_context());
    }

    fn join(&self, parent: TraceParent) {
        let joined = self.set_parent(Context::new().with_remote_span_context(parent.to_context()));
        debug_assert!(!matches!(joined, Err(SetParentError::AlreadyStarted)), "the span has already started");
    }

    fn fail(&self, reason: impl Into<Cow<'static, str>>) {
        self.set_status(Status::error(reason));
    }
}
