//! Reasons of [`Cause`](super::Cause)s that are not field errors.

/// An apply conflicts with the field manager that owns a field.
pub const FIELD_MANAGER_CONFLICT: &str = "FieldManagerConflict";
/// The server's response was not a Status.
pub const UNEXPECTED_SERVER_RESPONSE: &str = "UnexpectedServerResponse";
/// The requested version has not been reached yet.
pub const RESOURCE_VERSION_TOO_LARGE: &str = "ResourceVersionTooLarge";
/// The namespace is being deleted.
pub const NAMESPACE_TERMINATING: &str = "NamespaceTerminating";
/// A disruption budget forbids the eviction.
pub const DISRUPTION_BUDGET: &str = "DisruptionBudget";
/// The writer's shard lease is not the current one (Trireme-specific).
pub const LEASE_LOST: &str = "ClaimLost";
/// Another API server serves the group version, which is available only over REST (Trireme-specific).
pub const SERVED_ELSEWHERE: &str = "ServedElsewhere";
