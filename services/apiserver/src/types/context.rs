//! A request's user, trace, shard lease and deadline.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;
use trireme_cel::Interrupt;
use trireme_kinds::Empties;
use trireme_machinery::meta;
use trireme_proto::resources::v1::Fence;
use uuid::Uuid;

use super::audit::{AuditGuard, AuditSettings, Level};
use super::trace::Trace;
use super::warnings::Warnings;
use super::{RequestInfo, UserInfo};

/// The default request timeout (upstream's `--request-timeout`).
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// The state of one request, from its arrival to its audit event. The request owns it, and nothing in it outlives the
/// request.
#[derive(Debug)]
pub(crate) struct Context {
    /// The request's attributes.
    pub(crate) info: RequestInfo,
    /// The user, after authentication and impersonation.
    pub(crate) user: UserInfo,
    /// The impersonating user, if any.
    pub(crate) impersonator: Option<Impersonator>,
    /// The response's `Audit-Id`.
    pub(crate) audit_id: String,
    /// The client's user agent. Its first part is the default field manager name.
    pub(crate) user_agent: String,
    /// The client's IP address.
    pub(crate) source_ip: Option<IpAddr>,
    /// How the request is audited.
    pub(crate) audit: AuditSettings,
    /// The request's trace context.
    pub(crate) trace: Trace,
    /// The shard lease that fences the write.
    pub(crate) fence: Option<Fence>,
    /// When it arrived; the time that is written into objects.
    pub(crate) now: jiff::Timestamp,
    /// Whether `now` is the time at which a fork was frozen.
    pub(crate) is_frozen: bool,
    /// The revision of the last Reset when it arrived, if that is known.
    pub(crate) reset_revision: Option<i64>,
    /// When the request times out.
    pub(crate) deadline: Instant,
    /// Its FlowSchema and priority level; `None` if flow control does not apply.
    pub(crate) flow: Option<Arc<FlowIds>>,
    /// Whether the API server itself makes the request, so that authorization and admission do not apply.
    pub(crate) internal: bool,
    written_revision: AtomicI64,
    /// The nanoseconds that it has waited in a queue and for admission webhooks.
    waited: AtomicU64,
    object_names: Mutex<ObjectNames>,
    request_object: Mutex<Option<Value>>,
    empty_fields: Mutex<Empties>,
    raw_data: Mutex<Option<String>>,
    has_default_labels: AtomicBool,
    warnings: Mutex<Warnings>,
    annotations: Mutex<Vec<(String, String)>>,
    /// Audits the request if it ends without a response.
    audit_guard: Mutex<Option<AuditGuard>>,
}

/// The FlowSchema that a request belongs to and its priority level, by their UIDs; empty where there is no such object.
#[derive(Debug)]
pub(crate) struct FlowIds {
    /// The FlowSchema's UID.
    pub(crate) schema: String,
    /// The priority level's UID.
    pub(crate) level: String,
}

/// A caller that impersonates another user.
#[derive(Debug, Clone)]
pub(crate) struct Impersonator {
    /// The caller's own identity.
    pub(crate) user: UserInfo,
    /// The verb of the constrained impersonation mode that authorized it; empty for legacy impersonation.
    pub(crate) constraint: String,
}

/// The identifying metadata of the object in a request's body.
#[derive(Debug, Clone, Default)]
pub(crate) struct ObjectNames {
    /// Its namespace.
    pub(crate) namespace: String,
    /// Its name.
    pub(crate) name: String,
    /// Its uid.
    pub(crate) uid: String,
    /// Its resourceVersion.
    pub(crate) resource_version: String,
}

/// A wait in a queue or for admission webhooks.
pub(crate) struct Wait<'a> {
    total: &'a AtomicU64,
    started: Instant,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.total.fetch_add(self.started.elapsed().as_nanos().try_into().unwrap_or_default(), Ordering::Relaxed);
    }
}

// === impl Context ===

impl Context {
    /// A context for a request of `user`.
    pub(crate) fn new(info: RequestInfo, user: UserInfo) -> Self {
        Self {
            info,
            user,
            impersonator: None,
            audit_id: Uuid::new_v4().to_string(),
            user_agent: String::new(),
            source_ip: None,
            audit: AuditSettings::default(),
            trace: Trace::default(),
            fence: None,
            now: jiff::Timestamp::now(),
            is_frozen: false,
            reset_revision: None,
            deadline: Instant::now() + DEFAULT_TIMEOUT,
            flow: None,
            internal: false,
            written_revision: AtomicI64::new(0),
            waited: AtomicU64::new(0),
            object_names: Mutex::default(),
            request_object: Mutex::default(),
            empty_fields: Mutex::default(),
            raw_data: Mutex::default(),
            has_default_labels: AtomicBool::new(false),
            warnings: Mutex::default(),
            annotations: Mutex::default(),
            audit_guard: Mutex::default(),
        }
    }

