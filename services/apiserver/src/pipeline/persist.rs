//! Writes an object in one transaction, with its allocations, its cause and its fence.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::codec::deep;
use trireme_machinery::meta;
use trireme_machinery::status::Status;
use trireme_proto::mvccpb::KeyValue;
use trireme_telemetry::Cause;
use trireme_telemetry::attributes::REVISION;
use uuid::Uuid;

use super::engine::Engine;
use super::fence::{epoch_changed_message, object_name, shard_lease_lost};
use crate::error::Error;
use crate::input::{controller_revision, decode};
use crate::storage::txn::Change;
use crate::storage::{Outcome, RawParts, Transaction, causes, codec};
use crate::types::{Context, LinkedWrite, Stored};

/// A write of one object.
pub(crate) struct Write<'a> {
    /// The kind in its storage version.
    pub(crate) kind: &'a Arc<Kind>,
    /// The object's key.
    pub(crate) key: &'a str,
    /// The version it was computed from, parsed; None for a create.
    pub(crate) old: Option<(&'a Stored, &'a Value)>,
    /// The new object in the storage version; `None` deletes it.
    pub(crate) new: Option<&'a Value>,
    /// The writes that accompany it.
    pub(crate) linked_writes: &'a [LinkedWrite],
}

/// The outcome of a write.
pub(crate) enum CommitOutcome {
    /// The write succeeded. For a delete, this is the last version with the deletion's revision.
    Done(Arc<Stored>),
    /// The object has changed; this is its current version.
    Conflict(Option<Arc<Stored>>),
    /// A linked write's key already exists.
    LinkedKeyExists(String),
}

/// A write, encoded for the store. It does not refer to the parsed objects, which are many times larger.
pub(super) struct EncodedWrite<'a> {
    codec: codec::Codec,
    key: &'a str,
    name: String,
    old: Option<&'a Stored>,
    /// The uid of an object that is being created.
    created_uid: Option<String>,
    /// The new object as JSON; None deletes.
    pub(super) json: Option<Bytes>,
    /// The object as the cache will hold it, without its revision and cause, if that is known in advance.
    pending_object: Option<Arc<Stored>>,
    cause: Option<Cause>,
    transaction: Transaction,
}

// === impl Engine ===

impl Engine {
    /// Sends an encoded write to the store, and interprets the outcome of its transaction.
    pub(super) async fn commit(
        &self,
        context: &Context,
        write: &mut EncodedWrite<'_>,
    ) -> Result<CommitOutcome, Status> {
        self.announce_to_cache(write);

        // The create of a custom resource is guarded by its definition's revision. If the definition has changed but is
        // not being deleted, the same transaction runs again with the new revision.
        let mut outcome = self.transact(context, &write.transaction).await?;
        while let Outcome::GuardChanged { current } = outcome {
            write.transaction.guard = Some(self.renew_definition_guard(&write.codec.kind, &write.name, current).await?);
            outcome = self.transact(context, &write.transaction).await?;
        }

        match outcome {
            Outcome::Written(revision) => self.on_written(context, write, revision).await.map(CommitOutcome::Done),
            // The first change is that of the object itself, and its linked writes follow it.
            Outcome::Conflict { index: 0, current } => self.on_conflict(context, write, current).await,
            Outcome::Conflict { index, .. } => {
                let key = write.transaction.changes.get(index).map(|change| change.key.clone()).unwrap_or_default();
                Ok(CommitOutcome::LinkedKeyExists(key))
            }
            // The writer is a controller worker whose shard may belong to another worker by now.
            Outcome::ShardLeaseLost { epoch } => {
                let reason = epoch_changed_message(&context.fence.clone().unwrap_or_default(), epoch);
                Err(shard_lease_lost(&write.codec.kind.group_resource(), &write.name, reason))
            }
            // A test has reset the cluster since the request arrived, so the write must not take effect after that.
            Outcome::Overtaken => Err(super::testing::overtaken(&write.codec.kind.group_resource(), &write.name)),
            // The loop above does not end with this outcome.
            Outcome::GuardChanged { .. } => Err(Error::UnexplainedTxnFailure.into()),
        }
    }

