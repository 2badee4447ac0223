//! Errors of API calls.

use std::sync::Arc;

use trireme_machinery::status::{Status, cause};

/// The source of an error. It is shared, since one error may go to many waiters.
pub(crate) type Source = Arc<dyn std::error::Error + Send + Sync>;

/// An error or a message that can become a [`Source`].
type IntoSource = Box<dyn std::error::Error + Send + Sync>;

/// The error of every call of this crate.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The API server responded with a Status.
    #[error("{0}")]
    Api(Box<Status>),
    /// The connection failed or broke before the response. The outcome of a write is unknown.
    #[error("cannot reach {endpoint}: {}", error_chain(.source))]
    Unreachable {
        /// The server's address.
        endpoint: String,
        /// The transport's error.
        source: Source,
    },
    /// A stream ended unexpectedly.
    #[error("the watch stream ended: {}", error_chain(.0))]
    Disconnected(#[source] Source),
    /// A response could not be decoded.
    #[error("cannot read {what}: {source}")]
    Decode {
        /// A description of the content that was being decoded.
        what: String,
        /// The underlying error.
        source: Source,
    },
    /// A request could not be encoded.
    #[error("cannot write {what}: {source}")]
    Encode {
        /// What was being encoded.
        what: String,
        /// The underlying error.
        source: Source,
    },
    /// The configuration (kubeconfig, certificates, flags) cannot be used.
    #[error("{0}")]
    Config(String),
    /// The shard lease was lost, so the request was not sent.
    #[error("shard lease {0} is no longer held")]
    LeaseLost(String),
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Error::Api(Box::new(status))
    }
}

impl Error {
    /// The API server's Status, if it responded.
    #[must_use]
    pub fn status(&self) -> Option<&Status> {
        match self {
            Error::Api(status) => Some(status),
            _ => None,
        }
    }

    /// The HTTP status code, if the server responded.
    #[must_use]
    pub fn code(&self) -> Option<u16> {
        self.status().map(Status::code)
    }

    /// The object does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.status().is_some_and(Status::is_not_found)
    }

    /// An object of that name exists.
    #[must_use]
    pub fn is_already_exists(&self) -> bool {
        self.status().is_some_and(Status::is_already_exists)
    }

    /// The object changed since it was read, or a precondition does not hold.
    #[must_use]
    pub fn is_conflict(&self) -> bool {
        self.status().is_some_and(Status::is_conflict)
    }

    /// The object is invalid.
    #[must_use]
    pub fn is_invalid(&self) -> bool {
        self.status().is_some_and(Status::is_invalid)
    }

    /// The caller is not authorized.
    #[must_use]
    pub fn is_forbidden(&self) -> bool {
        self.status().is_some_and(Status::is_forbidden)
    }

    /// The requested resourceVersion has been compacted, so the caller must list again.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        self.status().is_some_and(Status::is_gone)
    }

    /// The request was throttled, or a disruption budget blocks an eviction.
    #[must_use]
    pub fn is_too_many_requests(&self) -> bool {
        self.status().is_some_and(Status::is_too_many_requests)
    }

    /// The namespace is being deleted, so nothing can be created in it.
    #[must_use]
    pub fn is_namespace_terminating(&self) -> bool {
        self.has_cause(cause::NAMESPACE_TERMINATING)
    }

    /// The write was fenced off, because its shard lease is lost.
    #[must_use]
    pub fn is_lease_lost(&self) -> bool {
        matches!(self, Error::LeaseLost(_)) || self.has_cause(cause::LEASE_LOST)
    }

    /// Whether the Status has this cause.
    #[must_use]
    pub fn has_cause(&self, cause: &str) -> bool {
        self.status().is_some_and(|s| s.has_cause(cause))
    }

    /// The write may or may not have happened. Repeat the same request until that is known.
    #[must_use]
    pub fn is_outcome_unknown(&self) -> bool {
        self.has_no_response() || self.code().is_some_and(|code| matches!(code, 500 | 502 | 503 | 504))
    }

    /// There was no response, so only a read can show what happened.
    #[must_use]
    pub fn has_no_response(&self) -> bool {
        matches!(self, Error::Unreachable { .. } | Error::Disconnected(_))
    }

    /// A stream ended unexpectedly.
    pub fn disconnected(source: impl Into<IntoSource>) -> Self {
        Error::Disconnected(source.into().into())
    }

    pub(crate) fn decode(subject: impl Into<String>, source: impl Into<IntoSource>) -> Self {
        Error::Decode { what: subject.into(), source: source.into().into() }
    }

    pub(crate) fn encode(subject: impl Into<String>, source: impl Into<IntoSource>) -> Self {
        Error::Encode { what: subject.into(), source: source.into().into() }
    }

    pub(crate) fn unreachable(endpoint: impl Into<String>, source: impl Into<IntoSource>) -> Self {
        Error::Unreachable { endpoint: endpoint.into(), source: source.into().into() }
    }
}

/// Formats an error with its sources, since a transport's own message says little ("client error").
pub(crate) fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::error::Error as _;
    use std::io;

    use super::*;

    #[test]
    fn errors_keep_their_source() {
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        let error = Error::unreachable("https://x", refused);
        let source = error.source().unwrap().downcast_ref::<Source>().unwrap();
        assert_eq!(source.downcast_ref::<io::Error>().unwrap().kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(error.to_string(), "cannot reach https://x: connection refused");
        assert_eq!(Error::decode("a list", "no list").to_string(), "cannot read a list: no list");
    }
}
