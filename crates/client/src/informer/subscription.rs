//! The queue of changes between an informer and one subscriber.
//!
//! The informer never waits. A subscriber that keeps up sees every version. Beyond [`COALESCE_THRESHOLD`] queued
//! events, only the net change of each object is kept, as after a relist, which bounds the memory of a stalled
//! subscriber.
//!
//! A subscriber that wants only new events reads the informer's store, which is ahead of its queue. An object may have
//! changed back, or been created and deleted, without leaving a net change, so that subscriber is notified when events
//! were merged.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::mpsc::error::TryRecvError;

use super::erased::{AnyEvent, Downcast};
use super::event::{Change, Event};

/// The number of events that are queued before they are merged.
const COALESCE_THRESHOLD: usize = 4096;

/// The capacity that the queue retains when it is empty.
const IDLE_CAPACITY: usize = 16;

/// An informer's changes, in order. Dropping it unsubscribes.
pub struct Subscription<K> {
    pub(super) receiver: Receiver,
    pub(super) downcast: Downcast<K>,
}

/// A [`Subscription`] without the type of its objects.
pub(crate) struct Receiver {
    shared: Arc<Shared>,
}

/// The informer's end of a subscription.
pub(super) struct Subscriber {
    /// For a subscriber to new events only: notified when events were merged.
    missed: Option<Arc<Notify>>,
    shared: Arc<Shared>,
}

struct Shared {
    pending: Mutex<Pending>,
    notify: Notify,
}

struct Pending {
    events: VecDeque<AnyEvent>,
    /// At this length, the events are merged.
    coalesce_at: usize,
    /// The informer has stopped.
    closed: bool,
    /// The [`Receiver`] has been dropped.
    unsubscribed: bool,
}

/// Creates both ends. `missed` is set for a subscriber that wants only new events.
pub(super) fn pair(missed: Option<Arc<Notify>>) -> (Subscriber, Receiver) {
    let pending =
        Pending { events: VecDeque::new(), coalesce_at: COALESCE_THRESHOLD, closed: false, unsubscribed: false };
    let shared = Arc::new(Shared { pending: Mutex::new(pending), notify: Notify::new() });
    (Subscriber { missed, shared: shared.clone() }, Receiver { shared })
}

impl<K> Subscription<K> {
    /// The next change, or `None` once the informer has stopped. Cancel safe.
    pub async fn recv(&mut self) -> Option<Event<K>> {
        Some(self.downcast.event(self.receiver.recv().await?))
    }

    /// The changes as a stream, which ends when the informer stops.
    pub fn into_stream(self) -> impl Stream<Item = Event<K>> {
        let Self { receiver, downcast } = self;
        receiver.into_stream().map(move |event| downcast.event(event))
    }

    /// The next change, without waiting.
    ///
    /// # Errors
    /// The queue is empty or closed.
    pub fn try_recv(&mut self) -> Result<Event<K>, TryRecvError> {
        Ok(self.downcast.event(self.receiver.try_recv()?))
    }
}

impl<K> std::fmt::Debug for Subscription<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}

impl Receiver {
    async fn recv(&mut self) -> Option<AnyEvent> {
        loop {
            match self.try_recv() {
                Ok(event) => return Some(event),
                Err(TryRecvError::Disconnected) => return None,
                // A notification between the check and the wait leaves a permit.
                Err(TryRecvError::Empty) => self.shared.notify.notified().await,
            }
        }
    }

    pub(crate) fn into_stream(self) -> BoxStream<'static, AnyEvent> {
        stream::unfold(self, |mut this| async move { this.recv().await.map(|event| (event, this)) }).boxed()
    }

    fn try_recv(&mut self) -> Result<AnyEvent, TryRecvError> {
        let mut pending = self.shared.pending.lock();
        match pending.events.pop_front() {
            Some(event) => Ok(event),
            None if pending.closed => Err(TryRecvError::Disconnected),
            None => {
                // Release the memory of a burst.
                pending.events.shrink_to(IDLE_CAPACITY);
                Err(TryRecvError::Empty)
            }
        }
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let mut pending = self.shared.pending.lock();
        pending.unsubscribed = true;
        pending.events = VecDeque::new();
    }
}

impl Subscriber {
    /// Whether the subscriber skips the additions and deletions caused by acquiring or losing a shard.
    pub(super) fn changes_only(&self) -> bool {
        self.missed.is_some()
    }

    /// Whether the subscriber still exists.
    pub(super) fn is_subscribed(&self) -> bool {
        !self.shared.pending.lock().unsubscribed
    }

    /// Queues a change. Returns false if the subscriber has unsubscribed.
    pub(super) fn send(&self, event: AnyEvent) -> bool {
        let mut pending = self.shared.pending.lock();
        if pending.unsubscribed {
            return false;
        }
        pending.events.push_back(event);
        if pending.events.len() >= pending.coalesce_at {
            let before = pending.events.len();
            pending.events = coalesce(std::mem::take(&mut pending.events));
            // Doubling the threshold amortizes the merge.
            pending.coalesce_at = COALESCE_THRESHOLD.max(2 * pending.events.len());
            tracing::debug!(before, after = pending.events.len(), "a subscriber fell behind; coalescing its events");
            if let Some(missed) = &self.missed {
                missed.notify_one();
            }
        }
        drop(pending);
        self.shared.notify.notify_one();
        true
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.shared.pending.lock().closed = true;
        self.shared.notify.notify_one();
    }
}

