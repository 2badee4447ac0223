//! Creates a request's span and chooses its parent; see `docs/concepts/tracing.md`.
//!
//! A trusted caller continues its trace, the requests of one kubectl command share a root, and other requests start
//! their own. A write by a controller that sends no trace context, such as a stock scheduler or an operator, joins the
//! trace of its object or of that object's owner. Where that depends on the body, the span waits until it has been read.

use std::borrow::Borrow;
use std::sync::Arc;

use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tracing::Span;
use trireme_history::{GROUP, TRACES};
use trireme_telemetry::attributes::{
    CAUSE, CLIENT, HTTP_METHOD, HTTP_ROUTE, INTENT, NAMESPACE, OBJECT, RESOURCE, RPC_METHOD, RPC_SERVICE, RPC_SYSTEM,
    URL_PATH, USER, USER_AGENT,
};
use trireme_telemetry::{Cause, Hop, Kind, Parent, SpanExt as _, TraceParent};

use super::apply::APPLY_MEDIA_TYPE;
use super::causes::{is_component, may_be_controller};
use super::engine::{Engine, Target};
use super::update::Change;
use crate::input::options::media_type;
use crate::types::trace::Origin;
use crate::types::user::MONITORING;
use crate::types::{Context, Request, Stored};

/// One in this many reads that belong to no trace starts its own.
const READ_SAMPLE_RATE: u32 = 100;

impl Engine {
    /// Returns the request's span, which is open unless it is deferred until the object is known.
    pub(super) fn open_span(&self, request: &Request, context: &Context) -> Span {
        let incoming = Hop::Apiserver.propagate(request.traceparent);
        // Most requests return here, before any span attributes are formatted.
        if !is_traced(request) || !(needs_span(request, incoming) || rand::random_ratio(1, READ_SAMPLE_RATE)) {
            return Span::none();
        }
        let user = &context.user;
        let is_trusted = is_component(user) || user.is_privileged() || user.in_group(MONITORING);
        let session = request.session.as_deref().and_then(|session| self.command_root(&user.name, session));
        let (parent, link) = match (incoming, session) {
            (Some(parent), _) if is_trusted => (Parent::Remote(parent), None),
            (link, Some(root)) => (Parent::Remote(*context.trace.command.get_or_init(|| root)), link),
            (link, None) => (Parent::Root, link),
        };
        let span = span_builder(request, context).parent(parent).links(link.as_slice()).start();
        if parent != Parent::Root || !writes_objects(request) || !may_be_controller(user) {
            context.trace.set_span(&span, Origin::Client);
            return span;
        }
        if let Some(caller) = link {
            context.trace.untrusted_parent.get_or_init(|| caller);
        }
        let existing = self.cached_object(request);
        let previous = existing.as_ref().and_then(|stored| stored.cause.as_deref());
        let cause = existing.as_ref().and_then(|stored| self.infer_cause(context, previous, &stored.value()));
        let depends_on_body = match existing {
            None => self.creates_object(request),
            Some(_) => is_update(request) && previous.is_some_and(|cause| self.is_recent(context, cause)),
        };
        if cause.is_none() && depends_on_body {
            context.trace.defer(span.clone());
        } else {
            attach_to_cause(context, &span, cause);
        }
        span
    }

    /// Opens the deferred span of a create, now that its object is known.
    pub(super) fn open_deferred_span(&self, context: &Context, object: &Value) -> Span {
        let Some(span) = context.trace.take_deferred() else { return Span::none() };
        attach_to_cause(context, &span, self.infer_cause(context, None, object));
        span
    }

    /// Opens the deferred span of an update or patch, after trying the change on the cached object.
    pub(super) async fn open_deferred_update_span(
        &self,
        context: &Context,
        target: &Target,
        change: &mut dyn Change,
    ) -> Span {
        let Some(span) = context.trace.take_deferred() else { return Span::none() };
        let stored = self.cached(target);
        let old = match &stored {
            Some(stored) => self.convert(&target.kind, stored).await.ok(),
            None => None,
        };
        let old = stored.as_deref().zip(old.as_ref().map(Borrow::<Value>::borrow));
        let new = match old.is_some() || change.can_create(&target.kind) {
            true => change.apply(old.map(|(_, value)| value)).await.ok(),
            false => None,
        };
        attach_to_cause(context, &span, self.infer_from_change(context, old, new.as_ref()));
        span
    }

    /// Returns the cached object that a request names.
    fn cached_object(&self, request: &Request) -> Option<Arc<Stored>> {
        self.cached(&self.target(&request.info).ok().filter(|target| !target.name.is_empty())?)
    }

    pub(super) fn cached(&self, target: &Target) -> Option<Arc<Stored>> {
        self.cache.get(&target.kind.storage, &self.key(&target.kind, &target.namespace, &target.name))
    }

    /// Whether the request creates its object if that does not exist.
    fn creates_object(&self, request: &Request) -> bool {
        let is_new = match request.info.verb.as_str() {
            "create" => request.info.name.is_empty(),
            "patch" => media_type(&request.content_type) == APPLY_MEDIA_TYPE,
            _ => false,
        };
        is_new
            && request.info.subresource.is_empty()
            && self.target(&request.info).is_ok_and(|target| !target.kind.storage.is_empty())
    }

