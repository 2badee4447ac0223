//! The API server's internal errors. Clients receive a `Status` instead (see [`Error::status`]).

use std::path::PathBuf;

use trireme_machinery::status::{Reason, Status, Termination};

/// etcd's error message, which Kubernetes passes on, for an object that is too large to store.
pub(crate) const TOO_LARGE: &str = "etcdserver: request is too large";

/// An error of this crate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The store did not respond in time. A write may or may not have committed.
    #[error("store request timed out: {0}")]
    StoreTimeout(String),
    /// The value is too large for the store.
    #[error("{TOO_LARGE}")]
    TooLarge,
    /// The store rejected the request.
    #[error("store rejected the request: {:?}: {}", .0.code(), .0.message())]
    Rejected(#[source] Box<tonic::Status>),
    /// A store server's address is invalid.
    #[error("--etcd-servers {url}: {source}")]
    StoreUrl {
        /// The configured URL.
        url: String,
        /// The underlying error.
        source: tonic::transport::Error,
    },
    /// The store ended a watch with an error.
    #[error("store watch failed: {0}")]
    Watch(#[source] Box<tonic::Status>),
    /// The store cancelled a watch for this reason.
    #[error("the store cancelled the watch: {0}")]
    WatchCancelled(String),
    /// The store ended a watch without a reason.
    #[error("the store's watch ended")]
    WatchEnded,
    /// A transaction failed although its comparisons hold.
    #[error("transaction failed although its comparisons hold")]
    UnexplainedTxnFailure,
    /// The bus can't be used.
    #[error("bus error: {0}")]
    Bus(#[from] trireme_bus::Error),
    /// The requested revision has been compacted.
    #[error("the required revision has been compacted")]
    Compacted,
    /// The requested revision does not exist yet.
    #[error("the required revision is a future revision")]
    FutureRevision,
    /// The store is out of space.
    #[error("store database space exceeded")]
    NoSpace,
    /// A stored value cannot be read, or a value to be stored cannot be encrypted.
    #[error("stored value of {key}: {source}")]
    StoredValue {
        /// The key.
        key: String,
        /// The underlying error.
        source: ValueError,
    },
    /// A read would include an object that was unreadable when the cache received it.
    #[error("stored value of {key}: {reason}")]
    Unreadable {
        /// The key.
        key: String,
        /// The error reported at that time.
        reason: String,
    },
    /// A configuration file cannot be read.
    #[error("{path}: {source}", path = path.display())]
    ReadConfig {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// A configuration file is invalid.
    #[error("{path}: {reason}", path = path.display())]
    InvalidConfig {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// A flag is invalid.
    #[error("{0}")]
    InvalidFlag(String),
    /// The registry lacks a kind that the server itself needs.
    #[error("no kind is registered for {0}")]
    MissingKind(String),
    /// The kubelet client cannot be set up.
    #[error("failed to configure the kubelet client's TLS: {0}")]
    KubeletTls(#[source] trireme_service::Error),
    /// An error from the host or the shared service runtime.
    #[error(transparent)]
    Service(#[from] trireme_service::Error),
    /// A part of the server has stopped.
    #[error("{0} has stopped")]
    Stopped(&'static str),
}

/// An error in a stored value.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValueError {
    /// It is not valid JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// It exceeds this server's nesting limit, so an upstream API server wrote it.
    #[error("exceeded max depth")]
    TooDeep,
    /// It is not valid protobuf.
    #[error(transparent)]
    Protobuf(#[from] trireme_machinery::Error),
    /// Its kind does not match its key.
    #[error("unexpected kind {kind} ({api_version})")]
    KindMismatch {
        /// Its kind.
        kind: String,
        /// Its API version.
        api_version: String,
    },
    /// It does not match its kind's schema.
    #[error("{0}")]
    SchemaMismatch(#[source] Box<Status>),
    /// It is encrypted, and no provider can decrypt it.
    #[error("value is encrypted with a key that is not configured")]
    NoProvider,
    /// It should be encrypted, but is not.
    #[error("no matching prefix found: value is not encrypted and the identity provider is not configured")]
    NotEncrypted,
    /// It is encrypted with a key that the KMS plugin has not provided.
    #[error("failed to decrypt DEK: the KMS plugin has not returned it")]
    DekUnavailable,
    /// A KMS plugin error prevents encryption or decryption.
    #[error("{0}")]
    Kms(String),
    /// It cannot be encrypted.
    #[error("failed to encrypt value")]
    Unencryptable,
}

// === impl Error ===

impl Error {
    /// The Status returned to the client.
    pub(crate) fn status(&self) -> Status {
        match self {
            Self::StoreTimeout(reason) => {
                tracing::debug!(%reason, "store request timed out");
                timed_out()
            }
            Self::Compacted => Status::expired("The resourceVersion for the provided list is too old."),
            Self::TooLarge => Status::failure(500, Reason::Unknown, TOO_LARGE),
            other => Status::internal(other),
        }
    }
}

/// The Status for a request that timed out.
pub(crate) fn timed_out() -> Status {
    Status::timeout("request did not complete within requested timeout - context deadline exceeded", 0)
        .terminated_by(Termination::Deadline)
}

/// The error for a request whose handler has panicked.
pub(crate) fn panicked() -> Status {
    Status::internal("This request caused apiserver to panic. Look in the logs for details.")
        .terminated_by(Termination::Panic)
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        error.status()
    }
}