/// Merges events to their net effect: at most a deletion and an addition per object, each at the position of its latest
/// part.
fn coalesce(events: VecDeque<AnyEvent>) -> VecDeque<AnyEvent> {
    let mut merged: Vec<Option<AnyEvent>> = Vec::with_capacity(events.len());
    let mut positions = HashMap::new();
    for mut event in events {
        let key = event.change.object().object_key();
        let position: Option<&usize> = positions.get(&key);
        let earlier = position.and_then(|index| merged.get_mut(*index)).and_then(Option::take);
        if let Some(earlier) = earlier {
            match (earlier.change, event.change) {
                // The deletion of an earlier object with this name stays separate.
                (Change::Deleted(old), change @ (Change::Added(_) | Change::Updated { .. })) => {
                    let deletion = Event { change: Change::Deleted(old), ..earlier };
                    if let Some(slot) = positions.get(&key).and_then(|index| merged.get_mut(*index)) {
                        *slot = Some(deletion);
                    }
                    event.change = change;
                }
                // The subscriber never saw it.
                (Change::Added(_), Change::Deleted(_)) => {
                    positions.remove(&key);
                    continue;
                }
                (Change::Added(_), Change::Updated { new, .. }) => event.change = Change::Added(new),
                (Change::Updated { old, .. }, Change::Updated { new, .. }) => {
                    event.change = Change::Updated { old, new }
                }
                (_, change) => event.change = change,
            }
        }
        positions.insert(key, merged.len());
        merged.push(Some(event));
    }
    merged.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use k8s_openapi::api::core::v1::ConfigMap;
    use trireme_telemetry::Cause;

    use super::*;
    use crate::informer::erased::AnyChange;

    fn config_map(name: &str, revision: i64) -> Arc<ConfigMap> {
        let mut config_map = ConfigMap::default();
        config_map.metadata.name = Some(name.to_owned());
        config_map.metadata.resource_version = Some(revision.to_string());
        Arc::new(config_map)
    }

    fn event(change: AnyChange) -> AnyEvent {
        let revision = change.object().object_revision();
        Event { change, cause: Cause::default(), revision, initial: false }
    }

    fn drain(subscription: &mut Receiver) -> Vec<String> {
        let describe = |event: AnyEvent| match event.change {
            Change::Added(new) => format!("+{}@{}", new.object_key().name, new.object_revision()),
            Change::Updated { old, new } => {
                format!("{}@{}-{}", new.object_key().name, old.object_revision(), new.object_revision())
            }
            Change::Deleted(old) => format!("-{}@{}", old.object_key().name, old.object_revision()),
        };
        std::iter::from_fn(|| subscription.try_recv().ok()).map(describe).collect()
    }

    #[test]
    fn a_subscriber_that_keeps_up_sees_every_version() {
        let (sender, mut subscription) = pair(None);
        for revision in 1..100 {
            let change: AnyChange =
                Change::Updated { old: config_map("a", revision), new: config_map("a", revision + 1) };
            assert!(sender.send(event(change)));
        }
        assert_eq!(drain(&mut subscription).len(), 99);
        drop(sender);
        assert_eq!(subscription.try_recv().err(), Some(TryRecvError::Disconnected));
    }

    #[test]
    fn a_stalled_subscriber_gets_net_changes() {
        let (sender, mut subscription) = pair(None);
        sender.send(event(Change::Updated { old: config_map("changes", 1), new: config_map("changes", 2) }));
        sender.send(event(Change::Added(config_map("comes", 3))));
        sender.send(event(Change::Added(config_map("came and went", 4))));
        sender.send(event(Change::Deleted(config_map("came and went", 5))));
        sender.send(event(Change::Deleted(config_map("recreated", 6))));
        sender.send(event(Change::Added(config_map("recreated", 7))));
        sender.send(event(Change::Updated { old: config_map("goes", 7), new: config_map("goes", 8) }));
        sender.send(event(Change::Deleted(config_map("goes", 9))));
        let mut last = 10;
        for _ in 0..100_000 {
            last += 1;
            sender.send(event(Change::Updated {
                old: config_map("changes", last - 1),
                new: config_map("changes", last),
            }));
        }
        assert!(subscription.shared.pending.lock().events.len() <= COALESCE_THRESHOLD);
        for _ in 0..COALESCE_THRESHOLD {
            last += 1;
            sender.send(event(Change::Updated {
                old: config_map("changes", last - 1),
                new: config_map("changes", last),
            }));
        }
        let events = drain(&mut subscription);
        assert_eq!(events[..4], ["+comes@3", "-recreated@6", "+recreated@7", "-goes@9"]);
        assert!(events[4].starts_with("changes@1-"), "{}", events[4]);
        assert!(events.last().unwrap().ends_with(&format!("-{last}")));
    }

    #[tokio::test]
    async fn coalescing_notifies_a_changes_only_subscriber() {
        let missed = Arc::new(Notify::new());
        let (sender, mut subscription) = pair(Some(missed.clone()));
        for revision in 1..COALESCE_THRESHOLD as i64 {
            sender.send(event(Change::Updated { old: config_map("a", revision), new: config_map("a", revision + 1) }));
        }
        assert!(missed.notified().now_or_never().is_none(), "no version was dropped yet");
        sender.send(event(Change::Added(config_map("b", 9999))));
        assert!(missed.notified().now_or_never().is_some());
        assert_eq!(drain(&mut subscription).len(), 2);
    }

    #[test]
    fn sending_fails_after_unsubscribe() {
        let (sender, subscription) = pair(None);
        drop(subscription);
        assert!(!sender.send(event(Change::Added(config_map("a", 1)))));
    }
}
