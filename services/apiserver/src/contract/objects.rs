//! The traits through which authorization, admission, bootstrap controllers and subresources access objects.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::status::Status;

use super::{Context, Page, Request, Stored};

/// Reads from the watch cache as it is now. Never waits, never fails: an object that is not there yet is `None`.
pub(crate) trait Reader: Send + Sync {
    /// One object.
    fn get(&self, kind: &Kind, namespace: &str, name: &str) -> Option<Arc<Stored>>;
    /// The objects of a kind, ordered by key; `namespace` narrows.
    fn list(&self, kind: &Kind, namespace: Option<&str>) -> Vec<Arc<Stored>>;
    /// The EndpointSlices of a Service, ordered by key. They are looked up, not looked for.
    fn slices(&self, namespace: &str, service: &str) -> Vec<Arc<Stored>>;
    /// Differs whenever there is something else to see of this kind: after an event, and after a value could be opened whose key
    /// came late. Cheap: what is derived from a kind's objects is rebuilt when this moved.
    fn edition(&self, kind: &Kind) -> u64;
    /// Whether the cache has been filled once.
    fn synced(&self) -> bool;
    /// The kinds that are served now.
    fn kinds(&self) -> Arc<Registry>;
}

/// Reads and writes in the API server's own name: defaults, validation, strategy and the store's transactions as for
/// anyone, but neither authorization nor admission.
#[async_trait]
pub(crate) trait Objects: Send + Sync {
    /// One object, linearizable.
    async fn get(&self, kind: &Arc<Kind>, namespace: &str, name: &str) -> Result<Arc<Stored>, Status>;

    /// One object: from the cache, and from the store where the cache has none, as it may be behind one that was just made.
    async fn find(&self, kind: &Arc<Kind>, namespace: &str, name: &str) -> Result<Arc<Stored>, Status> {
        if let Some(found) = self.reader().get(kind, namespace, name) {
            return Ok(found);
        }
        self.get(kind, namespace, name).await
    }

    /// The objects of a kind in a namespace, linearizable, ordered by key.
    async fn list(&self, kind: &Arc<Kind>, namespace: &str) -> Result<Vec<Arc<Stored>>, Status>;

    /// Waits until the cache has all that is in the store now. False: it is late.
    async fn catch_up(&self) -> Result<bool, Status>;

    /// Creates an object.
    async fn create(
        &self,
        context: &Context,
        kind: &Arc<Kind>,
        namespace: &str,
        object: Value,
    ) -> Result<Arc<Stored>, Status>;

    /// Reads, changes and writes until nobody came between. An unchanged object is not written. `subresource` chooses
    /// the rules of what may change (`status`, …); empty means the object itself.
    async fn update(
        &self,
        context: &Context,
        kind: &Arc<Kind>,
        namespace: &str,
        name: &str,
        subresource: &str,
        change: &mut (dyn for<'v> FnMut(&'v mut Value) -> Result<(), Status> + Send),
    ) -> Result<Arc<Stored>, Status>;

    /// Deletes an object; `options` are DeleteOptions. The answer is what a client would get (the object, or a Status).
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

/// A write that belongs into the same transaction as another one.
#[derive(Debug, Clone)]
pub(crate) enum Companion {
    /// Makes an object that must not be there yet.
    Create {
        /// Its kind.
        kind: Arc<Kind>,
        /// Its namespace; empty for cluster-scoped kinds.
        namespace: String,
        /// The whole object. uid and creationTimestamp are filled in where they are absent.
        object: Value,
    },
    /// Removes an object, if it is there.
    Delete {
        /// Its kind.
        kind: Arc<Kind>,
        /// Its namespace; empty for cluster-scoped kinds.
        namespace: String,
        /// Its name.
        name: String,
    },
}

/// Writes that go along with those of a kind: a Service and the IPAddresses it holds. Asked after mutation and before
/// validation; asked again, from the object as it was before, when a companion's place turned out to be taken.
#[async_trait]
pub(crate) trait Companions: Send + Sync {
    /// Before `object` is created.
    async fn create(&self, context: &Context, object: &mut Value, dry_run: bool) -> Result<Vec<Companion>, Status>;
    /// Before `old` becomes `new`.
    async fn update(
        &self,
        context: &Context,
        new: &mut Value,
        old: &Value,
        dry_run: bool,
    ) -> Result<Vec<Companion>, Status>;
    /// When `old` leaves the store.
    fn delete(&self, old: &Value) -> Vec<Companion>;
}

/// Documents outside of the API's objects: discovery, OpenAPI, the version.
pub(crate) trait Documents: Send + Sync {
    /// The document of a path; None if it has none there.
    fn handle(&self, request: &Request) -> Option<Page>;

    /// What has to be made before the document can be had, and takes so long that nobody may wait for it in its thread.
    fn unmade(&self, request: &Request) -> Option<Box<dyn FnOnce() + Send>> {
        let _ = request;
        None
    }
}
