//! Fences a worker's writes: its shard lease must cover the key and still be held.
//!
//! Coverage is checked here against the lease record. The store's transaction then compares that record's version,
//! which proves both.

use std::sync::Arc;

use trireme_machinery::gvk::GroupResource;
use trireme_machinery::meta;
use trireme_machinery::shard::{self, PART_ANNOTATION, Range, SELECTOR, SPLIT_ANNOTATION};
use trireme_machinery::status::{self, Details, Reason, Status};
use trireme_proto::resources::v1::Fence;
use trireme_service::cache::LookupCache;

use super::engine::Engine;
use super::persist::Write;
use crate::storage::keys;
use crate::types::{Context, Stored};

/// The namespace of shard leases.
const NAMESPACE: &str = "kube-system";

/// More than the shards and parts of a large cluster.
pub(super) const MAX_CACHED_LEASES: usize = 4096;

/// The coverage of recent shard leases, by their uid and revision.
pub(super) type CoverageCache = LookupCache<Coverage, (Box<str>, i64)>;

/// The keys that a shard lease covers.
#[derive(Clone, Copy)]
pub(super) struct Coverage {
    range: Range,
    is_split: bool,
    part: Option<u32>,
}

impl Coverage {
    fn of(lease: &Stored) -> Result<Option<Self>, Status> {
        let object = lease.value();
        let Some(selector) = meta::annotation(&object, SELECTOR) else { return Ok(None) };
        Ok(Some(Self {
            range: selector.parse().map_err(|error| Status::internal(format!("{}: {error}", lease.name)))?,
            is_split: meta::annotation(&object, SPLIT_ANNOTATION).is_some(),
            part: meta::annotation(&object, PART_ANNOTATION).and_then(|part| part.parse().ok()),
        }))
    }
}

impl Engine {
    /// The key of a fence's shard lease.
    pub(crate) fn shard_lease_key(&self, fence: &Fence) -> String {
        keys::key(&self.root, "leases", NAMESPACE, &fence.claim)
    }

    /// Rejects a controller worker's write if the shard lease in its fence does not cover the write. Whether the worker
    /// still holds that lease is checked later, by the store's transaction.
    pub(crate) async fn check_shard(&self, context: &Context, fence: &Fence, write: &Write<'_>) -> Result<(), Status> {
        let Some(lease) = self.shard_lease(context, fence).await? else {
            // The lease was deleted or has a new epoch. The transaction reports that.
            return Ok(());
        };
        let Some(Coverage { range, is_split, part }) = self.coverage(&lease)? else {
            // A worker that takes over a shard lease fences on the other worker's Lease, which covers no keys.
            return Ok(());
        };

        // The work queue key that is being reconciled, as its namespace and name, if it has a namespace.
        let key = fence.key.split_once('/');

        // The keys of a split shard are divided into parts, each with a lease of its own.
        if is_split && part != key.and_then(|(namespace, name)| shard::part(namespace, name)) {
            return Err(not_covered(fence, range, write, &format!("{}, a key of another part", fence.key)));
        }

        // Both that key and the written object must be in the shard's range.
        if let Some((namespace, _)) = key
            && !range.contains_key(namespace)
        {
            return Err(not_covered(fence, range, write, &fence.key));
        }
        if !range.contains_key(shard_key(write)) {
            return Err(not_covered(fence, range, write, "the written object"));
        }
        Ok(())
    }

    /// The keys that a shard lease covers. Each version of a lease is parsed only once.
    fn coverage(&self, lease: &Stored) -> Result<Option<Coverage>, Status> {
        let version = (lease.uid.clone(), lease.revision);
        if let Some(cached) = self.lease_coverage.get(&version) {
            return Ok(Some(cached));
        }

        let coverage = Coverage::of(lease)?;
        if let Some(coverage) = coverage {
            self.lease_coverage.put_without_ttl(version, coverage);
        }
        Ok(coverage)
    }

    /// Returns the shard lease at the fence's epoch.
    async fn shard_lease(&self, context: &Context, fence: &Fence) -> Result<Option<Arc<Stored>>, Status> {
        if fence.epoch == 0 {
            return Ok(None);
        }
        let key = self.shard_lease_key(fence);
        let is_at_epoch = |lease: &Arc<Stored>| lease.revision == fence.epoch;
        if let Some(lease) = self.cache.get("leases", &key).filter(is_at_epoch) {
            return Ok(Some(lease));
        }
        let Some(codec) = self.cache.codec("leases") else { return Ok(None) };
        let lease = self.read_key(&codec.kind.clone(), &key, context.deadline).await?;
        Ok(lease.map(Arc::new).filter(is_at_epoch))
    }
}

/// The rejection of a write because `subject` is outside what the fence's shard lease covers.
fn not_covered(fence: &Fence, range: Range, write: &Write<'_>, subject: &str) -> Status {
    let reason = format!("shard lease {} covers {range}, which does not include {subject}", fence.claim);
    shard_lease_lost(&write.kind.group_resource(), object_name(write), reason)
}

/// Returns the value that determines the write's shard. The uid of a cluster-scoped object being created is not used,
/// because its writer did not know it.
fn shard_key<'a>(write: &Write<'a>) -> &'a str {
    let resource = write.kind.group_resource();
    match (write.old, write.new) {
        (Some((_, object)), _) => shard::shard_key(&resource, object),
        (None, Some(object)) => {
            let shard_key = shard::shard_key(&resource, object);
            if shard_key == meta::uid(object) { "" } else { shard_key }
        }
        (None, None) => "",
    }
}

/// The name of the object being written.
pub(crate) fn object_name<'a>(write: &Write<'a>) -> &'a str {
    match (write.new, write.old) {
        (Some(object), _) => meta::name(object),
        (None, Some((stored, _))) => &stored.name,
        (None, None) => "",
    }
}

/// 409: the writer does not hold the shard lease for the object. The write must not be retried.
pub(crate) fn shard_lease_lost(resource: &GroupResource, name: &str, reason: String) -> Status {
    let mut rejection = Status::conflict(resource, name, &reason);
    let details = rejection.details.get_or_insert_with(|| Box::new(Details::default()));
    details.causes.push(status::Cause {
        reason: status::cause::LEASE_LOST.to_owned(),
        message: reason,
        field: String::new(),
    });
    debug_assert_eq!(rejection.reason, Reason::Conflict);
    rejection
}

/// The message for a shard lease whose epoch has changed.
pub(crate) fn epoch_changed_message(fence: &Fence, epoch: i64) -> String {
    format!("shard lease {} is at epoch {epoch}, not {}", fence.claim, fence.epoch)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trireme_kinds::{Kind, Registry};

    use super::*;

    #[test]
    fn new_uid_does_not_determine_the_shard() {
        let kind = |plural| Registry::builtin().by_resource("", "v1", plural).unwrap();
        let shard_key_of = |kind: &Arc<Kind>, object: &Value| {
            shard_key(&Write { kind, key: "", old: None, new: Some(object), linked_writes: &[] }).to_owned()
        };
        let object = json!({"metadata": {"name": "a", "uid": "u"}});
        assert_eq!(shard_key_of(&kind("nodes"), &object), "");
        assert_eq!(shard_key_of(&kind("namespaces"), &object), "a");
        assert_eq!(shard_key_of(&kind("pods"), &json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"}})), "n");
    }
}
