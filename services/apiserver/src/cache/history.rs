//! A resource's recent events, from which watches resume.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Event;

/// The maximum number of events. They must span the time that a client takes to process a large list. Otherwise the
/// watch that follows the list is too old, and the client lists again.
pub(super) const MAX_EVENTS: usize = 32_768;
/// The maximum total size of their objects.
const MAX_BYTES: usize = 64 << 20;
/// The smallest capacity, as in upstream's watch cache.
const MIN_EVENTS: usize = 100;
/// The total size of the events that an idle resource retains. Upstream has no such limit.
const MAX_EXPIRED_BYTES: usize = 16 << 20;
/// An event expires after this many sweep intervals, which is longer than upstream's 75 s and than the interval between
/// bookmarks.
const RETAINED_SWEEPS: usize = 3;

/// The events after a revision, oldest first.
///
/// As in upstream, an expired event stays until a new one takes its place. A client without bookmarks can therefore
/// resume its watch after a pause of any length.
pub(super) struct History {
    events: VecDeque<Arc<Event>>,
    bytes: usize,
    floor: i64,
    /// The number of events at which a new one replaces the oldest. It follows the rate of events.
    capacity: usize,
    /// The events up to this revision have expired.
    expired: i64,
    /// The newest event's revision at each of the latest sweeps, oldest first.
    sweep_marks: [i64; RETAINED_SWEEPS],
}

impl Default for History {
    fn default() -> Self {
        Self::starting_at(0)
    }
}

impl History {
    /// An empty history, from which a watch may start after `revision`.
    pub(super) fn starting_at(revision: i64) -> Self {
        Self {
            events: VecDeque::new(),
            bytes: 0,
            floor: revision,
            capacity: MIN_EVENTS,
            expired: 0,
            sweep_marks: [0; RETAINED_SWEEPS],
        }
    }

    /// The oldest revision after which a watch may start.
    pub(super) fn oldest_revision(&self) -> i64 {
        self.floor
    }

    pub(super) fn after(&self, revision: i64) -> impl Iterator<Item = &Arc<Event>> {
        self.events.range(self.events.partition_point(|event| event.revision <= revision)..)
    }

    pub(super) fn push(&mut self, event: Arc<Event>) {
        if self.events.len() >= self.capacity {
            self.resize();
        }

        self.bytes += size(&event);
        self.events.push_back(event);
        while self.events.len() > self.capacity || self.bytes > MAX_BYTES {
            self.drop_oldest();
        }
    }

    /// Grows a full history rather than drop a recent event, and shrinks one in which three quarters have expired.
    fn resize(&mut self) {
        let expired_events = self.events.partition_point(|event| event.revision <= self.expired);
        if expired_events == 0 {
            self.capacity = MAX_EVENTS.min(2 * self.capacity);
        } else if 4 * expired_events > 3 * self.events.len() {
            self.capacity = MIN_EVENTS.max(self.capacity / 2);
        }
    }

    /// Ages the events, and limits the memory that the deleted objects of an idle resource hold.
    pub(super) fn sweep(&mut self) {
        let newest = self.events.back().map_or(0, |event| event.revision);
        self.expired = std::mem::replace(&mut self.sweep_marks[0], newest);
        self.sweep_marks.rotate_left(1);

        while self.bytes > MAX_EXPIRED_BYTES && self.events[0].revision <= self.expired {
            self.drop_oldest();
        }
        self.events.shrink_to(2 * self.events.len());
    }

    fn drop_oldest(&mut self) {
        if let Some(oldest) = self.events.pop_front() {
            self.bytes -= size(&oldest);
            self.floor = oldest.revision;
        }
    }
}

/// A deletion holds the object's last version twice: at its own revision, and at that of the deletion.
fn size(event: &Event) -> usize {
    event.object.body.len() * if event.deleted { 2 } else { 1 }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cache::testing::{codec, stored};

    fn push(history: &mut History, revisions: impl Iterator<Item = i64>) {
        for revision in revisions {
            let object = Arc::new(stored("/registry/configmaps/a/x", revision));
            history.push(Arc::new(Event::new(revision, object, None, false)));
        }
    }

    fn expire_all(history: &mut History) {
        (0..=RETAINED_SWEEPS).for_each(|_| history.sweep());
    }

    /// The capacities are those of upstream's `resizeCacheLocked`.
    #[test]
    fn only_new_events_push_out_expired_ones() {
        let mut history = History::default();
        push(&mut history, 1..=500);
        expire_all(&mut history);
        assert!(history.after(0).map(|event| event.revision).eq(1..=500));

        // The burst has raised the capacity to 800.
        push(&mut history, 501..=800);
        assert_eq!(history.oldest_revision(), 0);
        push(&mut history, 801..=801);
        assert_eq!(history.oldest_revision(), 1);

        // Each slow event halves it, down to 100.
        for (revision, retained) in [(802, 400), (803, 200), (804, 100), (805, 100)] {
            expire_all(&mut history);
            push(&mut history, revision..=revision);
            assert_eq!(history.oldest_revision(), revision - retained);
        }
    }

    #[test]
    fn an_idle_resource_retains_a_limited_size() {
        let large = json!({"metadata": {"name": "x", "namespace": "a"}, "data": {"key": "v".repeat(1 << 20)}});
        let object = Arc::new(codec().build("/registry/configmaps/a/x", &large, 1, None));
        let mut history = History::default();
        for revision in 1..=40 {
            history.push(Arc::new(Event::new(revision, object.clone(), None, false)));
        }

        history.sweep();
        assert_eq!(history.oldest_revision(), 0);
        expire_all(&mut history);
        assert_eq!(history.after(0).count(), 15);
    }
}