    /// The parent of all requests of one kubectl or Helm command.
    fn command_root(&self, user: &str, session: &str) -> Option<TraceParent> {
        let mut hash = Sha256::new();
        for part in [self.client.cluster_id().to_string().as_str(), user, session] {
            hash.update(part.as_bytes());
            hash.update([0]);
        }
        trireme_telemetry::command::root(&hash.finalize().into())
    }
}

/// Opens a span as a child of the inferred intent, or else as a root.
fn attach_to_cause(context: &Context, span: &Span, inferred: Option<Cause>) {
    let origin = match inferred.and_then(|cause| Some((cause.intent?, cause.intent_time))) {
        Some((intent, time)) => {
            join_intent(context, span, intent);
            span.attribute(CAUSE, "inferred");
            Origin::Inferred(time)
        }
        None => Origin::Unattributed,
    };
    context.trace.set_span(span, origin);
}

/// Joins the trace of an inferred intent, below the caller's own span if that is in this trace. The caller thus chooses
/// its place in a trace, but never the trace.
fn join_intent(context: &Context, span: &Span, intent: TraceParent) {
    match context.trace.untrusted_parent.get() {
        Some(caller) if caller.trace_id() == intent.trace_id() && caller.sampled() && intent.sampled() => {
            span.join(*caller);
            // The recorder does not get the caller's span, so its readers need another way to the intent.
            span.attribute(INTENT, intent.span_id().to_string());
        }
        _ => span.join(intent),
    }
}

/// Describes the request using OpenTelemetry's semantic conventions.
fn span_builder(request: &Request, context: &Context) -> trireme_telemetry::Builder {
    let info = &request.info;
    let (method, route) = (http_method(&info.verb), info.route());
    let span = trireme_telemetry::span(format!("{method} {route}"))
        .kind(Kind::Server)
        .attribute(RESOURCE, info.group_resource().to_string())
        .attribute(USER, context.user.name.clone())
        .attribute("audit.id", context.audit_id.clone());
    let span = match request.rpc {
        Some(method) => span
            .attribute(RPC_SYSTEM, "grpc")
            .attribute(RPC_SERVICE, "trireme.resources.v1.Resources")
            .attribute(RPC_METHOD, method),
        None => span
            .attribute(HTTP_METHOD, method.to_owned())
            .attribute(HTTP_ROUTE, route)
            .attribute(URL_PATH, info.path.clone()),
    };
    let source = request.source.map(|source| source.to_string()).unwrap_or_default();
    let optional =
        [(NAMESPACE, &info.namespace), (OBJECT, &info.name), (USER_AGENT, &request.user_agent), (CLIENT, &source)];
    let present = optional.into_iter().filter(|(_, value)| !value.is_empty());
    present.fold(span, |span, (key, value)| span.attribute(key, value.clone()))
}

/// Resource requests are traced, except for heartbeats and the spans themselves.
fn is_traced(request: &Request) -> bool {
    let (group, resource) = (request.info.group.as_str(), request.info.resource.as_str());
    request.info.is_resource && !matches!((group, resource), ("coordination.k8s.io", "leases") | (GROUP, TRACES))
}

fn is_update(request: &Request) -> bool {
    matches!(request.info.verb.as_str(), "update" | "patch") && request.info.subresource.is_empty()
}

/// Whether the request always needs a span: it has effects, or belongs to a kubectl command or a recorded trace.
fn needs_span(request: &Request, incoming: Option<TraceParent>) -> bool {
    let info = &request.info;
    let is_review = matches!(info.group.as_str(), "authentication.k8s.io" | "authorization.k8s.io");
    // WebSocket clients start these with a GET.
    let has_effects =
        info.is_mutating() && !is_review || matches!(info.subresource.as_str(), "exec" | "attach" | "portforward");
    has_effects || request.session.is_some() || incoming.is_some_and(|caller| caller.sampled())
}

/// Whether the request may change objects. Opening a stream to a Pod does not.
fn writes_objects(request: &Request) -> bool {
    let streams = ["exec", "attach", "portforward", "proxy"];
    request.info.is_mutating() && !streams.contains(&request.info.subresource.as_str())
}

/// The HTTP method for a verb.
fn http_method(verb: &str) -> &str {
    match verb {
        "get" | "list" | "watch" => "GET",
        "create" => "POST",
        "update" => "PUT",
        "patch" => "PATCH",
        "delete" | "deletecollection" => "DELETE",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::RequestInfo;

    #[test]
    fn untraced_reads_need_no_span() {
        let needs_span = |method: &str, path: &str, session: Option<&str>, caller: Option<TraceParent>| {
            let info = RequestInfo::parse(method, path, false, None);
            needs_span(&Request { info, session: session.map(str::to_owned), ..Request::default() }, caller)
        };
        let caller = |sampled| TraceParent::new([1; 16], [2; 8], sampled);
        let (pods, exec) = ("/api/v1/namespaces/a/pods", "/api/v1/namespaces/a/pods/p/exec");
        assert!(!needs_span("GET", pods, None, None));
        assert!(!needs_span("GET", pods, None, caller(false)));
        assert!(needs_span("GET", pods, None, caller(true)));
        assert!(needs_span("GET", pods, Some("session"), None));
        assert!(needs_span("POST", pods, None, None));
        assert!(needs_span("GET", exec, None, None));
    }
}
