//! The trait that a controller implements.

use std::time::Duration;

use crate::error::Error;
use crate::key::ObjectKey;

/// When to reconcile the key next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// At its next change.
    Done,
    /// After this time, or at its next change.
    RequeueAfter(Duration),
}

/// A failed reconciliation. The key is retried with backoff.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// A call failed.
    #[error(transparent)]
    Call(#[from] Error),
    /// Any other failure.
    #[error("{0}")]
    Other(String),
}

impl ReconcileError {
    /// An error from a message.
    pub fn other(message: impl std::fmt::Display) -> Self {
        ReconcileError::Other(message.to_string())
    }
}

/// Drives the cluster towards an object's desired state. It must be level-triggered and idempotent.
#[async_trait::async_trait]
pub trait Reconciler: Send + Sync + 'static {
    /// Reconciles one key.
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError>;
}
