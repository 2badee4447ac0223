//! The kinds that the server itself depends on.

use std::sync::Arc;

use trireme_kinds::{Kind, Registry};

use crate::error::Error;

/// The kind of a resource in version 1 of its group.
pub(crate) fn kind(registry: &Registry, group: &str, plural: &str) -> Result<Arc<Kind>, Error> {
    registry.by_resource(group, "v1", plural).ok_or_else(|| Error::MissingKind(plural.to_owned()))
}
