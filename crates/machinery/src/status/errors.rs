//! Constructors for the API server's errors.

use std::fmt;

use serde_json::Value;

use super::{Cause, Details, Reason, Status, cause, status_api_version, status_kind};
use crate::field::{self, ErrorList};
use crate::go;
use crate::gvk::{GroupResource, GroupVersionKind};

impl Status {
    /// A failure without details.
    pub fn failure(code: u16, reason: Reason, message: impl Into<String>) -> Self {
        Self {
            kind: status_kind(),
            termination: None,
            api_version: status_api_version(),
            metadata: Value::Object(Default::default()),
            status: "Failure".to_owned(),
            message: message.into(),
            reason,
            details: None,
            code,
        }
    }

    /// The response to a completed deletion, and to other requests that return no object.
    pub fn success(details: Option<Details>) -> Self {
        Self {
            status: "Success".to_owned(),
            details: details.map(Box::new),
            code: 0,
            ..Self::failure(0, Reason::Unknown, "")
        }
    }

    /// A failure that refers to an object.
    pub(super) fn for_object(resource: &GroupResource, name: &str, code: u16, reason: Reason, message: String) -> Self {
        Self::failure(code, reason, message).with_details(Details {
            group: resource.group.clone(),
            kind: resource.resource.clone(),
            name: name.to_owned(),
            ..Details::default()
        })
    }

    /// 404: there is no such object.
    pub fn not_found(resource: &GroupResource, name: &str) -> Self {
        Self::for_object(resource, name, 404, Reason::NotFound, format!("{resource} {} not found", go::quote(name)))
    }

    /// 404: there is no such path.
    pub fn unknown_resource() -> Self {
        Self::failure(404, Reason::NotFound, "the server could not find the requested resource")
            .with_details(Details::default())
    }

    /// 409: an object of that name already exists.
    pub fn already_exists(resource: &GroupResource, name: &str) -> Self {
        Self::for_object(
            resource,
            name,
            409,
            Reason::AlreadyExists,
            format!("{resource} {} already exists", go::quote(name)),
        )
    }

    /// 409: no free name was found for an object with a `generateName`.
    pub fn generate_name_conflict(resource: &GroupResource, name: &str, retry_after_seconds: i32) -> Self {
        let message = format!(
            "{resource} {} already exists, the server was not able to generate a unique name for the object",
            go::quote(name)
        );
        Self::for_object(resource, name, 409, Reason::AlreadyExists, message).with_retry_after(retry_after_seconds)
    }

    /// 409: the request conflicts with the object's current state.
    pub fn conflict(resource: &GroupResource, name: &str, detail: impl fmt::Display) -> Self {
        let message = format!("Operation cannot be fulfilled on {resource} {}: {detail}", go::quote(name));
        Self::for_object(resource, name, 409, Reason::Conflict, message)
    }

    /// 409: other managers own fields that an apply sets.
    pub fn apply_conflict(causes: Vec<Cause>, message: impl Into<String>) -> Self {
        Self::failure(409, Reason::Conflict, message).with_details(Details { causes, ..Details::default() })
    }

    /// 422: the object failed validation. Of a very long list of errors, the rest is only counted.
    pub fn invalid(kind: &GroupVersionKind, name: &str, mut errors: ErrorList) -> Self {
        /// A body can have a million errors, which would take gigabytes to encode.
        const MAX_ERRORS: usize = 2_000;
        let omitted = errors.len().saturating_sub(MAX_ERRORS);
        errors.truncate(MAX_ERRORS);
        let summary = format!("{} {} is invalid", kind.group_kind(), go::quote(name));
        let message = match (errors.len(), omitted) {
            (0, _) => summary,
            (_, 0) => format!("{summary}: {}", field::aggregate(&errors)),
            _ => format!("{summary}: {}, and {omitted} more errors", field::aggregate(&errors)),
        };
        let causes = errors
            .iter()
            .map(|error| Cause {
                reason: error.error_type.reason().to_owned(),
                message: error.body(),
                field: error.field.clone(),
            })
            .collect();
        Self::failure(422, Reason::Invalid, message).with_details(Details {
            group: kind.group.clone(),
            kind: kind.kind.clone(),
            name: name.to_owned(),
            causes,
            ..Details::default()
        })
    }

