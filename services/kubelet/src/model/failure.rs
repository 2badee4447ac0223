//! Why a container could not be started.

use std::time::Duration;

/// The reason and message of a container's waiting state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StartFailure {
    /// `ImagePullBackOff`, `CreateContainerConfigError`, `CrashLoopBackOff`, …
    pub(crate) reason: String,
    /// The human-readable details.
    pub(crate) message: String,
}

/// A failed attempt to start a container.
#[derive(Debug)]
pub(crate) struct StartError {
    /// What the container's status reports.
    pub(crate) failure: StartFailure,
    /// How long to wait before the next attempt.
    pub(crate) retry: Duration,
}
