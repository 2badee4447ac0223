//! Errors of the bus.

/// A bus error. An unreachable server is not an error: the bus delivers nothing until it reconnects.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The server's address or credentials are invalid.
    #[error("NATS {address:?}: {reason}")]
    Nats {
        /// The configured address, without credentials.
        address: String,
        /// Why it is invalid.
        reason: String,
    },
    /// The client's task has exited, because the process is shutting down.
    #[error("the bus is closed")]
    Closed,
}
