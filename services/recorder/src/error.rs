//! Errors of recording. All of them are retried.

use trireme_machinery::status::Status;
use trireme_service::actor::ActorError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the database is unavailable: {0}")]
    Database(#[from] sqlx::Error),
    #[error("failed to read the change feed: {0}")]
    Feed(#[from] trireme_client::Error),
    #[error("another recorder moved the cursor")]
    CursorMoved,
    #[error(transparent)]
    Actor(#[from] ActorError),
}

impl From<Error> for Status {
    /// The cause may name the database's host and user, so it goes to the log rather than to the caller.
    fn from(error: Error) -> Self {
        tracing::warn!(%error, "failed to serve a request");
        Status::service_unavailable("the recorder's database is unavailable")
    }
}
