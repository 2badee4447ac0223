//! Takes checkpoints, reads them back, and removes the copies of those that were deleted.
//!
//! A Checkpoint is created before its copy is written, and gets its status afterwards. So a copy without a Checkpoint
//! is garbage, and a Checkpoint without a status is incomplete.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use jiff::SignedDuration;
use serde_json::{Value, json};
use trireme_kinds::Kind;
use trireme_machinery::codec::{deep, protobuf};
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, tree};
use trireme_proto::mvccpb::KeyValue;
use trireme_testing::{CHECKPOINTS, GROUP};

use super::archive::{self, Archive, Contents};
use super::undo;
use crate::pipeline::{ApiResponse, Engine};
use crate::storage::{codec, keys};
use crate::types::{Body, Context, Objects, RawResponse, Stored, testing};

const MAX_CHECKPOINTS: usize = 16;
pub(super) const MAX_TOTAL_BYTES: u64 = 256 << 20;
/// After this time, a Checkpoint without a status was left behind by a crash.
const MAX_INCOMPLETE_AGE: SignedDuration = SignedDuration::from_mins(2);

impl Engine {
    /// Copies the store for a Checkpoint that has just been created, and returns it with its status.
    pub(super) async fn take_checkpoint(
        &self,
        context: &Context,
        kind: &Arc<Kind>,
        checkpoint: &Value,
    ) -> Result<Arc<Stored>, Status> {
        let name = meta::name(checkpoint);
        let over_limit = |detail: String| Status::forbidden(&resource(), name, format!("{detail}; delete one first"));
        let mut all = Objects::list(self, kind, "").await?;
        all.retain(|other| !undo::is_automatic(&other.value()));
        if all.len() > MAX_CHECKPOINTS {
            return Err(over_limit(format!("a cluster may have {MAX_CHECKPOINTS} checkpoints")));
        }
        let (current, revision) = self.scan_objects(0).await?;
        // A copy from the middle of a reset would be neither state.
        self.check_no_reset_since(context).await?;
        let contents = Contents::from_iter(current.into_iter().map(|(key, kv)| (key, kv.value)));
        let bytes = archive::encode(&contents);
        let used: u64 = all.iter().filter_map(|other| other.value()["status"]["bytes"].as_u64()).sum();
        if used + bytes.len() as u64 > MAX_TOTAL_BYTES {
            let sizes = format!("it has {} bytes, and the others have {used}", bytes.len());
            return Err(over_limit(format!(
                "all checkpoints together may have {} MiB: {sizes}",
                MAX_TOTAL_BYTES >> 20
            )));
        }
        self.archive().write(meta::uid(checkpoint), &bytes).await?;
        let mut complete = |stored: &mut Value| {
            if meta::uid(stored) != meta::uid(checkpoint) {
                return Err(Status::not_found(&resource(), name));
            }
            stored["status"] = json!({"revision": revision, "objects": contents.len(), "bytes": bytes.len()});
            Ok(())
        };
        Objects::update(self, &Context::internal("apiserver"), kind, "", name, "status", &mut complete).await
    }

    /// Reads every stored object at a revision, except those of the API for tests. 0 is the latest revision.
    pub(super) async fn scan_objects(&self, revision: i64) -> Result<(BTreeMap<String, KeyValue>, i64), Status> {
        let own = format!("{}/{GROUP}/", self.root);
        let mut objects = BTreeMap::new();
        let add = |page: Vec<KeyValue>| {
            let entries = page.into_iter().map(|kv| (String::from_utf8_lossy(&kv.key).into_owned(), kv));
            objects.extend(entries.filter(|(key, _)| !key.starts_with(&own)));
        };
        let revision = self.client.scan(&format!("{}/", self.root), revision, archive::TIMEOUT, add).await?;
        Ok((objects, revision))
    }

    /// The UID and the contents of a complete Checkpoint.
    pub(super) async fn read_checkpoint(&self, name: &str) -> Result<(String, Contents), Status> {
        let kind = self.testing.checkpoints.as_ref().ok_or_else(Status::unknown_resource)?;
        let checkpoint = Objects::get(self, kind, "", name).await?.value();
        let uid = meta::uid(&checkpoint);
        let bytes = self.archive().read(uid).await?;
        let is_whole = checkpoint["status"]["bytes"] == bytes.len();
        let contents = archive::decode(bytes).filter(|_| is_whole);
        let contents = contents.ok_or_else(|| Status::conflict(&resource(), name, "its copy is incomplete"))?;
        Ok((uid.to_owned(), contents))
    }