    /// 422 without an explanation, as returned for a JSON patch that cannot be applied.
    pub(crate) fn unprocessable(details: Details) -> Self {
        Self::failure(422, Reason::Invalid, "the server rejected our request due to an error in our request")
            .with_details(details)
    }

    /// 400: the request is malformed.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::failure(400, Reason::BadRequest, message)
    }

    /// 401: the caller is not authenticated.
    pub fn unauthorized(message: impl Into<String>) -> Self {
        let message = message.into();
        Self::failure(401, Reason::Unauthorized, if message.is_empty() { "not authorized".to_owned() } else { message })
    }

    /// 403: the request is forbidden.
    pub fn forbidden(resource: &GroupResource, name: &str, detail: impl fmt::Display) -> Self {
        let message = match (resource.is_empty(), name) {
            (true, _) => format!("forbidden: {detail}"),
            (false, "") => format!("{resource} is forbidden: {detail}"),
            (false, name) => format!("{resource} {} is forbidden: {detail}", go::quote(name)),
        };
        Self::for_object(resource, name, 403, Reason::Forbidden, message)
    }

    /// 406: the client accepts none of the server's media types.
    pub fn not_acceptable<S: AsRef<str>>(accepted: impl IntoIterator<Item = S>) -> Self {
        let message = format!("only the following media types are accepted: {}", comma_separated(accepted));
        Self::failure(406, Reason::NotAcceptable, message)
    }

    /// 410: the requested version was compacted.
    pub fn expired(message: impl Into<String>) -> Self {
        Self::failure(410, Reason::Expired, message)
    }

    /// 413: the body is too large.
    pub fn request_entity_too_large(message: impl fmt::Display) -> Self {
        Self::failure(413, Reason::RequestEntityTooLarge, format!("Request entity too large: {message}"))
    }

    /// 415: the body's media type is not supported here.
    pub fn unsupported_media_type<S: AsRef<str>>(accepted: impl IntoIterator<Item = S>) -> Self {
        let message = format!(
            "the body of the request was in an unknown format - accepted media types include: {}",
            comma_separated(accepted)
        );
        Self::failure(415, Reason::UnsupportedMediaType, message)
    }

    /// 429: the client should retry later.
    pub fn too_many_requests(message: impl Into<String>, retry_after_seconds: i32) -> Self {
        Self::failure(429, Reason::TooManyRequests, message)
            .with_details(Details { retry_after_seconds, ..Details::default() })
    }

    /// 500: an internal error.
    pub fn internal(detail: impl fmt::Display) -> Self {
        let message = detail.to_string();
        Self::failure(500, Reason::InternalError, format!("Internal error occurred: {message}"))
            .with_details(Details { causes: vec![Cause { message, ..Cause::default() }], ..Details::default() })
    }

    /// 503: the service is unavailable.
    pub fn service_unavailable(message: impl Into<String>) -> Self {
        Self::failure(503, Reason::ServiceUnavailable, message)
    }

    /// 504: the request timed out.
    pub fn timeout(message: impl fmt::Display, retry_after_seconds: i32) -> Self {
        Self::failure(504, Reason::Timeout, format!("Timeout: {message}"))
            .with_details(Details { retry_after_seconds, ..Details::default() })
    }

    /// 504: the requested version is newer than any that this server has seen.
    pub fn too_large_resource_version(requested: u64, current: u64, retry_after_seconds: i32) -> Self {
        let mut status =
            Self::timeout(format!("Too large resource version: {requested}, current: {current}"), retry_after_seconds);
        if let Some(details) = &mut status.details {
            details.causes.push(Cause {
                reason: cause::RESOURCE_VERSION_TOO_LARGE.to_owned(),
                message: "Too large resource version".to_owned(),
                field: String::new(),
            });
        }
        status
    }
}

fn comma_separated<S: AsRef<str>>(names: impl IntoIterator<Item = S>) -> String {
    names.into_iter().map(|name| name.as_ref().to_owned()).collect::<Vec<_>>().join(", ")
}
