//! A resource's recent events, from which watches resume.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Event;

/// The maximum number of events. They must span the time that a client takes to process a large list. Otherwise the
/// watch that follows the list is too old, and the client lists again.
pub(super) const MAX_EVENTS: usize = 32_768;
/// The maximum total size of their objects.
const MAX_BYTES: usize = 64 << 20;
/// The number and total size of events that are retained regardless of age, as in upstream's watch cache.
const MIN_EVENTS: usize = 100;
const MAX_EXPIRED_BYTES: usize = 4 << 20;
/// Other events are retained for this many sweep intervals, which is longer than upstream's 75 s and than the interval
/// between bookmarks.
const RETAINED_SWEEPS: usize = 3;

/// The events after a revision, oldest first.
#[derive(Default)]
pub(super) struct History {
    events: VecDeque<Arc<Event>>,
    bytes: usize,
    floor: i64,
    /// The newest event's revision at each of the latest sweeps, oldest first.
    sweep_marks: [i64; RETAINED_SWEEPS],
}

impl History {
    /// An empty history, from which a watch may start after `revision`.
    pub(super) fn starting_at(revision: i64) -> Self {
        Self { floor: revision, ..Self::default() }
    }

    /// The oldest revision after which a watch may start.
    pub(super) fn oldest_revision(&self) -> i64 {
        self.floor
    }

    pub(super) fn after(&self, revision: i64) -> impl Iterator<Item = &Arc<Event>> {
        self.events.range(self.events.partition_point(|event| event.revision <= revision)..)
    }

    pub(super) fn push(&mut self, event: Arc<Event>) {
        self.bytes += size(&event);
        self.events.push_back(event);
        while self.events.len() > MAX_EVENTS || self.bytes > MAX_BYTES {
            self.drop_oldest();
        }
    }

    /// Drops old events, so that deleted objects do not stay in memory once a resource is idle.
    pub(super) fn sweep(&mut self) {
        let newest = self.events.back().map_or(0, |event| event.revision);
        let expired = std::mem::replace(&mut self.sweep_marks[0], newest);
        self.sweep_marks.rotate_left(1);
        while (self.events.len() > MIN_EVENTS || self.bytes > MAX_EXPIRED_BYTES) && self.events[0].revision <= expired {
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
    use super::*;
    use crate::cache::testing::stored;

    fn push(history: &mut History, revisions: impl Iterator<Item = i64>) {
        for revision in revisions {
            let object = Arc::new(stored("/registry/configmaps/a/x", revision));
            history.push(Arc::new(Event::new(revision, object, None, false)));
        }
    }

    #[test]
    fn sweep_expires_old_events_but_keeps_the_minimum() {
        let mut history = History::default();
        push(&mut history, 1..=500);
        history.sweep();
        push(&mut history, 501..=1000);
        let floors = [(); 5].map(|()| {
            history.sweep();
            history.oldest_revision()
        });
        assert_eq!(floors, [0, 0, 500, 900, 900]);
        assert!(history.after(900).map(|event| event.revision).eq(901..=1000));
    }
}