    /// Responds with the objects of a Checkpoint as a List, from which `trireme fork` starts.
    pub(super) async fn checkpoint_objects(&self, name: &str) -> Result<ApiResponse, Status> {
        let (_, contents) = self.read_checkpoint(name).await?;
        let mut list = br#"{"apiVersion":"v1","kind":"List","items":["#.to_vec();
        let served = contents.iter().filter(|(key, _)| self.resource_of(key).resource != "rangeallocations");
        for (index, (key, value)) in served.enumerate() {
            list.extend((index > 0).then_some(b','));
            list.extend_from_slice(&codec::value(&self.parse_stored(key, value).await?));
        }
        list.extend_from_slice(b"]}");
        let content_type = "application/json".to_owned();
        Ok(ApiResponse::Raw(RawResponse {
            code: 200,
            content_type,
            headers: Vec::new(),
            body: Body::Full(list.into()),
        }))
    }

    /// The resource that a key belongs to. Its CustomResourceDefinition may be gone.
    pub(super) fn resource_of(&self, key: &str) -> GroupResource {
        let mut candidates = keys::resource_candidates(&self.root, key).map(|(storage, _)| storage).peekable();
        let (group, plural) = candidates.peek().and_then(|longest| longest.split_once('/')).unwrap_or_default();
        let known = candidates.find_map(|storage| self.cache.codec(storage));
        known.map_or_else(|| GroupResource::new(group, plural), |codec| codec.kind.group_resource())
    }

    /// Decrypts and parses a stored value, without applying today's defaults.
    pub(super) async fn parse_stored(&self, key: &str, value: &Bytes) -> Result<Value, Status> {
        self.encryption.fetch_keys(std::iter::once(value)).await;
        let plain = self.encryption.decrypt(&self.resource_of(key), key, value).map_err(|error| {
            let detail = format!("{error}; a checkpoint cannot be used after the encryption keys have been rotated");
            Status::conflict(&resource(), "", detail)
        })?;
        let codec = keys::resource_candidates(&self.root, key).find_map(|(storage, _)| self.cache.codec(storage));
        let mut object = match codec.filter(|_| plain.value.starts_with(protobuf::MAGIC)) {
            Some(codec) => codec.read(key, &plain.value, 0, None)?.value(),
            None => deep::from_slice(&plain.value).map_err(|error| Status::internal(format!("{key}: {error}")))?,
        };
        tree::remove(&mut object, &["metadata", "resourceVersion"]);
        Ok(object)
    }

    /// Removes incomplete and expired Checkpoints, and the copies and volumes of deleted ones.
    pub(super) async fn collect_checkpoints(&self, kind: &Arc<Kind>) -> Result<(), Status> {
        // Read first, because a Checkpoint is created before its copy.
        let mut unused = self.archive().uids().await?;
        // A reset does it in the opposite order.
        if self.read_last_reset().await?.is_some_and(|reset| super::reset_fence::is_running(&reset)) {
            return Ok(());
        }
        let now = testing::now(&self.reader);
        let checkpoints = Vec::from_iter(Objects::list(self, kind, "").await?.iter().map(|it| it.value()));
        for checkpoint in &checkpoints {
            unused.remove(meta::uid(checkpoint));
            let age = meta::creation_timestamp(checkpoint).map(|at| now.duration_since(at));
            if checkpoint["status"].is_null() && age > Some(MAX_INCOMPLETE_AGE) {
                self.delete_own(kind, checkpoint).await;
            }
        }
        for checkpoint in undo::expired(&checkpoints, now) {
            self.delete_own(kind, checkpoint).await;
        }
        // A running reset may need its copy again.
        if self.running_reset().is_none() {
            for uid in unused {
                self.archive().delete(&uid).await?;
            }
            self.release_retained_volumes().await?;
        }
        Ok(())
    }

    pub(super) fn archive(&self) -> Archive<'_> {
        Archive::new(&self.client, &self.root)
    }
}

pub(super) fn resource() -> GroupResource {
    GroupResource::new(GROUP, CHECKPOINTS)
}
