//! Makes the creation of a custom resource conditional on its CustomResourceDefinition.
//!
//! The transaction compares the revision of a definition that is not terminating. So every object is older than the
//! start of its definition's deletion, and the finalizer's list contains it.

use std::sync::Arc;

use trireme_kinds::Kind;
use trireme_machinery::status::Status;
use trireme_proto::mvccpb::KeyValue;

use super::engine::Engine;
use super::fence::object_name;
use super::persist::Write;
use crate::storage::txn::Guard;
use crate::types::Stored;

impl Engine {
    /// The guard for a write, from the cache. Only the creation of a custom resource has one.
    pub(super) fn definition_guard(&self, write: &Write<'_>) -> Result<Option<Guard>, Status> {
        let defined_group =
            write.new.filter(|_| write.kind.kind == "CustomResourceDefinition" && write.kind.custom.is_none());
        if defined_group.and_then(|it| it["spec"]["group"].as_str()).is_some_and(|group| self.testing.owns(group)) {
            return Err(Status::forbidden(&write.kind.group_resource(), object_name(write), "its group is built in"));
        }
        if write.kind.custom.is_none() || write.old.is_some() || self.testing.owns(&write.kind.group) {
            return Ok(None);
        }
        let definitions = self.definitions()?;
        let key = self.key(&definitions, "", &format!("{}.{}", write.kind.plural, write.kind.group));
        guard(write.kind, object_name(write), self.cache.get(&definitions.storage, &key).as_deref()).map(Some)
    }

    /// The guard to retry with after the definition has changed to `current`.
    pub(super) async fn renew_definition_guard(
        &self,
        kind: &Kind,
        name: &str,
        current: Option<Box<KeyValue>>,
    ) -> Result<Guard, Status> {
        let (current, definitions) = (current.ok_or_else(Status::unknown_resource)?, self.definitions()?);
        guard(kind, name, Some(&self.decode_stored(&definitions, &current).await?))
    }

    fn definitions(&self) -> Result<Arc<Kind>, Status> {
        let kind = self.kinds().by_resource("apiextensions.k8s.io", "v1", "customresourcedefinitions");
        kind.ok_or_else(Status::unknown_resource)
    }
}

fn guard(kind: &Kind, name: &str, definition: Option<&Stored>) -> Result<Guard, Status> {
    let definition = definition.ok_or_else(Status::unknown_resource)?;
    if definition.is_deleting() {
        return Err(terminating(kind, name));
    }
    Ok(Guard { key: definition.key.to_string(), revision: definition.revision })
}

/// 403: the kind's definition is being deleted.
pub(super) fn terminating(kind: &Kind, name: &str) -> Status {
    let reason = "create not allowed while custom resource definition is terminating";
    Status::forbidden(&kind.group_resource(), name, reason)
}
