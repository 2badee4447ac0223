//! The selectors of a list or watch, and how an event affects the set of objects that they select.

use std::sync::Arc;

use trireme_kinds::Kind;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::shard::{self, Identity};
use trireme_machinery::{fields, labels};

use super::{Event, NODE_NAME};
use crate::types::Stored;

/// A selection of one kind's objects.
#[derive(Debug, Clone)]
pub(crate) struct Selection {
    /// The key prefix.
    pub(crate) prefix: String,
    /// The key of the only object that can match.
    pub(crate) key: Option<String>,
    /// The label selector.
    pub(crate) labels: labels::Selector,
    /// The field selector.
    pub(crate) fields: fields::Selector,
    /// The shard selector; `None` selects all shards.
    pub(crate) shards: Option<Shards>,
    /// The kind in the requested version, if its selectable fields differ from the storage version's.
    pub(crate) requested_kind: Option<Arc<Kind>>,
}

/// The objects of one resource whose hashes are in some ranges.
#[derive(Debug, Clone)]
pub(crate) struct Shards {
    /// The resource, which determines what part of an object is hashed.
    pub(crate) resource: GroupResource,
    /// The ranges.
    pub(crate) selector: shard::Selector,
}

/// How an event affects a selection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// The object matches now and did not before.
    Added,
    /// The object matched before and still does.
    Modified,
    /// The object no longer matches.
    Deleted,
}

// === impl Selection ===

impl Selection {
    /// Selects every object under a prefix.
    pub(crate) fn all(prefix: impl Into<String>) -> Self {
        Self {
            prefix: prefix.into(),
            key: None,
            labels: labels::Selector::everything(),
            fields: fields::Selector::everything(),
            shards: None,
            requested_kind: None,
        }
    }

    /// Whether it selects every object under its prefix.
    pub(crate) fn is_unfiltered(&self) -> bool {
        self.key.is_none() && self.labels.is_empty() && self.fields.is_empty() && self.shards.is_none()
    }

    /// Returns the value that it requires of a field of the stored objects.
    pub(super) fn required_value(&self, field: &str) -> Option<&str> {
        if self.requested_kind.is_some() { None } else { self.fields.requires_exact(field) }
    }

    /// Whether an object matches.
    pub(crate) fn selects(&self, object: &Stored) -> bool {
        self.covers(object) && self.matches(object)
    }

    /// Whether an object's labels and fields match. They can change, unlike what [`Self::covers`] checks.
    fn matches(&self, object: &Stored) -> bool {
        if !self.labels.is_empty() && !self.labels.matches(object) {
            return false;
        }
        if self.fields.is_empty() {
            return true;
        }
        match &self.requested_kind {
            // Each kubelet that resumes its watch checks the whole history, and nearly all Pods are on other nodes.
            None if self.required_value(NODE_NAME).is_some_and(|node| object.field(NODE_NAME) != node) => false,
            None => {
                let metadata = [("metadata.name", &*object.name), ("metadata.namespace", &*object.namespace)];
                self.fields.matches(&metadata.into_iter().chain(object.fields()).collect::<Vec<_>>())
            }
            Some(kind) => self.fields.matches(&kind.selectable_fields(&kind.hooks.downgrade(object.value()))),
        }
    }

    /// Whether an object's key and shard match.
    fn covers(&self, object: &Stored) -> bool {
        let key_matches = match &self.key {
            Some(key) => *object.key == **key,
            None => object.key.starts_with(&self.prefix),
        };
        key_matches && self.shards.as_ref().is_none_or(|shards| shards.contains(object))
    }

    /// Returns how an event affects this selection, or `None` if it does not.
    pub(crate) fn change_for(&self, event: &Event) -> Option<Change> {
        if !self.covers(&event.object) {
            return None;
        }
        let before = event.previous.as_ref().is_some_and(|object| self.matches(object));
        let after = !event.deleted && self.matches(&event.object);
        match (before, after) {
            (false, true) => Some(Change::Added),
            (true, true) => Some(Change::Modified),
            (true, false) => Some(Change::Deleted),
            (false, false) => None,
        }
    }
}

impl Shards {
    fn contains(&self, object: &Stored) -> bool {
        let identity = Identity { namespace: &object.namespace, name: &object.name, uid: &object.uid };
        self.selector.selects(&self.resource, identity)
    }
}
