//! Fixtures for the cache's tests.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use trireme_kinds::Registry;

use super::writer::Feeds;
use super::{BuiltinKinds, Cache, Slot};
use crate::storage::Encryption;
use crate::storage::codec::Codec;
use crate::storage::follow::Feed;
use crate::types::Stored;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// An empty cache of the built-in kinds. Its writer runs on another thread, so time must not be paused while a test
/// waits for it.
pub(crate) fn empty_cache() -> (Cache, Feeds) {
    let kinds = BuiltinKinds { all: Registry::builtin(), disabled: Vec::new(), internal: Vec::new() };
    Cache::start(kinds, "/registry".into(), Encryption::default())
}

/// An empty cache that has reached a revision, with its feed.
pub(crate) async fn synced_cache(revision: i64) -> (Cache, mpsc::Sender<Feed>) {
    let (cache, mut feeds) = empty_cache();
    let feed = next_feed(&mut feeds).await;
    feed.send(Feed::Reset { items: Vec::new(), revision, target: revision }).await.unwrap();
    wait_for_revision(&cache, revision).await;
    (cache, feed)
}

pub(crate) async fn next_feed(feeds: &mut Feeds) -> mpsc::Sender<Feed> {
    timeout(TIMEOUT, feeds.recv()).await.unwrap().unwrap()
}

pub(crate) async fn wait_for_revision(cache: &Cache, revision: i64) {
    assert!(cache.wait_for_revision(revision, Instant::now() + TIMEOUT).await, "the cache did not reach {revision}");
}

pub(crate) fn codec() -> Codec {
    Codec::new(Registry::builtin().by_resource("", "v1", "configmaps").unwrap())
}

pub(crate) fn slot() -> Arc<Slot> {
    Arc::new(Slot::new(codec()))
}

/// A ConfigMap at a key.
pub(crate) fn stored(key: &str, revision: i64) -> Stored {
    let name = key.rsplit('/').next().unwrap_or_default();
    codec().build(key, &json!({"metadata": {"name": name, "namespace": "a"}}), revision, None)
}
