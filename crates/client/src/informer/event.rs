//! The changes that subscribers receive.

use std::sync::Arc;

use trireme_telemetry::Cause;

/// A change of an object.
#[derive(Debug)]
pub enum Change<K: ?Sized> {
    /// It entered the selection.
    Added(Arc<K>),
    /// It changed.
    Updated {
        /// The previous state.
        old: Arc<K>,
        /// The current state.
        new: Arc<K>,
    },
    /// It was deleted or left the selection. This is its last state.
    Deleted(Arc<K>),
}

impl<K: ?Sized> Clone for Change<K> {
    fn clone(&self) -> Self {
        match self {
            Self::Added(object) => Self::Added(object.clone()),
            Self::Updated { old, new } => Self::Updated { old: old.clone(), new: new.clone() },
            Self::Deleted(object) => Self::Deleted(object.clone()),
        }
    }
}

impl<K: ?Sized> Change<K> {
    /// The newest state of the object.
    #[must_use]
    pub fn object(&self) -> &Arc<K> {
        match self {
            Change::Added(object) | Change::Deleted(object) | Change::Updated { new: object, .. } => object,
        }
    }
}

/// A change and its cause.
#[derive(Debug)]
pub struct Event<K: ?Sized> {
    /// The change.
    pub change: Change<K>,
    /// The trace context of the write. It is empty if unknown, as for a deletion found by a relist.
    pub cause: Cause,
    /// The revision of the write.
    pub revision: i64,
    /// Whether the object already existed at the subscription or the first list.
    pub initial: bool,
}

impl<K: ?Sized> Clone for Event<K> {
    fn clone(&self) -> Self {
        Self { change: self.change.clone(), ..*self }
    }
}
