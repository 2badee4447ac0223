//! JSON Patch (RFC 6902), JSON Merge Patch (RFC 7386) and Kubernetes' strategic merge patch.
//!
//! A malformed patch fails with [`Error::PatchForm`](crate::Error::PatchForm) (400), and one that does not apply with
//! [`Error::PatchApply`](crate::Error::PatchApply) (422); see [`status`].

pub mod json;
pub mod merge;
pub mod strategic;

use crate::Error;
use crate::status::{Details, Status};

/// The response to a rejected patch.
pub fn status(error: &Error) -> Status {
    match error {
        Error::PatchForm(message) | Error::Json(message) => Status::bad_request(message.clone()),
        Error::PatchApply(_) | Error::PatchTest(_) => Status::unprocessable(Details::default()),
        Error::PatchTooLarge(message) => Status::request_entity_too_large(message),
        // Kubernetes returns these errors unclassified.
        other => Status::failure(500, crate::status::Reason::Unknown, other.to_string()),
    }
}
