//! Ends a request's span: records its outcome, and releases the details of a request that was slow or has failed.

use std::time::Duration;

use futures::future::join_all;
use serde_json::Value;
use tokio::sync::Semaphore;
use tracing::Span;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, tree};
use trireme_proto::trireme::spans::v1::TakeRequest;
use trireme_service::tasks;
use trireme_telemetry::attributes::{CONDITION, ERROR_TYPE, FINALIZERS, HTTP_STATUS, OBJECT, PART_OF, REVISION};
use trireme_telemetry::{SpanExt as _, SpanId, detail};

use super::commands::{Finished, Part};
use super::engine::Engine;
use super::stages::Call;
use super::{ApiResponse, ObjectBody};
use crate::types::{Request, RequestInfo};

/// kube-apiserver logs the steps of a request from the same duration on.
const SLOW_REQUEST: Duration = Duration::from_millis(500);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// When the store is overloaded every write is slow, and more calls would not help it.
static RELEASES: Semaphore = Semaphore::const_new(8);

impl Engine {
    pub(super) fn end_trace(&self, call: &Call, request: &Request, outcome: &Result<ApiResponse, Status>, code: u16) {
        let Call { context, span, arrived_at } = call;
        context.trace.close();
        let Some(own) = context.trace.trace_parent().filter(|own| own.sampled()) else { return };
        let info = &context.info;
        let object = match outcome {
            Ok(ApiResponse::Object(response)) => Some(&response.object),
            _ => None,
        };
        span.attribute(HTTP_STATUS, i64::from(code));
        if context.written_revision() > 0 {
            span.attribute(REVISION, context.written_revision());
            object.into_iter().for_each(|object| describe_state(span, info, object));
        }
        // A create request has no name in its path.
        if let Some(object) = object.filter(|_| info.name.is_empty()) {
            span.attribute(OBJECT, object.name().to_owned());
        }
        let command = request.credentials.command.clone().unwrap_or_default();
        let error = failure(info, code, command.name.starts_with("kubectl"), outcome.as_ref().err());
        if let Some(error) = &error {
            span.attribute(ERROR_TYPE, code.to_string());
            span.fail(error.clone());
        }
        if context.trace.is_compact && (error.is_some() || arrived_at.elapsed() >= SLOW_REQUEST) {
            self.release_details(own.span_id());
        }
        if let Some((root, commands)) = context.trace.command.get().zip(self.commands.get()) {
            span.attribute(PART_OF, command.name.clone());
            let rejected = outcome.as_ref().err().and_then(|status| status.details.as_deref());
            let finished = Finished {
                context,
                duration: arrived_at.elapsed(),
                is_dry_run: request.param("dryRun") == Some("All"),
                object,
                object_name: object.map(ObjectBody::name).or(rejected.map(|details| details.name.as_str())),
                error,
            };
            let _mailbox_full = commands.try_send(Part::new(*root, command, finished));
        }
    }

    fn release_details(&self, write: SpanId) {
        detail::release(write);
        let Ok(permit) = RELEASES.try_acquire() else { return };
        let request = TakeRequest { release_write: u64::from_be_bytes(write.to_bytes()) };
        let members = self.client.members().into_iter();
        let calls = join_all(members.map(|mut member| async move { drop(member.spans.take(request).await) }));
        tasks::detach(async move {
            let _permit = permit;
            let _unreachable = tokio::time::timeout(RELEASE_TIMEOUT, calls).await;
        });
    }
}

/// Controllers and Helm expect conflicts and missing objects, and go on. So does `kubectl delete --ignore-not-found`.
fn failure(info: &RequestInfo, code: u16, is_kubectl: bool, status: Option<&Status>) -> Option<String> {
    let is_routine = if is_kubectl { code == 404 && info.verb == "delete" } else { matches!(code, 404 | 409) };
    let is_rejected_write = info.is_mutating() && code >= 400 && !is_routine;
    // The rejection of a Secret may quote it.
    let status = status.filter(|_| info.resource != "secrets" || code == 403 || code >= 500);
    let message = || status.map_or_else(|| format!("status {code}"), |status| format!("{:.1000}", status.message));
    (code >= 500 || is_rejected_write).then(message)
}

/// Records what the object that was written still waits for, which no component of Trireme would report.
fn describe_state(span: &Span, info: &RequestInfo, object: &ObjectBody) {
    if info.verb == "delete" {
        let object = object.value();
        // A Namespace has some in its spec.
        let finalizers = ["metadata", "spec"].into_iter().flat_map(|part| tree::items(&object[part]["finalizers"]));
        let finalizers = Vec::from_iter(finalizers.filter_map(Value::as_str));
        if meta::is_deleting(&object) && !finalizers.is_empty() {
            span.attribute(FINALIZERS, finalizers.join(", "));
        }
    } else if info.group.contains('.') && !info.group.ends_with(".k8s.io") {
        span.attribute(CONDITION, readiness(&object.value()));
    }
}

/// A condition of an earlier generation does not count.
fn readiness(object: &Value) -> &'static str {
    let find = |name: &str| tree::items(&object["status"]["conditions"]).find(|condition| condition["type"] == name);
    let is_stale =
        |part: &Value| part["observedGeneration"].as_i64().is_some_and(|seen| object["metadata"]["generation"] != seen);
    match find("Ready").or_else(|| find("Available")) {
        Some(condition) if condition["status"] == "True" && !is_stale(condition) && !is_stale(&object["status"]) => {
            "True"
        }
        Some(_) => "False",
        None => "Unknown",
    }
}
