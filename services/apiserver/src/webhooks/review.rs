//! The checks that admission and conversion reviews share: a response must match its request.

use serde::Deserialize;
use trireme_machinery::go::quote;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::status::{Details, Reason, Status};

/// A review returned by a webhook.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Review<T> {
    api_version: Option<String>,
    kind: Option<String>,
    /// The webhook's response.
    pub(crate) response: Option<T>,
}

/// A `Status` that a webhook wrote. Unlike [`Status`], it holds any code that Go's type does.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ReviewResult {
    /// `Success` or `Failure`.
    pub(crate) status: String,
    /// The human-readable message.
    pub(crate) message: String,
    reason: Reason,
    details: Option<Box<Details>>,
    code: i32,
}

impl From<ReviewResult> for Status {
    fn from(result: ReviewResult) -> Self {
        // A number that cannot be an HTTP code counts as none.
        let mut status = Self::failure(u16::try_from(result.code).unwrap_or(0), result.reason, result.message);
        status.status = result.status;
        status.details = result.details;
        status
    }
}

// === impl Review ===

impl<T> Review<T> {
    /// Rejects a review of another kind than the one sent.
    pub(crate) fn check_kind(&self, expected: &GroupVersionKind) -> Result<(), String> {
        let found = GroupVersionKind::from_api_version(
            self.api_version.as_deref().unwrap_or_default(),
            self.kind.as_deref().unwrap_or_default(),
        );
        if found == *expected { Ok(()) } else { Err(kind_mismatch(expected, &found)) }
    }
}

/// The error for a response of another kind than the one sent.
pub(super) fn kind_mismatch(expected: &GroupVersionKind, found: &GroupVersionKind) -> String {
    format!("expected webhook response of {expected}, got {found}")
}

/// Rejects a response to a different request.
pub(crate) fn check_uid(expected: &str, found: Option<&str>) -> Result<(), String> {
    let found = found.unwrap_or_default();
    if found == expected {
        return Ok(());
    }
    Err(format!("expected response.uid={}, got {}", quote(expected), quote(found)))
}
