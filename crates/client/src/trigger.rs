//! Why a key was queued, and which span is the parent of its reconciliation.

use std::collections::VecDeque;
use std::time::Duration;

use trireme_telemetry::{Cause, Parent, TraceParent};

/// The number of causes kept per key. The newest are kept.
const MAX_CAUSES: usize = 16;

/// The merged causes that queued a key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Triggers {
    causes: Vec<Cause>,
}

impl From<Cause> for Triggers {
    fn from(cause: Cause) -> Self {
        Self { causes: if cause.is_empty() { Vec::new() } else { vec![cause] } }
    }
}

impl Triggers {
    /// The causes, oldest first.
    #[must_use]
    pub fn causes(&self) -> &[Cause] {
        &self.causes
    }

    /// Adds the causes of another trigger.
    pub fn merge(&mut self, other: Triggers) {
        for cause in other.causes {
            if !self.causes.contains(&cause) {
                self.causes.push(cause);
            }
        }
        if self.causes.len() > MAX_CAUSES {
            self.causes.sort_by_key(latest_time);
            self.causes.drain(..self.causes.len() - MAX_CAUSES);
        }
    }

    /// Only the newest cause, and not as an intent, for a delayed requeue.
    #[must_use]
    pub fn for_requeue(&self) -> Triggers {
        let newest = self.causes.iter().filter(|c| c.cause.is_some()).max_by_key(|c| c.cause_time);
        match newest {
            Some(cause) => Triggers { causes: vec![Cause { intent: None, intent_time: 0, ..*cause }] },
            None => Triggers::default(),
        }
    }
}

fn latest_time(cause: &Cause) -> i64 {
    cause.cause_time.max(cause.intent_time)
}

/// The intents that a key has already been reconciled for, newest last.
#[derive(Debug, Clone, Default)]
pub struct HandledIntents {
    intents: VecDeque<TraceParent>,
}

impl HandledIntents {
    /// Records the intents of these triggers as handled.
    pub fn record(&mut self, triggers: &Triggers) {
        for intent in triggers.causes.iter().filter_map(|c| c.intent) {
            if !self.intents.contains(&intent) {
                self.intents.push_back(intent);
            }
        }
        while self.intents.len() > MAX_CAUSES {
            self.intents.pop_front();
        }
    }
}

/// Chooses a reconciliation's parent span: the newest intent that the key has not reacted to, or else the newest cause.
/// The other causes become links. If it is older than `window` at `now` (nanoseconds since the epoch), the span is a
/// root with links.
#[must_use]
pub fn parent(triggers: &Triggers, handled: &HandledIntents, now: i64, window: Duration) -> (Parent, Vec<TraceParent>) {
    let oldest = now.saturating_sub(i64::try_from(window.as_nanos()).unwrap_or(i64::MAX));
    let intent = triggers
        .causes
        .iter()
        .filter_map(|c| Some((c.intent_time, c.intent?)))
        .filter(|(time, intent)| *time >= oldest && !handled.intents.contains(intent))
        .max_by_key(|(time, _)| *time);
    let cause = || {
        let candidates = triggers.causes.iter().filter_map(|c| Some((c.cause_time, c.cause?)));
        candidates.filter(|(time, _)| *time >= oldest).max_by_key(|(time, _)| *time)
    };
    let chosen = intent.or_else(cause).map(|(_, parent)| parent);
    let mut links: Vec<TraceParent> = Vec::new();
    for link in triggers.causes.iter().filter_map(|c| c.cause.or(c.intent)) {
        if Some(link) != chosen && !links.contains(&link) {
            links.push(link);
        }
    }
    (chosen.into(), links)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;
    const WINDOW: Duration = Duration::from_secs(600);

    fn span(id: u8) -> TraceParent {
        TraceParent::new([id; 16], [id; 8], true).unwrap()
    }

    fn intent_write(id: u8, time: i64) -> Cause {
        Cause::intent(span(id), time * SECOND)
    }

    fn status_write(id: u8, time: i64, base: Cause) -> Cause {
        Cause { cause: Some(span(id)), cause_time: time * SECOND, ..base }
    }

    fn triggers(causes: &[Cause]) -> Triggers {
        let mut triggers = Triggers::default();
        causes.iter().for_each(|c| triggers.merge((*c).into()));
        triggers
    }

    #[test]
    fn prefers_the_newest_unhandled_intent() {
        let pending =
            triggers(&[intent_write(1, 1000), intent_write(2, 1002), status_write(3, 1005, intent_write(1, 1000))]);
        let (parent, links) = super::parent(&pending, &HandledIntents::default(), 1010 * SECOND, WINDOW);
        assert_eq!(parent, Parent::Remote(span(2)));
        assert_eq!(links, [span(1), span(3)]);
    }

    #[test]
    fn falls_back_to_the_newest_cause() {
        let mut handled = HandledIntents::default();
        handled.record(&triggers(&[intent_write(1, 1000)]));
        let pending =
            triggers(&[status_write(3, 1005, intent_write(1, 1000)), status_write(4, 1006, intent_write(1, 1000))]);
        let (parent, links) = super::parent(&pending, &handled, 1010 * SECOND, WINDOW);
        assert_eq!(parent, Parent::Remote(span(4)));
        assert_eq!(links, [span(3)]);
    }

    #[test]
    fn an_old_cause_is_only_linked() {
        let pending = triggers(&[intent_write(1, 1000)]);
        let (parent, links) = super::parent(&pending, &HandledIntents::default(), 2000 * SECOND, WINDOW);
        assert_eq!(parent, Parent::Root);
        assert_eq!(links, [span(1)]);
    }

    #[test]
    fn no_cause_starts_a_root_span() {
        let (parent, links) = super::parent(&Triggers::default(), &HandledIntents::default(), 0, WINDOW);
        assert_eq!((parent, links.len()), (Parent::Root, 0));
    }

    #[test]
    fn merging_keeps_the_newest_causes() {
        let causes: Vec<Cause> = (1..=40).map(|i| intent_write(i, i64::from(i))).collect();
        let merged = triggers(&causes);
        assert_eq!(merged.causes().len(), MAX_CAUSES);
        assert_eq!(merged.causes().last(), Some(&intent_write(40, 40)));
    }
}
