//! Remembers what each key last reacted to, so that an intent is the parent of only one reconciliation.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::key::ObjectKey;
use crate::wake::{Reacted, Wakes};

/// Up to this many keys are remembered regardless of age.
const MIN_CLEANUP_SIZE: usize = 4096;

/// The recent reactions of each key.
#[derive(Debug)]
pub(super) struct Reactions {
    keys: HashMap<ObjectKey, (Reacted, Instant)>,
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

    pub(super) fn of(&self, key: &ObjectKey) -> Reacted {
        self.keys.get(key).map(|(reacted, _)| reacted.clone()).unwrap_or_default()
    }

    /// Records the causes that the key has reacted to.
    pub(super) fn note(&mut self, key: &ObjectKey, wakes: &Wakes, now: Instant) {
        if wakes.causes().is_empty() {
            return;
        }
        if self.keys.len() >= self.cleanup_size {
            self.keys.retain(|_, (_, at)| now.duration_since(*at) < self.window);
            // Doubling the threshold amortizes the cleanup.
            self.cleanup_size = MIN_CLEANUP_SIZE.max(2 * self.keys.len());
        }
        let entry = self.keys.entry(key.clone()).or_insert_with(|| (Reacted::default(), now));
        entry.0.note(wakes);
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
        let wakes = Wakes::from(Cause::intent(TraceParent::new([1; 16], [1; 8], true).unwrap(), 1));
        let mut sweeps = 0;
        for n in 0..5 * MIN_CLEANUP_SIZE {
            let cleanup_size = reactions.cleanup_size;
            reactions.note(&ObjectKey::new("a", n.to_string()), &wakes, start);
            sweeps += usize::from(reactions.cleanup_size != cleanup_size);
        }
        assert_eq!((reactions.keys.len(), sweeps), (5 * MIN_CLEANUP_SIZE, 3));
        for n in 0..4 * MIN_CLEANUP_SIZE {
            reactions.note(&ObjectKey::new("b", n.to_string()), &wakes, start + window);
        }
        assert!(reactions.keys.len() <= 4 * MIN_CLEANUP_SIZE, "{}", reactions.keys.len());
    }
}
