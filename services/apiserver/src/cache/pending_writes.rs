//! The objects that this API server is writing. When an event carries the value that was sent, the cache reuses the
//! object instead of decrypting and parsing it again.

use std::sync::Arc;

use bytes::Bytes;
use foldhash::HashMap;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use trireme_proto::mvccpb::KeyValue;
use trireme_telemetry::Cause;

use crate::storage::codec;
use crate::storage::follow::key_of;
use crate::types::Stored;

/// The capacity of the announcement queue to the actor.
const QUEUE_CAPACITY: usize = 256;
/// The maximum number of writes held while awaiting their event: those that were queued, and those already in flight
/// before them.
const MAX_PENDING: usize = 2 * QUEUE_CAPACITY;
/// Larger values are not held. Writes that never commit stay here for a while, and must not let a client exhaust
/// memory.
pub(super) const MAX_VALUE_BYTES: usize = 64 << 10;

/// An object being written to the store.
pub(super) struct PendingWrite {
    /// The value sent to the store.
    pub(super) value: Bytes,
    /// The object without its revision and cause.
    pub(super) object: Arc<Stored>,
}

/// The queue of announced writes. It bypasses the writer's mailbox so that an announcement wakes no thread. Only the
/// current writer takes the lock, which lets the queue outlive a restart.
pub(super) type PendingWriteQueue = Arc<Mutex<mpsc::Receiver<PendingWrite>>>;

/// The pending writes known to the cache's writer.
pub(super) struct PendingWrites {
    announcements: PendingWriteQueue,
    by_key: HashMap<Arc<str>, PendingWrite>,
}

pub(super) fn channel() -> (mpsc::Sender<PendingWrite>, PendingWriteQueue) {
    let (sender, announcements) = mpsc::channel(QUEUE_CAPACITY);
    (sender, Arc::new(Mutex::new(announcements)))
}

// === impl PendingWrites ===

impl PendingWrites {
    pub(super) fn new(announcements: PendingWriteQueue) -> Self {
        Self { announcements, by_key: HashMap::default() }
    }

    /// Receives the queued announcements. A write is announced before it is sent, and therefore before its event.
    pub(super) fn drain_queue(&mut self) {
        let mut announcements = self.announcements.lock();
        while let Ok(write) = announcements.try_recv() {
            if self.by_key.len() >= MAX_PENDING {
                self.by_key.clear();
            }
            self.by_key.insert(write.object.key.clone(), write);
        }
    }

    /// Takes the object for an event, if this server wrote it.
    pub(super) fn take(&mut self, kv: &KeyValue, cause: Option<Arc<Cause>>) -> Option<Stored> {
        let key = key_of(kv)?;
        let write = self.by_key.get(key).filter(|write| write.value == kv.value)?;
        let object = codec::at_revision(&write.object, kv.mod_revision, cause);
        self.by_key.remove(key);
        Some(object)
    }

    /// Drops the writes whose event never arrived because another writer won.
    pub(super) fn clear(&mut self) {
        self.drain_queue();
        self.by_key.clear();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_proto::mvccpb::Event;

    use super::*;
    use crate::cache::testing::{codec, synced_cache, wait_for_revision};
    use crate::storage::follow::Feed;

    const KEY: &str = "/registry/configmaps/a/x";

    fn pending_write(value: &Bytes) -> PendingWrite {
        let object = json!({"metadata": {"name": "x", "namespace": "a"}, "data": {"k": "v"}});
        PendingWrite {
            value: value.clone(),
            object: Arc::new(codec().write(KEY, &object, Default::default()).1.unwrap()),
        }
    }

    /// Returns the cached object after each event, given that it was announced as `value`. The values cannot be
    /// decoded, so an object is present only if it came from the announcement.
    async fn cached_after(value: &Bytes, events: &[&Bytes]) -> Vec<Option<Arc<Stored>>> {
        let (cache, feed) = synced_cache(5).await;
        let PendingWrite { value, object } = pending_write(value);
        cache.register_pending_write(value, object);
        let mut found = Vec::new();
        for (revision, value) in (6..).zip(events) {
            let value = Bytes::clone(value);
            let kv = KeyValue { key: KEY.into(), value, mod_revision: revision, ..KeyValue::default() };
            let events = vec![Event { kv: Some(kv), ..Event::default() }];
            feed.send(Feed::Revision { revision, events }).await.unwrap();
            wait_for_revision(&cache, revision).await;
            found.push(cache.get("configmaps", KEY));
        }
        found
    }

    #[tokio::test]
    async fn own_write_is_not_decoded_again() {
        let (announced, other) = (Bytes::from_static(b"ours"), Bytes::from_static(b"not ours"));
        let found = cached_after(&announced, &[&announced, &other, &announced]).await;
        let [Some(found), None, None] = &found[..] else { panic!("{found:?}") };
        assert_eq!((found.revision, &found.value()["metadata"]["resourceVersion"]), (6, &json!("6")));
        assert_eq!(found.value()["data"], json!({"k": "v"}));
    }

    #[tokio::test]
    async fn pending_writes_are_bounded() {
        for (length, is_cached) in [(MAX_VALUE_BYTES, true), (MAX_VALUE_BYTES + 1, false)] {
            let value = Bytes::from(vec![b'x'; length]);
            assert_eq!(cached_after(&value, &[&value]).await[0].is_some(), is_cached, "{length}");
        }
        let (sender, announcements) = channel();
        let mut pending_writes = PendingWrites::new(announcements);
        for i in 0..3 * MAX_PENDING {
            let PendingWrite { value, object } = pending_write(&Bytes::new());
            let object = Arc::new(Stored { key: format!("{KEY}{i}").into(), ..(*object).clone() });
            sender.try_send(PendingWrite { value, object }).unwrap_or_else(|_| panic!("failed to announce write {i}"));
            pending_writes.drain_queue();
            assert!(pending_writes.by_key.len() <= MAX_PENDING);
        }
    }
}
