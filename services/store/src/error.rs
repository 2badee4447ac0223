//! etcd's error codes and messages, which clients match on.
use std::io;
use std::path::Path;
use std::sync::Arc;

use tonic::{Code, Status};
use trireme_service::actor::ActorError;

/// An error's source. It is shared, since one error is returned to all waiters.
type Source = Arc<dyn std::error::Error + Send + Sync>;

/// A store error. Those with a [number](Error::number) can result from applying a command, and are sent between
/// members.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "each variant is its message")]
pub enum Error {
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    #[error("etcdserver: key not found")]
    KeyNotFound,
    #[error("etcdserver: value is provided")]
    ValueProvided,
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    #[error("etcdserver: too many operations in txn request")]
    TooManyOps,
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    #[error("etcdserver: invalid sort option")]
    InvalidSortOption,
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    #[error("etcdserver: mvcc: database space exceeded")]
    NoSpace,
    #[error("etcdserver: corrupt cluster")]
    CorruptCluster,
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    #[error("etcdserver: too large lease TTL")]
    LeaseTtlTooLarge,
    #[error("etcdserver: request is too large")]
    RequestTooLarge,
    #[error("grpc: received message larger than max ({0} vs. {1})")]
    MessageTooLarge(usize, usize),
    #[error("etcdserver: too many requests")]
    TooManyRequests,
    #[error("etcdserver: member not found")]
    MemberNotFound,
    #[error("etcdserver: given member URLs are invalid")]
    MemberBadUrls,
    #[error("etcdserver: member ID already exist")]
    MemberExists,
    #[error("etcdserver: Peer URLs already exists")]
    PeerUrlExists,
    #[error("etcdserver: re-configuration failed due to not enough started members")]
    NotEnoughStartedMembers,
    #[error("etcdserver: can only promote a learner member")]
    NotLearner,
    #[error("etcdserver: can only promote a learner member which is in sync with leader")]
    LearnerNotReady,
    #[error("etcdserver: too many learner members in cluster")]
    TooManyLearners,
    #[error("etcdserver: unhealthy cluster")]
    Unhealthy,
    #[error("etcdserver: not capable")]
    NotCapable,
    #[error("etcdserver: the member has been permanently removed from the cluster")]
    Removed,
    #[error("etcdserver: bad leader transferee")]
    BadTransferee,
    #[error("etcdserver: no leader")]
    NoLeader,
    #[error("etcdserver: not leader")]
    NotLeader,
    #[error("etcdserver: leader changed")]
    LeaderChanged,
    #[error("etcdserver: server stopped")]
    Stopped,
    #[error("etcdserver: request timed out")]
    TimedOut,
    #[error("etcdserver: request timed out, possibly due to previous leader failure")]
    LeaderFailed,
    #[error("etcdserver: request timed out, leader transfer took too long")]
    TransferTimedOut,
    #[error("etcdserver: cluster ID mismatch")]
    ClusterMismatch,
    /// An etcd method that does not apply to this store.
    #[error("{0}")]
    Unsupported(&'static str),
    /// A file in the data directory is corrupt or belongs to something else.
    #[error("{path}: {reason}")]
    Data {
        /// The file.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// A file was written by a later version of the store.
    #[error("unsupported format {0}: written by a later version")]
    UnknownFormat(u32),
    /// Inconsistent flags.
    #[error("{0}")]
    Config(String),
    /// A file in the data directory is unusable: the disk failed, permission is denied, or another process holds it.
    #[error("{path}: {source}")]
    File {
        /// The file.
        path: String,
        /// The OS error.
        source: Arc<io::Error>,
    },
    /// A disk or socket failed.
    #[error("{0}")]
    Io(#[source] Arc<io::Error>),
    /// The data read differs from the data written, because of a faulty disk or writer. Becomes [`Error::Data`] where
    /// the file is known.
    #[error("{0}")]
    Corrupt(String),
    /// A message could not be decoded.
    #[error("failed to decode {what}: {source}")]
    Decode {
        /// The kind of message.
        what: String,
        /// The decoding error.
        source: prost::DecodeError,
    },
    /// The Raft library rejected an operation or has stopped.
    #[error("{what}: {source}")]
    Raft {
        /// The operation.
        what: &'static str,
        /// The library's error.
        source: Source,
    },
    /// Another member returned an error or was unreachable.
    #[error("{}", .0.message())]
    Member(#[source] Arc<Status>),
    /// Another member or an internal component returned an unexpected response.
    #[error("{0}")]
    Protocol(String),
    /// An essential task of this member has exited.
    #[error("{0}")]
    Ended(String),
}

/// The store's results.
pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The errors that applying a command or a membership change can return, indexed by their wire number. Append only.
const WIRE_ERRORS: [Error; 17] = [
    Error::EmptyKey,
    Error::KeyNotFound,
    Error::Compacted,
    Error::FutureRevision,
    Error::NoSpace,
    Error::LeaseNotFound,
    Error::LeaseExists,
    Error::LeaseTtlTooLarge,
    Error::CorruptCluster,
    Error::MemberNotFound,
    Error::MemberExists,
    Error::PeerUrlExists,
    Error::NotEnoughStartedMembers,
    Error::NotLearner,
    Error::LearnerNotReady,
    Error::TooManyLearners,
    Error::Unhealthy,
];

impl Error {
    /// The error's wire number, or -1 if it is never sent between members. 0 is reserved for no error.
    pub(crate) fn number(&self) -> i32 {
        WIRE_ERRORS.iter().position(|e| e == self).map_or(-1, |i| i as i32 + 1)
    }

    /// Returns the error for a non-zero number.
    pub(crate) fn from_number(number: i32) -> Self {
        let index = usize::try_from(number - 1).unwrap_or(usize::MAX);
        WIRE_ERRORS
            .get(index)
            .cloned()
            .unwrap_or_else(|| Error::Protocol(format!("unknown error {number} from a member")))
    }

    /// The file `path` is corrupt or belongs to something else.
    pub(crate) fn invalid_data(path: &Path, reason: impl ToString) -> Self {
        Error::Data { path: path.display().to_string(), reason: reason.to_string() }
    }

    /// The file `path` cannot be used.
    pub(crate) fn file(path: &Path, source: io::Error) -> Self {
        Error::File { path: path.display().to_string(), source: Arc::new(source) }
    }

    /// Attaches the path of the file being read. Corruption and I/O errors remain distinct.
    pub(crate) fn with_path(self, path: &Path) -> Self {
        match self {
            Error::Io(source) => Error::File { path: path.display().to_string(), source },
            other => Error::invalid_data(path, other),
        }
    }

    /// Wraps a decoding error; `context` names the kind of message.
    pub(crate) fn decode(context: impl Into<String>) -> impl FnOnce(prost::DecodeError) -> Self {
        let context = context.into();
        move |source| Error::Decode { what: context, source }
    }

    /// Wraps a Raft error; `context` names the operation.
    pub(crate) fn raft<E>(context: &'static str) -> impl FnOnce(E) -> Self
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        move |source| Error::Raft { what: context, source: Arc::new(source) }
    }

    fn code(&self) -> Code {
        match self {
            Error::EmptyKey
            | Error::KeyNotFound
            | Error::ValueProvided
            | Error::LeaseProvided
            | Error::TooManyOps
            | Error::DuplicateKey
            | Error::InvalidSortOption
            | Error::RequestTooLarge
            | Error::MemberBadUrls => Code::InvalidArgument,
            Error::Compacted | Error::FutureRevision | Error::LeaseTtlTooLarge => Code::OutOfRange,
            Error::NoSpace | Error::TooManyRequests | Error::MessageTooLarge(..) => Code::ResourceExhausted,
            Error::LeaseNotFound | Error::MemberNotFound => Code::NotFound,
            Error::LeaseExists
            | Error::BadTransferee
            | Error::NotLeader
            | Error::ClusterMismatch
            | Error::MemberExists
            | Error::PeerUrlExists
            | Error::NotEnoughStartedMembers
            | Error::NotLearner
            | Error::LearnerNotReady
            | Error::TooManyLearners
            | Error::NotCapable
            | Error::Removed => Code::FailedPrecondition,
            Error::NoLeader
            | Error::Unhealthy
            | Error::LeaderChanged
            | Error::Stopped
            | Error::TimedOut
            | Error::LeaderFailed
            | Error::TransferTimedOut => Code::Unavailable,
            Error::CorruptCluster | Error::Data { .. } | Error::Corrupt(_) | Error::Decode { .. } => Code::DataLoss,
            Error::Unsupported(_) => Code::Unimplemented,
            Error::Config(_)
            | Error::UnknownFormat(_)
            | Error::File { .. }
            | Error::Io(_)
            | Error::Raft { .. }
            | Error::Member(_)
            | Error::Protocol(_)
            | Error::Ended(_) => Code::Internal,
        }
    }
}

/// Two errors are equal if clients cannot distinguish them.
impl PartialEq for Error {
    fn eq(&self, other: &Self) -> bool {
        self.code() == other.code() && self.to_string() == other.to_string()
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        Status::new(error.code(), error.to_string())
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Error::Io(Arc::new(error))
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Error::Member(Arc::new(status))
    }
}

impl From<ActorError> for Error {
    fn from(error: ActorError) -> Self {
        match error {
            ActorError::Stopped => Error::Stopped,
            // Clients retry these.
            ActorError::Full => Error::TooManyRequests,
            ActorError::Restarted | ActorError::Restarting => Error::TimedOut,
        }
    }
}

/// A blocking task did not complete.
impl From<tokio::task::JoinError> for Error {
    fn from(error: tokio::task::JoinError) -> Self {
        Error::Io(Arc::new(error.into()))
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error as _;

    use super::*;

    #[test]
    fn io_errors_are_distinguished_from_corruption() {
        let path = Path::new("/data/snap/1.snap");
        let io_error = Error::from(io::Error::from_raw_os_error(5)).with_path(path);
        assert!(matches!(&io_error, Error::File { source, .. } if source.raw_os_error() == Some(5)), "{io_error:?}");
        assert!(io_error.source().is_some() && io_error.to_string().starts_with("/data/snap/1.snap: "), "{io_error}");
        let corrupt = Error::Corrupt("a checksum differs".into()).with_path(path);
        assert!(matches!(corrupt, Error::Data { .. }), "{corrupt:?}");
        assert_ne!(Status::from(corrupt).code(), Status::from(io_error).code());
    }

    #[test]
    fn error_numbers_round_trip() {
        for error in WIRE_ERRORS {
            assert_eq!(Error::from_number(error.number()), error);
        }
        assert_eq!(Error::NotLeader.number(), -1);
    }
}
