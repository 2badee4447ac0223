//! Errors of the shared service runtime.

use std::path::PathBuf;

/// A startup or runtime error, with the details needed to fix it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A required file cannot be read.
    #[error("{path}: {source}", path = path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// A file's contents are invalid.
    #[error("{path}: {reason}", path = path.display())]
    Content {
        /// The file; `<inline>` for data that came with a configuration.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// A certificate was rejected.
    #[error("certificate: {0}")]
    Certificate(String),
    /// The TLS library rejected the configuration.
    #[error("TLS: {0}")]
    Tls(#[from] rustls::Error),
    /// An address cannot be bound.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: String,
        /// The I/O error.
        source: std::io::Error,
    },
    /// An address is malformed.
    #[error("address {address:?}: {reason}")]
    Address {
        /// The address as given.
        address: String,
        /// What is wrong with it.
        reason: String,
    },
    /// Telemetry cannot be set up.
    #[error(transparent)]
    Telemetry(#[from] trireme_telemetry::Error),
    /// The runtime cannot be created.
    #[error("runtime: {0}")]
    Runtime(std::io::Error),
}