    /// Starts a wait that does not count towards the server's latency SLI. It ends when the result is dropped.
    pub(crate) fn start_wait(&self) -> Wait<'_> {
        Wait { total: &self.waited, started: Instant::now() }
    }

    /// The total of the waits that have ended.
    pub(crate) fn waited(&self) -> Duration {
        Duration::from_nanos(self.waited.load(Ordering::Relaxed))
    }

    /// A context with the API server's own identity, for bootstrap controllers and for a subresource's own reads and
    /// writes. `component` becomes the user agent, so that audit events and field managers name it.
    pub(crate) fn internal(component: &str) -> Self {
        let mut context = Self::new(RequestInfo::default(), UserInfo::apiserver());
        context.user_agent = component.to_owned();
        context.internal = true;
        context.trace = Trace::within(trireme_telemetry::current());
        context
    }

    /// Returns a span for a call that the request makes, or a disabled span if the trace is not recorded. Call it within the
    /// request's span.
    pub(crate) fn child_span(&self, name: &'static str) -> tracing::Span {
        if self.trace.is_recorded() { trireme_telemetry::span(name).start() } else { tracing::Span::none() }
    }

    /// Records the revision that the request wrote.
    pub(crate) fn record_write(&self, revision: i64) {
        self.written_revision.fetch_max(revision, Ordering::Relaxed);
    }

    /// The newest revision that the request wrote; 0 if it wrote none.
    pub(crate) fn written_revision(&self) -> i64 {
        self.written_revision.load(Ordering::Relaxed)
    }

    /// Records the identity of the object in the request's body, and the whole object if the audit level includes it.
    pub(crate) fn record_object(&self, object: &Value) {
        if self.audit.level == Level::None {
            return;
        }
        if self.audit.level >= Level::Request {
            *self.request_object.lock() = Some(object.clone());
        }
        *self.object_names.lock() = ObjectNames {
            namespace: meta::namespace(object).to_owned(),
            name: meta::name(object).to_owned(),
            uid: meta::uid(object).to_owned(),
            resource_version: meta::resource_version(object).to_owned(),
        };
    }

    /// The identifying metadata of the object in the body; empty if there is none.
    pub(crate) fn object_identity(&self) -> ObjectNames {
        self.object_names.lock().clone()
    }

    /// The object in the body, if it is audited.
    pub(crate) fn request_object(&self) -> Option<Value> {
        self.request_object.lock().clone()
    }

    /// Records which lists and maps of the request's object were sent empty.
    pub(crate) fn record_empty_fields(&self, empty_fields: Empties) {
        *self.empty_fields.lock() = empty_fields;
    }

    /// The request's object with the lists and maps that were sent empty, as its kind's rules see it.
    pub(crate) fn with_empty_fields<'a>(&self, object: &'a Value) -> Cow<'a, Value> {
        self.empty_fields.lock().restored(object)
    }

    /// Records whether the request's object was sent without labels, so that any labels are its defaults.
    pub(crate) fn record_default_labels(&self, are_default: bool) {
        self.has_default_labels.store(are_default, Ordering::Relaxed);
    }

    /// Whether the request's object was sent without labels.
    pub(crate) fn has_default_labels(&self) -> bool {
        self.has_default_labels.load(Ordering::Relaxed)
    }

    /// Records the raw JSON of the `data` field of a ControllerRevision in the request's body.
    pub(crate) fn record_raw_data(&self, data: String) {
        *self.raw_data.lock() = Some(data);
    }

    /// The raw JSON of the body's `data` field, if the object is a ControllerRevision.
    pub(crate) fn raw_data(&self) -> Option<String> {
        self.raw_data.lock().clone()
    }

    /// Adds a warning to the response, ignoring duplicates.
    pub(crate) fn warn(&self, text: impl Into<String>) {
        self.warnings.lock().add(text.into());
    }

    /// The warnings so far.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.warnings.lock().texts()
    }

    /// Adds an annotation to the request's audit event. The first value for a key wins.
    pub(crate) fn add_audit_annotation(&self, key: &str, value: impl Into<String>) {
        let mut annotations = self.annotations.lock();
        if annotations.iter().all(|(k, _)| k != key) {
            annotations.push((key.to_owned(), value.into()));
        }
    }

    /// The audit annotations so far.
    pub(crate) fn audit_annotations(&self) -> Vec<(String, String)> {
        self.annotations.lock().clone()
    }

    /// Sets the guard that audits the request if it ends without a response.
    pub(crate) fn set_audit_guard(&self, audit_guard: Option<AuditGuard>) {
        *self.audit_guard.lock() = audit_guard;
    }

    /// Disarms the audit guard, because the response is audited separately.
    pub(crate) fn disarm_audit_guard(&self) {
        let audit_guard = self.audit_guard.lock().take();
        if let Some(audit_guard) = audit_guard {
            audit_guard.disarm();
        }
    }

    /// Returns an interrupt that stops expression evaluation at the deadline.
    pub(crate) fn interrupt(&self) -> Interrupt {
        let deadline = self.deadline;
        Interrupt::when(move || Instant::now() >= deadline)
    }

    /// The time remaining until the deadline.
    pub(crate) fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}
