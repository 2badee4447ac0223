//! `Status`: the response to a failed request, and the error type of every API call.
//!
//! Its constructors use Kubernetes' reasons and messages, which clients match on.

pub mod cause;
mod errors;
mod generic;
mod reason;

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use reason::Reason;

/// The `Status` object of `v1`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    #[serde(default = "status_kind")]
    kind: String,
    #[serde(default = "status_api_version")]
    api_version: String,
    /// List metadata; empty in error responses.
    #[serde(default)]
    pub metadata: Value,
    /// `Failure` or `Success`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub status: String,
    /// The human-readable message.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The machine-readable reason.
    #[serde(default, skip_serializing_if = "Reason::is_unknown")]
    pub reason: Reason,
    /// The object and the causes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<Details>>,
    /// The HTTP code.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub code: u16,
    /// Set if this process has ended the request itself. It is not sent.
    #[serde(skip)]
    pub termination: Option<Termination>,
}

/// Why an API server has ended a request before its handler had a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Termination {
    /// The request has exceeded a concurrency limit.
    Overload,
    /// The request's deadline has passed.
    Deadline,
    /// The handler has panicked.
    Panic,
}

/// The object that a [`Status`] refers to, and the individual causes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Details {
    /// The object's name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The object's group.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// The object's kind, or its resource.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// The object's uid.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// The individual causes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<Cause>,
    /// How long to wait before retrying.
    #[serde(skip_serializing_if = "is_zero_i32")]
    pub retry_after_seconds: i32,
}

/// One cause of a failure.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cause {
    /// The machine-readable reason.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The human-readable message.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The affected field.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub field: String,
}

// === impl Status ===

impl Status {
    /// Replaces the details.
    #[must_use]
    pub fn with_details(mut self, details: Details) -> Self {
        self.details = Some(Box::new(details));
        self
    }

    /// Adds a cause.
    #[must_use]
    pub fn with_cause(mut self, reason: &str, message: impl Into<String>, field: &str) -> Self {
        self.details.get_or_insert_default().causes.push(Cause {
            reason: reason.to_owned(),
            message: message.into(),
            field: field.to_owned(),
        });
        self
    }

    /// Sets the retry delay.
    #[must_use]
    pub fn with_retry_after(mut self, seconds: i32) -> Self {
        self.details.get_or_insert_default().retry_after_seconds = seconds;
        self
    }

    /// The HTTP code.
    pub fn code(&self) -> u16 {
        self.code
    }

    /// The retry delay that the server suggests, if any.
    pub fn retry_after_seconds(&self) -> Option<i32> {
        let seconds = self.details.as_ref()?.retry_after_seconds;
        (seconds > 0 || self.reason == Reason::ServerTimeout).then_some(seconds)
    }

    /// Marks the status as the outcome of a request that this process has ended.
    #[must_use]
    pub fn terminated_by(self, termination: Termination) -> Self {
        Self { termination: Some(termination), ..self }
    }

    /// Whether one of the causes has this reason.
    pub fn has_cause(&self, reason: &str) -> bool {
        self.details.as_ref().is_some_and(|details| details.causes.iter().any(|cause| cause.reason == reason))
    }

    /// Matches by reason, or by code if the reason is unknown.
    fn has_reason_or_code(&self, reason: &Reason, code: u16) -> bool {
        self.reason == *reason || (!self.reason.is_known() && self.code == code)
    }

    /// Whether the object was not found.
    pub fn is_not_found(&self) -> bool {
        self.has_reason_or_code(&Reason::NotFound, 404)
    }

    /// Whether the object already exists.
    pub fn is_already_exists(&self) -> bool {
        self.reason == Reason::AlreadyExists
    }

    /// Whether the request conflicted with a concurrent change.
    pub fn is_conflict(&self) -> bool {
        self.has_reason_or_code(&Reason::Conflict, 409)
    }

    /// Whether the object failed validation.
    pub fn is_invalid(&self) -> bool {
        self.has_reason_or_code(&Reason::Invalid, 422)
    }

    /// Whether the request was forbidden.
    pub fn is_forbidden(&self) -> bool {
        self.has_reason_or_code(&Reason::Forbidden, 403)
    }

    /// Whether the requested version was compacted (410).
    pub fn is_gone(&self) -> bool {
        matches!(self.reason, Reason::Gone | Reason::Expired) || (!self.reason.is_known() && self.code == 410)
    }

    /// Whether the server asks the client to slow down.
    pub fn is_too_many_requests(&self) -> bool {
        self.reason == Reason::TooManyRequests || self.code == 429
    }

    /// Whether the request timed out.
    pub fn is_timeout(&self) -> bool {
        self.has_reason_or_code(&Reason::Timeout, 504)
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Status {}

fn status_kind() -> String {
    "Status".to_owned()
}

fn status_api_version() -> String {
    "v1".to_owned()
}

fn is_zero(code: &u16) -> bool {
    *code == 0
}

fn is_zero_i32(seconds: &i32) -> bool {
    *seconds == 0
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::field;
    use crate::gvk::{GroupResource, GroupVersionKind};
    use crate::path::Path;

    #[test]
    fn an_invalid_object_names_every_cause() {
        let errors = vec![
            field::required(&Path::new("spec").child("selector"), ""),
            field::invalid(&Path::new("spec").child("replicas"), &-1, "must be greater than or equal to 0"),
        ];
        let status = Status::invalid(&GroupVersionKind::new("apps", "v1", "Deployment"), "web", errors);
        assert_eq!(
            serde_json::to_value(&status).unwrap(),
            json!({
                "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "code": 422, "reason": "Invalid",
                "message": "Deployment.apps \"web\" is invalid: [spec.selector: Required value, \
                            spec.replicas: Invalid value: -1: must be greater than or equal to 0]",
                "details": {"name": "web", "group": "apps", "kind": "Deployment", "causes": [
                    {"reason": "FieldValueRequired", "message": "Required value", "field": "spec.selector"},
                    {"reason": "FieldValueInvalid", "message": "Invalid value: -1: must be greater than or equal to 0",
                     "field": "spec.replicas"}]},
            })
        );
    }

    #[test]
    fn unknown_reasons_fall_back_to_the_code() {
        let status: Status = serde_json::from_value(json!({"code": 409, "reason": "Odd", "message": "m"})).unwrap();
        assert_eq!(status.reason, Reason::Other("Odd".to_owned()));
        assert!(status.is_conflict());
        assert!(!status.is_already_exists());
    }

    #[test]
    fn messages_match_upstream() {
        let pods = GroupResource::new("", "pods");
        assert_eq!(Status::not_found(&pods, "a").message, "pods \"a\" not found");
        let too_large = Status::too_large_resource_version(9, 3, 1);
        assert_eq!(too_large.message, "Timeout: Too large resource version: 9, current: 3");
        assert!(too_large.has_cause(cause::RESOURCE_VERSION_TOO_LARGE));
        assert_eq!(Status::forbidden(&GroupResource::default(), "", "x").message, "forbidden: x");
    }
}
