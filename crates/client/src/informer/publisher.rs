//! An informer's output: the current snapshot, its revision and the subscribers. It outlives a restart of the actor.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use trireme_telemetry::{Cause, Hop};

use super::erased::AnyChange;
use super::event::{Change, Event};
use super::shard_revisions::UNSYNCED;
use super::snapshot::Snapshot;
use super::store::Cache;
use super::subscription::Subscriber;
use crate::leases::Holdings;

pub(super) struct Publisher {
    pub(super) store: Arc<Cache>,
    /// The revision up to which everything is in the store.
    pub(super) revision: watch::Sender<i64>,
    /// The shards that have been listed.
    pub(super) synced_shards: watch::Sender<Arc<Holdings>>,
    /// Locked while a snapshot is published, so that a new subscriber sees each change in either its snapshot or its
    /// events.
    subscribers: Mutex<Vec<Subscriber>>,
}

/// A difference between two snapshots.
pub(super) struct Update {
    pub(super) change: AnyChange,
    pub(super) cause: Cause,
    pub(super) revision: i64,
    pub(super) origin: Origin,
}

/// Why an object appeared, changed or disappeared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// It was written.
    Write,
    /// Its shard was acquired or lost.
    Shard,
}

impl Publisher {
    pub(super) fn new(store: Arc<Cache>) -> Self {
        let covered = watch::Sender::new(Arc::new(Holdings::new(1, [])));
        Self { store, revision: watch::Sender::new(UNSYNCED), synced_shards: covered, subscribers: Mutex::default() }
    }

    /// Adds a subscriber, and sends it the existing objects if it wants them.
    pub(super) fn subscribe(&self, subscriber: Subscriber) {
        let mut subscribers = self.subscribers.lock();
        if !subscriber.changes_only() {
            for (_, entry) in self.store.snapshot().iter() {
                let (change, cause) = (Change::Added(entry.object.clone()), entry.cause.after_hop(Hop::Informer));
                subscriber.send(Event { change, cause, revision: entry.revision, initial: true });
            }
        }
        subscribers.push(subscriber);
    }

    /// Replaces the snapshot that readers see, and then sends the subscribers its differences from the previous one.
    pub(super) fn publish(&self, snapshot: &Snapshot, updates: Vec<Update>) {
        if updates.is_empty() {
            return;
        }

        // The snapshot comes first, so that a subscriber that reacts to an event finds its change in the store. The
        // lock keeps a new subscriber from getting a change both in its snapshot and as an event.
        let mut subscribers = self.subscribers.lock();
        self.store.publish(snapshot.clone());

        for Update { change, cause, revision, origin } in updates {
            // An object that appears because its shard was acquired is not new, like those of the first list.
            let initial = origin == Origin::Shard && matches!(change, Change::Added(_));
            let event = Event { change, cause: cause.after_hop(Hop::Informer), revision, initial };

            // Both calls return false for a subscriber that is gone, which removes it.
            subscribers.retain(|subscriber| {
                if origin == Origin::Shard && subscriber.changes_only() {
                    // It wants only writes, and this object has merely moved between workers.
                    subscriber.is_subscribed()
                } else {
                    subscriber.send(event.clone())
                }
            });
        }
    }
}
