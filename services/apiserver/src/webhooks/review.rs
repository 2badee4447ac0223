//! The checks that admission and conversion reviews share: a response must match its request.

use serde::Deserialize;
use trireme_machinery::go::quote;
use trireme_machinery::gvk::GroupVersionKind;

/// A review returned by a webhook.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Review<T> {
    api_version: Option<String>,
    kind: Option<String>,
    /// The webhook's response.
    pub(crate) response: Option<T>,
}

// === impl Review ===

impl<T> Review<T> {
    /// Rejects a review of another kind than the one sent.
    pub(crate) fn check_kind(&self, expected: &GroupVersionKind) -> Result<(), String> {
        let found = GroupVersionKind::from_api_version(
            self.api_version.as_deref().unwrap_or_default(),
            self.kind.as_deref().unwrap_or_default(),
        );
        if found == *expected { Ok(()) } else { Err(format!("expected webhook response of {expected}, got {found}")) }
    }
}

/// Rejects a response to a different request.
pub(crate) fn check_uid(expected: &str, found: Option<&str>) -> Result<(), String> {
    let found = found.unwrap_or_default();
    if found == expected {
        return Ok(());
    }
    Err(format!("expected response.uid={}, got {}", quote(expected), quote(found)))
}
