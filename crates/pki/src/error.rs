//! Errors of generating and loading keys and certificates.

use std::path::PathBuf;

/// An error of this crate.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file could not be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The OS error.
        source: std::io::Error,
    },
    /// A certificate could not be created or signed.
    #[error("certificate of {name}: {source}")]
    Certificate {
        /// The certificate's name.
        name: String,
        /// The library's error.
        source: rcgen::Error,
    },
    /// A certificate signing request cannot be signed.
    #[error("certificate signing request: {0}")]
    Request(String),
    /// A file holds no certificate that can be read.
    #[error("{}: not a certificate: {reason}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The parser's error.
        reason: String,
    },
}

impl Error {
    pub(crate) fn file(path: &std::path::Path, source: std::io::Error) -> Self {
        Self::File { path: path.to_owned(), source }
    }

    pub(crate) fn certificate(name: &str, source: rcgen::Error) -> Self {
        Self::Certificate { name: name.to_owned(), source }
    }
}
