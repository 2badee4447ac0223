//! Errors that upstream's plugins return without a Status, which clients see as 500.

use std::fmt::Display;

use trireme_machinery::status::{Reason, Status};

/// Builds an unclassified error.
pub(super) fn unclassified_error(reason: impl Display) -> Status {
    Status::failure(500, Reason::Unknown, reason.to_string())
}
