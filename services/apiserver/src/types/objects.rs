//! The traits through which authorization, admission, bootstrap controllers and subresources access objects.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::status::Status;

use super::{Context, DocumentResponse, Request, Stored};

/// Reads the watch cache's current state. It never waits or fails: an object that is not cached yet is `None`.
pub(crate) trait Reader: Send + Sync {
    /// One object.
    fn get(&self, kind: &Kind, namespace: &str, name: &str) -> Option<Arc<Stored>>;
    /// The objects of a kind, ordered by key, optionally in one `namespace`.
    fn list(&self, kind: &Kind, namespace: Option<&str>) -> Vec<Arc<Stored>>;
    /// Like [`Self::list`], for the objects whose `spec.nodeName` is `node`. This is an index lookup, not a scan.
    fn list_on_node(&self, kind: &Kind, namespace: Option<&str>, node: &str) -> Vec<Arc<Stored>>;
    /// The EndpointSlices of a Service, ordered by key. This is an index lookup, not a scan.
    fn endpoint_slices(&self, namespace: &str, service: &str) -> Vec<Arc<Stored>>;
    /// An ID that changes whenever the kind's visible objects change: after an event, and after a value is
    /// decrypted late. It is cheap to read, and derived data is rebuilt when it changes.
    fn snapshot_id(&self, kind: &Kind) -> u64;
    /// Whether the cache has completed its initial sync.
    fn has_synced(&self) -> bool;
    /// The kinds currently served.
    fn kinds(&self) -> Arc<Registry>;
}

/// Reads and writes as the API server itself. Defaults, validation, strategies and store transactions apply as usual,
/// but authorization and admission do not.
#[async_trait]
pub(crate) trait Objects: Send + Sync {
    /// Gets an object with a linearizable read.
    async fn get(&self, kind: &Arc<Kind>, namespace: &str, name: &str) -> Result<Arc<Stored>, Status>;

    /// Gets an object from the cache, falling back to the store because the cache may not have a newly created one yet.
    async fn find(&self, kind: &Arc<Kind>, namespace: &str, name: &str) -> Result<Arc<Stored>, Status> {
        if let Some(found) = self.reader().get(kind, namespace, name) {
            return Ok(found);
        }
        self.get(kind, namespace, name).await
    }

    /// Lists the objects of a kind in a namespace with a linearizable read, ordered by key.
    async fn list(&self, kind: &Arc<Kind>, namespace: &str) -> Result<Vec<Arc<Stored>>, Status>;

    /// Waits until the cache has everything currently in the store. Returns false if it lags.
    async fn wait_for_cache_sync(&self) -> Result<bool, Status>;

    /// Creates an object.
    async fn create(
        &self,
        context: &Context,
        kind: &Arc<Kind>,
        namespace: &str,
        object: Value,
    ) -> Result<Arc<Stored>, Status>;

    /// Reads, modifies and writes an object, retrying on conflict. An unchanged object is not written. `subresource`
    /// selects the rules for what may change (`status`, …); empty means the object itself.
    async fn update(
        &self,
        context: &Context,
        kind: &Arc<Kind>,
        namespace: &str,
        name: &str,
        subresource: &str,
        change: &mut (dyn for<'v> FnMut(&'v mut Value) -> Result<(), Status> + Send),
    ) -> Result<Arc<Stored>, Status>;

    /// Deletes an object; `options` are DeleteOptions. Returns what a client would get (the object, or a Status).
    async fn delete(
        &self,
        context: &Context,
        kind: &Arc<Kind>,
        namespace: &str,
        name: &str,
        options: &Value,
    ) -> Result<Value, Status>;

    /// The watch cache.
    fn reader(&self) -> &dyn Reader;
}

/// A write that belongs in the same transaction as another.
#[derive(Debug, Clone)]
pub(crate) enum LinkedWrite {
    /// Creates an object that must not exist yet.
    Create {
        /// Its kind.
        kind: Arc<Kind>,
        /// Its namespace; empty for cluster-scoped kinds.
        namespace: String,
        /// The whole object. uid and creationTimestamp are filled in where they are absent.
        object: Value,
    },
    /// Deletes an object if it exists.
    Delete {
        /// Its kind.
        kind: Arc<Kind>,
        /// Its namespace; empty for cluster-scoped kinds.
        namespace: String,
        /// Its name.
        name: String,
    },
    /// Creates a key that holds no object and must not exist yet. The store deletes it when its lease expires.
    CreateExpiring { key: String, value: bytes::Bytes, lease: i64 },
    /// Writes nothing, but fails the transaction if the key exists.
    RequireAbsent { key: String },
}

/// Provides the writes that accompany those of a kind, such as the IPAddresses of a Service. Called after mutation and
/// before validation, and called again with the original object if a linked object turns out to exist already.
#[async_trait]
pub(crate) trait LinkedWrites: Send + Sync {
    /// Called before `object` is created.
    async fn create(&self, context: &Context, object: &mut Value, dry_run: bool) -> Result<Vec<LinkedWrite>, Status>;
    /// Called before `old` is updated to `new`.
    async fn update(
        &self,
        context: &Context,
        new: &mut Value,
        old: &Value,
        dry_run: bool,
    ) -> Result<Vec<LinkedWrite>, Status>;
    /// Called when `old` is removed from the store.
    fn delete(&self, old: &Value) -> Vec<LinkedWrite>;
}

/// Documents at non-resource paths: discovery, OpenAPI, the version.
pub(crate) trait Documents: Send + Sync {
    /// Returns the document at the request's path, if there is one.
    fn handle(&self, request: &Request) -> Option<DocumentResponse>;

    /// Returns any preparation that the document needs first and that is too slow to run on the caller's thread.
    fn blocking_setup(&self, request: &Request) -> Option<Box<dyn FnOnce() + Send>> {
        let _ = request;
        None
    }
}
