//! Tracks the intents that each key has been reconciled for, so that an intent is the parent of only one
//! reconciliation.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::time::Duration;

use tokio::time::Instant;

use crate::key::ObjectKey;
use crate::trigger::{HandledIntents, Triggers};

/// Up to this many keys are remembered regardless of age.
const MIN_CLEANUP_SIZE: usize = 4096;

/// The recent reactions of each key.
#[derive(Debug)]
pub(super) struct Reactions {
    /// By the hash of the key, since the names of long deleted objects would keep the allocator's pages from being
    /// released. A collision only changes the parent of a span.
    keys: HashMap<u64, (HandledIntents, Instant)>,
    /// At this size, entries older than the window are dropped.
    cleanup_size: usize,
    /// An older reaction can no longer be a parent.
    window: Duration,
}

// === impl Reactions ===

impl Reactions {
    pub(super) fn new(window: Duration) -> Self {
        Self { keys: HashMap::new(), cleanup_size: MIN_CLEANUP_SIZE, window }
    }

    pub(super) fn get(&self, key: &ObjectKey) -> HandledIntents {
        self.keys.get(&self.keys.hasher().hash_one(key)).map(|(handled, _)| handled.clone()).unwrap_or_default()
    }

    /// Records the causes that the key has reacted to.
    pub(super) fn record(&mut self, key: &ObjectKey, triggers: &Triggers, now: Instant) {
        if triggers.causes().is_empty() {
            return;
        }
        if self.keys.len() >= self.cleanup_size {
            self.keys.retain(|_, (_, at)| now.duration_since(*at) < self.window);
            // Doubling the threshold amortizes the cleanup.
            self.cleanup_size = MIN_CLEANUP_SIZE.max(2 * self.keys.len());
        }
        let entry =
            self.keys.entry(self.keys.hasher().hash_one(key)).or_insert_with(|| (HandledIntents::default(), now));
        entry.0.record(triggers);
        entry.1 = now;
    }
}

#[cfg(test)]
mod tests {
    use trireme_telemetry::{Cause, TraceParent};

    use super::*;

    #[test]
    fn cleanup_is_amortized_and_drops_old_keys() {
        let window = Duration::from_secs(600);
        let (mut reactions, start) = (Reactions::new(window), Instant::now());
        let triggers = Triggers::from(Cause::intent(TraceParent::new([1; 16], [1; 8], true).unwrap(), 1));
        let mut sweeps = 0;
        for n in 0..5 * MIN_CLEANUP_SIZE {
            let cleanup_size = reactions.cleanup_size;
            reactions.record(&ObjectKey::new("a", n.to_string()), &triggers, start);
            sweeps += usize::from(reactions.cleanup_size != cleanup_size);
        }
        assert_eq!((reactions.keys.len(), sweeps), (5 * MIN_CLEANUP_SIZE, 3));
        for n in 0..4 * MIN_CLEANUP_SIZE {
            reactions.record(&ObjectKey::new("b", n.to_string()), &triggers, start + window);
        }
        assert!(reactions.keys.len() <= 4 * MIN_CLEANUP_SIZE, "{}", reactions.keys.len());
    }
}
