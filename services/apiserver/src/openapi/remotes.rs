//! The OpenAPI documents of extension API servers.

use std::sync::Arc;

use serde_json::{Value, json};

use super::Specification;

/// The groups and versions of other servers.
#[derive(Default)]
pub(crate) struct Remotes {
    known: Vec<Arc<Remote>>,
}

/// A group and version of another server.
pub(crate) struct Remote {
    /// The group.
    pub(crate) group: String,
    /// The version.
    pub(crate) version: String,
    /// How far up the group stands.
    pub(crate) group_priority: i64,
    /// How far up the version stands in its group.
    pub(crate) version_priority: i64,
    /// Its part of the aggregated document, but for how fresh it is.
    pub(crate) entry: Value,
    /// Whether this is what it says now.
    pub(crate) fresh: bool,
    /// Where its own document of `/openapi/v3` is.
    pub(crate) document: Option<String>,
    /// What its Swagger document says.
    pub(crate) specification: Option<Arc<Specification>>,
    /// The tag of that document; empty where there is none.
    pub(crate) etag: String,
}

// === impl Remotes ===

impl Remotes {
    /// Of these.
    #[must_use]
    pub(crate) fn new(known: Vec<Arc<Remote>>) -> Self {
        Self { known }
    }

    /// All of them.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Remote>> {
        self.known.iter()
    }

    /// What is said of a group and version.
    #[must_use]
    pub(crate) fn get(&self, group: &str, version: &str) -> Option<&Arc<Remote>> {
        self.known.iter().find(|remote| remote.group == group && remote.version == version)
    }

    /// Whether both say the same.
    #[must_use]
    pub(crate) fn is(&self, other: &Self) -> bool {
        self.known.len() == other.known.len() && self.known.iter().zip(&other.known).all(|(a, b)| a.is(b))
    }

    /// What their Swagger documents say.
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
