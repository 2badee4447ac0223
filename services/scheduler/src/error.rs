//! Startup errors.

/// Startup errors.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The client configuration is invalid.
    #[error(transparent)]
    Client(#[from] trireme_client::Error),
    /// The health and metrics endpoints cannot be served.
    #[error(transparent)]
    Service(#[from] trireme_service::Error),
}
