//! The recent changes and Events of all objects.

use serde::{Deserialize, Serialize};

use crate::{Change, Event};

/// The resource of [`Timeline`].
pub const TIMELINES: &str = "timelines";
/// The name of the only [`Timeline`].
pub const TIMELINE: &str = "recent";

/// The changes, other than of a status, and the Events that the caller may see.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Timeline {
    /// Newest first.
    pub entries: Vec<Entry>,
    /// The `after` parameter that returns only later entries.
    pub latest: i64,
    /// The `continue` parameter that returns earlier entries, if there may be any.
    #[serde(default, rename = "continue", skip_serializing_if = "Option::is_none")]
    pub continue_token: Option<i64>,
}

/// A change or an Event.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Entry {
    /// Orders the entries.
    pub seq: i64,
    /// The object's resource, as in `deployments.apps`; for an Event, the object's kind.
    pub resource: String,
    /// The object's namespace, or the Event's.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// Present for a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
    /// Present for an Event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<Event>,
}
