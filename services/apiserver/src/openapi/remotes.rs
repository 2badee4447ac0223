//! The OpenAPI documents of extension API servers.

use std::sync::Arc;

use serde_json::{Value, json};

use super::Specification;

/// The group versions of aggregated API servers.
#[derive(Default)]
pub(crate) struct Remotes {
    known: Vec<Arc<Remote>>,
}

/// A group version of an aggregated API server.
pub(crate) struct Remote {
    /// The group.
    pub(crate) group: String,
    /// The version.
    pub(crate) version: String,
    /// The group's priority.
    pub(crate) group_priority: i64,
    /// The version's priority within its group.
    pub(crate) version_priority: i64,
    /// Its entry in the aggregated discovery document, without the freshness.
    pub(crate) entry: Value,
    /// Whether the entry is up to date.
    pub(crate) fresh: bool,
    /// The location of its own `/openapi/v3` document.
    pub(crate) document: Option<String>,
    /// The contents of its Swagger document.
    pub(crate) specification: Option<Arc<Specification>>,
    /// That document's ETag; empty if there is none.
    pub(crate) etag: String,
}

// === impl Remotes ===

impl Remotes {
    /// Creates the set from these group versions.
    #[must_use]
    pub(crate) fn new(known: Vec<Arc<Remote>>) -> Self {
        Self { known }
    }

    /// Iterates over the group versions.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Remote>> {
        self.known.iter()
    }

    /// Looks up a group version.
    #[must_use]
    pub(crate) fn get(&self, group: &str, version: &str) -> Option<&Arc<Remote>> {
        self.known.iter().find(|remote| remote.group == group && remote.version == version)
    }

    /// Whether both have the same contents.
    #[must_use]
    pub(crate) fn is(&self, other: &Self) -> bool {
        self.known.len() == other.known.len() && self.known.iter().zip(&other.known).all(|(a, b)| a.is(b))
    }

    /// The contents of their Swagger documents.
    pub(crate) fn specifications(&self) -> impl Iterator<Item = &Specification> {
        self.known.iter().filter_map(|remote| remote.specification.as_deref())
    }
}

// === impl Remote ===

impl Remote {
    /// Its entry in the aggregated document.
    #[must_use]
    pub(crate) fn discovery(&self) -> Value {
        let mut entry = self.entry.clone();
        entry["version"] = json!(self.version);
        entry["freshness"] = json!(if self.fresh { "Current" } else { "Stale" });
        entry
    }

    fn is(&self, other: &Self) -> bool {
        let facts = |it: &Self| (it.group_priority, it.version_priority, it.fresh);
        let same = match (&self.specification, &other.specification) {
            (Some(a), Some(b)) => a.is(b),
            (None, None) => true,
            _ => false,
        };
        let names = |it: &Self| (it.group.clone(), it.version.clone(), it.document.clone(), it.etag.clone());
        same && facts(self) == facts(other) && names(self) == names(other) && self.entry == other.entry
    }
}
