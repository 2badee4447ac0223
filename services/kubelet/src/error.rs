//! The kubelet's error type.

use std::path::{Path, PathBuf};
use trireme_service::actor::ActorError;

/// An error of the kubelet. Messages end up in events and container statuses, so they are written for users.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// A flag or the configuration file is invalid.
    #[error("{0}")]
    Config(String),
    /// The runtime's endpoint is unreachable, or does not serve CRI v1.
    #[error(
        "no usable container runtime at {endpoint}: {reason}. The kubelet needs a runtime that serves CRI v1 there \
         (containerd 1.6 or newer, CRI-O 1.26 or newer); start it or specify its socket with --container-runtime-endpoint"
    )]
    Runtime {
        /// The endpoint as it was configured.
        endpoint: String,
        /// The cause.
        reason: String,
        /// Whether the error is permanent (for example, the server responded but lacks CRI v1), so it is not retried.
        is_permanent: bool,
    },
    /// A CRI call failed.
    #[error("{}", .status.message())]
    Cri {
        /// Name of the call.
        call: &'static str,
        /// The runtime's response.
        status: Box<tonic::Status>,
    },
    /// An operation on a file or directory failed.
    #[error("{action} {path}: {source}")]
    Io {
        /// The operation.
        action: &'static str,
        /// Its target.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The API server has no such object.
    #[error("{0}")]
    NotFound(String),
    /// The object changed since it was read.
    #[error("{0}")]
    Conflict(String),
    /// The object was deleted, and another one has its name now.
    #[error("{0}")]
    Replaced(String),
    /// An object with that name already exists.
    #[error("{0}")]
    Exists(String),
    /// The API server rejected the request; a retry would not help.
    #[error("{0}")]
    Refused(String),
    /// The API server is busy, or could not be reached.
    #[error("{0}")]
    Api(String),
    /// Something that a Pod needs cannot be done on this node.
    #[error("{0}")]
    Pod(String),
    /// A step of mounting a volume failed.
    #[error("MountVolume.{step} failed for volume \"{volume}\" : {cause}")]
    Mount { step: &'static str, volume: String, cause: Box<Error> },
    /// The node has no room to attach another volume. The Pod is rejected, so that a controller replaces it elsewhere.
    #[error("Node has reached its volume attachment limit, rejecting pod")]
    AttachLimit,
    /// The work was cancelled because the Pod or the kubelet is stopping.
    #[error("context canceled")]
    Cancelled,
}

/// Results of this crate.
pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// An error of the file system.
    pub(crate) fn io(action: &'static str, path: impl AsRef<Path>, source: std::io::Error) -> Self {
        Self::Io { action, path: path.as_ref().to_owned(), source }
    }

    /// Converts the failure to reach the actor `name`.
    pub(crate) fn unavailable(name: &'static str) -> impl Fn(ActorError) -> Self {
        move |error| Self::Pod(format!("{name}: {error}"))
    }

    /// The message with the gRPC status code, as upstream's events show it.
    pub(crate) fn message_with_code(&self) -> String {
        match self {
            Self::Cri { status, .. } => {
                let code = match status.code() {
                    tonic::Code::Cancelled => "Canceled".to_owned(),
                    code => format!("{code:?}"),
                };
                format!("rpc error: code = {code} desc = {}", status.message())
            }
            other => other.to_string(),
        }
    }

    /// Whether the runtime or the API server reported that the object does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        match self {
            Self::Cri { status, .. } => status.code() == tonic::Code::NotFound,
            Self::NotFound(_) => true,
            _ => false,
        }
    }
}
