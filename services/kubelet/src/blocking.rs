//! File, mount and cgroup calls, kept off the actor threads.

use crate::error::{Error, Result};

/// Runs `work` on a thread that may block. It runs to completion even if the returned future is dropped.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let joined = trireme_service::tasks::blocking(work).await;
    joined.unwrap_or_else(|error| Err(Error::Pod(format!("background task failed: {error}"))))
}
