//! The OpenAPI documents of extension API servers.

use std::sync::Arc;

use serde_json::{Value, json};

use super::Specification;

/// The group versions of aggregated API servers.
#[derive(Default)]
pub(crate) struct RemoteApis {
    remotes: Vec<Arc<RemoteApi>>,
}

/// A group version of an aggregated API server.
pub(crate) struct RemoteApi {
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
    pub(crate) is_current: bool,
    /// The location of its own `/openapi/v3` document.
    pub(crate) openapi_v3_url: Option<String>,
    /// The contents of its Swagger document.
    pub(crate) specification: Option<Arc<Specification>>,
    /// That document's ETag; empty if there is none.
    pub(crate) etag: String,
}

// === impl RemoteApis ===

impl RemoteApis {
    /// Creates the set from these group versions.
    #[must_use]
    pub(crate) fn new(remotes: Vec<Arc<RemoteApi>>) -> Self {
        Self { remotes }
    }

    /// Iterates over the group versions.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<RemoteApi>> {
        self.remotes.iter()
    }

    /// Looks up a group version.
    #[must_use]
    pub(crate) fn get(&self, group: &str, version: &str) -> Option<&Arc<RemoteApi>> {
        self.remotes.iter().find(|remote| remote.group == group && remote.version == version)
    }

    /// Whether both have the same contents.
    #[must_use]
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.remotes.len() == other.remotes.len() && self.remotes.iter().zip(&other.remotes).all(|(a, b)| a.is_same(b))
    }

    /// The contents of their Swagger documents.
    pub(crate) fn specifications(&self) -> impl Iterator<Item = &Specification> {
        self.remotes.iter().filter_map(|remote| remote.specification.as_deref())
    }
}

// === impl RemoteApi ===

impl RemoteApi {
    /// Its entry in the aggregated document.
    #[must_use]
    pub(crate) fn discovery_entry(&self) -> Value {
        let mut entry = self.entry.clone();
        entry["version"] = json!(self.version);
        entry["freshness"] = json!(if self.is_current { "Current" } else { "Stale" });
        entry
    }

    fn is_same(&self, other: &Self) -> bool {
        let attributes = |remote: &Self| (remote.group_priority, remote.version_priority, remote.is_current);
        let same_specification = match (&self.specification, &other.specification) {
            (Some(a), Some(b)) => a.is_same(b),
            (None, None) => true,
            _ => false,
        };
        let names = |remote: &Self| {
            (remote.group.clone(), remote.version.clone(), remote.openapi_v3_url.clone(), remote.etag.clone())
        };
        same_specification
            && attributes(self) == attributes(other)
            && names(self) == names(other)
            && self.entry == other.entry
    }
}