    /// Gives the watch cache the object that is about to be written, so that it need not decode the write's event.
    fn announce_to_cache(&self, write: &EncodedWrite<'_>) {
        if let Some(Change { value: Some(value), .. }) = write.transaction.changes.first()
            && let Some(object) = &write.pending_object
        {
            self.cache.register_pending_write(value.clone(), object.clone());
        }
    }

    /// Serializes and encrypts the new object, if there is one, and builds the transaction that writes it.
    ///
    /// `key` and `old` repeat those of `write` with a longer lifetime, so that the result outlives the parsed objects.
    pub(super) async fn encode_write<'a>(
        &self,
        context: &Context,
        (key, old): (&'a str, Option<&'a Stored>),
        write: &Write<'_>,
        raw: RawParts<'_>,
    ) -> Result<EncodedWrite<'a>, Status> {
        let cause = self.cause(context, write.old, write.new);
        let codec = self.codec(write.kind)?;

        // The `data` of a ControllerRevision keeps the client's formatting, if that differs from this server's.
        let raw_data = controller_revision::raw_data_to_store(context, write.kind, old, write.new);
        let raw = match &raw_data {
            Some(text) => RawParts { member: Some((controller_revision::DATA, text.as_str())), ..raw },
            None => raw,
        };

        // A delete has no new object, and leaves all three unset.
        let mut json = None;
        let mut pending_object = None;
        let mut value = None;
        if let Some(new) = write.new {
            let (serialized, for_cache) = codec.write(key, new, raw);

            // The request's depth was checked, but managed fields, defaults and webhooks may have increased it.
            if !deep::is_within_depth_limit(&serialized) {
                return Err(decode::too_deep_error());
            }

            value = Some(self.encryption.encrypt(&write.kind.group_resource(), key, serialized.clone())?);
            json = Some(serialized);
            pending_object = for_cache.map(Arc::new);
        }

        let transaction = self.build_transaction(context, write, value, cause).await?;
        let name = object_name(write).to_owned();
        let created_uid = created_uid(write).map(str::to_owned);
        Ok(EncodedWrite { codec, key, name, old, created_uid, json, pending_object, cause, transaction })
    }

    /// Builds the transaction that stores `value` at the object's key, or deletes that key, with all its conditions.
    async fn build_transaction(
        &self,
        context: &Context,
        write: &Write<'_>,
        value: Option<Bytes>,
        cause: Option<Cause>,
    ) -> Result<Transaction, Status> {
        // The key must still have the revision that the write was computed from. For a create that is 0: no such key.
        let expected = write.old.map_or(0, |(stored, _)| stored.revision);
        // An Event is attached to a lease of the store, which deletes it when its time to live has passed.
        let lease = if write.new.is_some() { self.event_lease(context, write.kind).await? } else { 0 };
        let change = Change { key: write.key.to_owned(), expected_revision: Some(expected), value, lease, cause };
        let mut transaction = Transaction::new(change);

        // The write also fails if the definition of a new custom resource changes, or if a test resets the cluster.
        transaction.guard = self.definition_guard(write)?;
        transaction.reset = self.reset_guard(context, write)?;

        // A full store still accepts the writes without which nothing could be deleted. Graceful deletion and finalizers
        // take updates, and the controllers that make them need their Leases and their ServiceAccounts.
        let is_terminating = write.new.is_some_and(|new| !new["metadata"]["deletionTimestamp"].is_null());
        let is_account = write.key.contains("/serviceaccounts/kube-system/");
        transaction.is_needed_to_free_space = is_terminating || is_account || self.is_lease(write.key);

        // Allocations, such as a Service's IPAddress, and the user's name are committed atomically with the object.
        for linked_write in write.linked_writes {
            transaction.changes.push(self.linked_change(context, linked_write, cause.as_ref())?);
        }
        self.record_user_for_change_feed(&mut transaction, context, cause);

        // A controller worker sends a fence. Its shard must cover the object, and the store checks that it still holds it.
        if let Some(fence) = &context.fence {
            self.check_shard(context, fence, write).await?;
            transaction.fence_key = self.shard_lease_key(fence);
            transaction.fence = Some(fence.clone());
        }
        Ok(transaction)
    }

    /// Records a successful write, and returns the version that was written, for the response.
    async fn on_written(
        &self,
        context: &Context,
        write: &EncodedWrite<'_>,
        revision: i64,
    ) -> Result<Arc<Stored>, Status> {
        context.record_write(revision);

        // Wait for the watch cache, so that the client's next request to this server sees the write. A controller
        // worker, which has a fence, sees it through its watch instead, and has other keys queued.
        if context.fence.is_none() {
            self.wait_for_cache(revision, context).await;
        }

        // The cache's copy can be shared, unless the cache lags, the object has changed since, or the store is an etcd,
        // which does not keep the cause.
        if let Some(cached) = self.cache.get(&write.codec.kind.storage, write.key)
            && cached.revision == revision
            && cached.cause.is_some() == write.cause.is_some()
        {
            return Ok(cached);
        }
        write.written_version(revision)
    }

    /// Interprets a write that found its key at another revision than expected. `current` is the key's value, if it exists.
    async fn on_conflict(
        &self,
        context: &Context,
        write: &EncodedWrite<'_>,
        current: Option<Box<KeyValue>>,
    ) -> Result<CommitOutcome, Status> {
        let Some(kv) = current else {
            return Ok(CommitOutcome::Conflict(None)); // The object was deleted meanwhile.
        };
        let current = self.decode_stored(&write.codec.kind, &kv).await?;

        let is_own_create = write.created_uid.as_deref() == Some(&*current.uid);
        if !is_own_create {
            return Ok(CommitOutcome::Conflict(Some(Arc::new(current))));
        }

        // The object has the uid that this request generated. So the create has succeeded, its response was lost, and
        // the retry has met the result. Others may have changed the object since, so the response is its first version.
        context.record_write(kv.create_revision);
        self.wait_for_cache(kv.create_revision, context).await;
        write.written_version(kv.create_revision).map(CommitOutcome::Done)
    }

    /// Runs a transaction as a step of the request.
    pub(super) async fn transact(&self, context: &Context, transaction: &Transaction) -> Result<Outcome, Status> {
        let mut span = context.trace.detail("store.txn");
        span.attribute("store.changes", transaction.changes.len() as i64);
        let outcome = span.scope(transaction.run(&self.client, context.deadline)).await;
        match &outcome {
            Ok(Outcome::Written(revision)) => span.attribute(REVISION, *revision),
            Ok(_) => span.attribute("refused", true),
            Err(error) => span.fail(error),
        }
        Ok(outcome?)
    }

    fn linked_change(
        &self,
        context: &Context,
        linked_write: &LinkedWrite,
        cause: Option<&Cause>,
    ) -> Result<Change, Status> {
        match linked_write {
            LinkedWrite::Create { kind, namespace, object } => {
                let mut object = object.clone();
                fill_system_fields(&mut object, context);
                let key = self.key(kind, namespace, meta::name(&object));
                let value = self.encryption.encrypt(&kind.group_resource(), &key, codec::value(&object))?;
                Ok(Change { key, expected_revision: Some(0), value: Some(value), lease: 0, cause: cause.copied() })
            }
            LinkedWrite::Delete { kind, namespace, name } => {
                let key = self.key(kind, namespace, name);
                Ok(Change { key, expected_revision: None, value: None, lease: 0, cause: cause.copied() })
            }
            LinkedWrite::CreateExpiring { key, value, lease } => {
                let value = Some(value.clone());
                Ok(Change { key: key.clone(), expected_revision: Some(0), value, lease: *lease, cause: None })
            }
            LinkedWrite::RequireAbsent { key } => {
                Ok(Change { key: key.clone(), expected_revision: Some(0), value: None, lease: 0, cause: None })
            }
        }
    }

    /// Returns the store lease that expires an Event. An update restarts the TTL, as it does upstream.
    async fn event_lease(&self, context: &Context, kind: &Kind) -> Result<i64, Status> {
        if kind.storage != "events" {
            return Ok(0);
        }
        Ok(self.event_leases.acquire(&self.client, context.deadline).await?)
    }

    /// Decodes a value returned by the store.
    pub(crate) async fn decode_stored(&self, kind: &Kind, kv: &KeyValue) -> Result<Stored, Status> {
        Ok(self.decode_with(&self.codec(kind)?, kv).await?)
    }

    /// Decodes a value, for callers that must distinguish errors in the value itself.
    pub(super) async fn decode_with(&self, codec: &codec::Codec, kv: &KeyValue) -> Result<Stored, Error> {
        let key = String::from_utf8_lossy(&kv.key);
        self.encryption.fetch_keys(std::iter::once(&kv.value)).await;
        let decrypted = self.encryption.decrypt(&codec.kind.group_resource(), &key, &kv.value)?;
        let cause = kv.cause.as_ref().and_then(causes::from_store).map(Arc::new);
        Ok(Stored { has_stale_key: decrypted.stale, ..codec.read(&key, &decrypted.value, kv.mod_revision, cause)? })
    }
}

