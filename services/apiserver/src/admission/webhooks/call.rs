//! Calls one webhook for one write.

use tokio::time::Instant;
use tracing::Instrument as _;
use trireme_machinery::go::quote;
use trireme_machinery::status::{Reason, Status};
use trireme_telemetry::SpanExt as _;
use uuid::Uuid;

use super::super::Attributes;
use super::super::matching::Matched;
use super::super::versioned::VersionedObjects;
use super::review::{self, ReviewResponse, Verdict, Version};
use super::source::Webhook;
use crate::webhooks::Clients;
use crate::webhooks::client::TIMEOUT;

/// Why a webhook call did not allow the write.
#[derive(Debug)]
pub(super) enum CallError {
    /// The webhook returned no valid response. Its `failurePolicy` decides the outcome.
    CallFailed {
        reason: String,
        /// The code for the metrics: that of the webhook's HTTP error, or the one that upstream gives this failure.
        code: u16,
    },
    /// The webhook denied the request.
    Denied(Status),
    /// The webhook must not be called, or its patch cannot be applied.
    Internal(Status),
}

impl CallError {
    /// A failed call.
    pub(super) fn failed(code: u16, reason: impl Into<String>) -> Self {
        Self::CallFailed { reason: reason.into(), code }
    }
}

/// A call to a webhook.
pub(super) struct Call<'a> {
    pub(super) webhook: &'a Webhook,
    pub(super) attributes: &'a Attributes<'a>,
    pub(super) matched: &'a Matched,
    pub(super) objects: &'a VersionedObjects<'a>,
    /// Whether the webhook may change the object.
    pub(super) mutating: bool,
}

// === impl Call ===

impl Call<'_> {
    /// Calls the webhook and records its warnings and audit annotations. A returned verdict allows the write.
    pub(super) async fn invoke(&self, clients: &Clients) -> Result<Verdict, CallError> {
        let span = self.attributes.context.child_span("admit.webhook");
        span.attribute("configuration", self.webhook.configuration.clone());
        span.attribute("webhook", self.webhook.name.clone());
        let result = self.send(clients).instrument(span.clone()).await;
        let outcome = match &result {
            Ok(_) => "allowed",
            Err(CallError::Denied(_) | CallError::Internal(_)) => "denied",
            Err(CallError::CallFailed { reason, .. }) => {
                span.fail(format!("webhook {}: {reason}", quote(&self.webhook.name)));
                if self.webhook.fail_open { "failed open" } else { "failed" }
            }
        };
        span.attribute("result", outcome);
        result
    }

    async fn send(&self, clients: &Clients) -> Result<Verdict, CallError> {
        let Self { webhook, attributes, .. } = self;
        if attributes.dry_run {
            check_dry_run(&webhook.name, webhook.side_effects.as_deref())?;
        }
        let version = Version::negotiate(&webhook.review_versions).ok_or_else(|| {
            let reason = "webhook does not accept known AdmissionReview versions (v1, v1beta1)";
            CallError::failed(400, format!("could not create admission objects: {reason}"))
        })?;
        let target = webhook.target.as_ref();
        let target = target.map_err(|reason| CallError::failed(500, format!("could not get REST client: {reason}")))?;
        let context = attributes.context;
        let uid = Uuid::new_v4().to_string();
        let request = review::build(version, &uid, self.matched, attributes, self.objects);
        let deadline = context.deadline.min(Instant::now() + webhook.timeout.unwrap_or(TIMEOUT));
        // Validating webhooks run in parallel, so their caller measures them together.
        let _wait = self.mutating.then(|| context.start_wait());
        let response = clients.post::<ReviewResponse>(target, &version.kind(), request.into(), deadline).await;
        let response = response.map_err(|error| {
            CallError::failed(error.code.unwrap_or(503), format!("failed to call webhook: {}", error.reason))
        })?;
        let verdict = response
            .verify(version, &uid, self.mutating)
            .map_err(|reason| CallError::failed(503, format!("received invalid webhook response: {reason}")))?;
        for (key, value) in &verdict.annotations {
            context.add_audit_annotation(&format!("{}/{key}", webhook.name), value);
        }
        verdict.warnings.iter().for_each(|warning| context.warn(warning));
        if verdict.allowed { Ok(verdict) } else { Err(CallError::Denied(denied(&webhook.name, verdict.status))) }
    }
}

/// A webhook with side effects cannot be called for a dry run.
fn check_dry_run(name: &str, side_effects: Option<&str>) -> Result<(), CallError> {
    match side_effects {
        Some("None" | "NoneOnDryRun") => Ok(()),
        None => Err(CallError::failed(400, "Webhook SideEffects is nil")),
        Some(_) => {
            let reason = format!("admission webhook {} does not support dry run", quote(name));
            Err(CallError::Internal(Status::bad_request(reason)))
        }
    }
}

/// The webhook's own error, prefixed with its name.
fn denied(name: &str, status: Option<Status>) -> Status {
    let mut status = status.unwrap_or_else(|| Status::failure(400, Reason::Unknown, ""));
    let prefix = format!("admission webhook {} denied the request", quote(name));
    status.message = match (status.message.as_str(), status.reason.as_str()) {
        ("", "") => format!("{prefix} without explanation"),
        ("", reason) => format!("{prefix}: {reason}"),
        (message, _) => format!("{prefix}: {message}"),
    };
    status.code = status.code.max(400);
    if matches!(status.status.as_str(), "" | "Success") {
        "Failure".clone_into(&mut status.status);
    }
    status
}

/// The error for a failed webhook call.
pub(super) fn call_failed(webhook: &Webhook, reason: &str) -> Status {
    Status::internal(format!("failed calling webhook {}: {reason}", quote(&webhook.name)))
}

/// The error when the whole request's deadline has passed.
pub(super) fn deadline_exceeded() -> Status {
    Status::timeout("request did not complete within requested timeout", 0)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn dry_run_rejects_webhooks_with_side_effects() {
        for side_effects in ["None", "NoneOnDryRun"] {
            assert!(check_dry_run("x", Some(side_effects)).is_ok());
        }
        let Err(CallError::Internal(status)) = check_dry_run("x", Some("Some")) else { panic!() };
        assert_eq!((status.code, &*status.message), (400, "admission webhook \"x\" does not support dry run"));
        assert!(matches!(check_dry_run("x", None), Err(CallError::CallFailed { .. })));
    }

    /// The cases of upstream's `TestToStatusErr`.
    #[test]
    fn denial_names_the_webhook() {
        let denial = |status: Value| {
            let status = denied("test", serde_json::from_value(status).unwrap());
            (status.code, status.status, status.message)
        };
        let failure = |code: u16, message: &str| (code, "Failure".to_owned(), message.to_owned());
        let unexplained = failure(400, "admission webhook \"test\" denied the request without explanation");
        assert_eq!(denial(Value::Null), unexplained);
        assert_eq!(denial(json!({"code": 200, "status": "Success"})), unexplained);
        let rejected = failure(400, "admission webhook \"test\" denied the request: message");
        assert_eq!(denial(json!({"message": "message", "reason": "reason"})), rejected);
        let rejected = failure(403, "admission webhook \"test\" denied the request: reason");
        assert_eq!(denial(json!({"code": 403, "reason": "reason"})), rejected);
    }
}
