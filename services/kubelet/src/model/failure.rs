//! Why a container could not be started.

use std::time::Duration;

/// The reason and message of a container's waiting state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartFailure {
    /// `ImagePullBackOff`, `CreateContainerConfigError`, `CrashLoopBackOff`, …
    pub reason: String,
    /// The human-readable details.
    pub message: String,
}

/// A failed attempt to start a container.
#[derive(Debug)]
pub struct StartError {
    /// What the container's status reports.
    pub failure: StartFailure,
    /// How long to wait before the next attempt.
    pub retry: Duration,
}