// === impl EncodedWrite ===

impl EncodedWrite<'_> {
    /// The version that this write created at a revision. For a delete, it is the last version with that revision.
    fn written_version(&self, revision: i64) -> Result<Arc<Stored>, Status> {
        let cause = self.cause.map(Arc::new);
        Ok(Arc::new(match (&self.pending_object, &self.json, self.old) {
            (Some(object), ..) => codec::at_revision(object, revision, cause),
            (None, Some(json), _) => self.codec.read(self.key, json, revision, cause)?,
            (None, None, Some(last)) => codec::at_revision(last, revision, cause),
            (None, None, None) => return Err(Status::internal("delete without an existing object")),
        }))
    }
}

/// Sets the fields that the API server assigns to a new object: the uid and creation timestamp.
pub(crate) fn fill_system_fields(object: &mut Value, context: &Context) {
    if meta::uid(object).is_empty() {
        meta::set_uid(object, &Uuid::new_v4().to_string());
    }
    if meta::creation_timestamp(object).is_none() {
        meta::set_creation_timestamp(object, context.now);
    }
}

/// The uid of the object, if the write creates it.
fn created_uid<'a>(write: &Write<'a>) -> Option<&'a str> {
    match (write.old, write.new) {
        (None, Some(new)) => Some(meta::uid(new)).filter(|uid| !uid.is_empty()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::Registry;

    use super::*;
    use crate::storage::codec::Codec;

    #[test]
    fn only_a_create_is_recognized_by_its_uid() {
        let kind = Registry::builtin().by_resource("", "v1", "pods").unwrap();
        let (key, pod) = ("/registry/pods/a/p", json!({"metadata": {"name": "p", "uid": "u1"}}));
        let create = Write { kind: &kind, key, old: None, new: Some(&pod), linked_writes: &[] };
        assert_eq!(created_uid(&create), Some("u1"));
        assert_eq!(created_uid(&Write { new: Some(&json!({"metadata": {"name": "p"}})), ..create }), None);
        // An update's comparison fails because of a concurrent write.
        let stored = Codec::new(kind.clone()).build(key, &pod, 9, None);
        assert_eq!(created_uid(&Write { old: Some((&stored, &pod)), ..create }), None);
    }
}
