//! Restores the order of the bus's messages. No I/O and no clock.
//!
//! A subscriber starts at the revision of its list. It passes in every message, the revisions that it read from the
//! store ([`Sequence::advance`]) and the results of read indexes ([`Sequence::expect`]). The verdicts ensure that every
//! revision is delivered once and in order.

use std::time::Duration;

use tokio::time::Instant;
use trireme_proto::store::v1::BusMessage;

use crate::Head;

/// How long a subscriber may lag a head or a read index before it reads the rest from the store.
pub const MAX_LAG: Duration = Duration::from_millis(100);
/// How long heads may be absent before the subscriber falls back to the store's watch.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(1);

/// A message's position in the store's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position<'a> {
    /// The cluster.
    pub cluster_id: u64,
    /// Changes after a restore. Revisions of different incarnations are not comparable.
    pub incarnation: &'a str,
    /// The publishing leader's term.
    pub term: u64,
    /// The revision.
    pub revision: i64,
    /// The revision before it.
    pub previous: i64,
    /// The message was sent without its events.
    pub headers_only: bool,
}

/// What to do with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Deliver it: it is the next one.
    Deliver,
    /// A duplicate. Drop it: its revision was already delivered.
    Duplicate,
    /// Read and deliver the revisions `from` to `to` inclusive from the store, [`Sequence::advance`] to `to`, and then
    /// submit the message again.
    Gap {
        /// The first missing revision.
        from: i64,
        /// The last missing revision.
        to: i64,
    },
    /// Drop it: it is from a replaced leader.
    StaleTerm,
    /// Drop it, and check whether the store was restored. If so, relist and create a new [`Sequence`].
    OtherIncarnation,
    /// Drop it: it is from another cluster.
    OtherCluster,
}

/// An action that a timeout has made due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// The subscriber has lagged for too long; handle as [`Verdict::Gap`].
    Gap {
        /// The first missing revision.
        from: i64,
        /// The last missing revision.
        to: i64,
    },
    /// The head timeout expired. Follow the store's watch while [`Sequence::is_head_overdue`] is true.
    HeadOverdue,
}

/// The state of one subscriber.
#[derive(Clone, Debug)]
pub struct Sequence {
    cluster_id: u64,
    incarnation: String,
    term: u64,
    delivered: i64,
    /// The oldest target that has not been reached, and when it was set.
    oldest_target: Option<(i64, Instant)>,
    /// The highest target, and when it was set.
    target: (i64, Instant),
    last_head: Instant,
    /// [`Missing::HeadOverdue`] has been reported since the last head.
    timeout_reported: bool,
}

impl Sequence {
    /// Creates the state of a subscriber that has everything up to `revision` of this cluster and incarnation.
    #[must_use]
    pub fn new(cluster_id: u64, incarnation: impl Into<String>, revision: i64, now: Instant) -> Self {
        Self {
            cluster_id,
            incarnation: incarnation.into(),
            term: 0,
            delivered: revision,
            oldest_target: None,
            target: (revision, now),
            last_head: now,
            timeout_reported: false,
        }
    }

    /// The newest revision delivered.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.delivered
    }

    /// The incarnation followed.
    #[must_use]
    pub fn incarnation(&self) -> &str {
        &self.incarnation
    }

    /// Classifies a message. [`Verdict::Deliver`] marks it as delivered.
    pub fn message(&mut self, position: &Position<'_>, now: Instant) -> Verdict {
        if let Some(rejection) = self.check_source(position.cluster_id, position.incarnation, position.term) {
            return rejection;
        }
        if position.revision <= self.delivered {
            return Verdict::Duplicate;
        }
        self.raise_target(position.revision, now);
        if position.headers_only {
            return Verdict::Gap { from: self.delivered + 1, to: position.revision };
        }
        if position.previous > self.delivered {
            return Verdict::Gap { from: self.delivered + 1, to: position.previous };
        }
        self.advance(position.revision);
        Verdict::Deliver
    }

    /// Handles a head. Returns [`Verdict::Duplicate`] if it was accepted, or else why not. Missing revisions become due
    /// only later, since their messages may still be in flight.
    pub fn head(&mut self, head: &Head, now: Instant) -> Verdict {
        if let Some(rejection) = self.check_source(head.cluster_id, &head.incarnation, head.term) {
            return rejection;
        }
        self.last_head = now;
        self.timeout_reported = false;
        self.raise_target(head.revision, now);
        Verdict::Duplicate
    }

    /// Records that a read index showed the store to have this revision.
    pub fn expect(&mut self, revision: i64, now: Instant) {
        self.raise_target(revision, now);
    }

    /// Records that everything up to `revision` was delivered from the store.
    pub fn advance(&mut self, revision: i64) {
        self.delivered = self.delivered.max(revision);
        if self.oldest_target.is_some_and(|(target, _)| target <= self.delivered) {
            self.oldest_target = (self.target.0 > self.delivered).then_some(self.target);
        }
    }

    /// Returns what is due at `now`. A gap is reported again if it persists for another [`MAX_LAG`]; a head timeout is
    /// reported once.
    pub fn due(&mut self, now: Instant) -> Option<Missing> {
        if let Some((_, since)) = self.oldest_target
            && now.duration_since(since) >= MAX_LAG
        {
            let to = self.target.0;
            self.oldest_target = Some((to, now));
            return Some(Missing::Gap { from: self.delivered + 1, to });
        }
        if self.is_head_overdue(now) && !self.timeout_reported {
            self.timeout_reported = true;
            return Some(Missing::HeadOverdue);
        }
        None
    }

    /// The latest time at which to call [`Sequence::due`] if nothing arrives; `None` while only a head can change
    /// anything.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let lag_deadline = self.oldest_target.map(|(_, since)| since + MAX_LAG);
        let head_deadline = (!self.timeout_reported).then(|| self.last_head + HEAD_TIMEOUT);
        lag_deadline.into_iter().chain(head_deadline).min()
    }

    /// Whether no head has arrived for [`HEAD_TIMEOUT`].
    #[must_use]
    pub fn is_head_overdue(&self, now: Instant) -> bool {
        now.duration_since(self.last_head) >= HEAD_TIMEOUT
    }

    fn check_source(&mut self, cluster_id: u64, incarnation: &str, term: u64) -> Option<Verdict> {
        if cluster_id != self.cluster_id {
            return Some(Verdict::OtherCluster);
        }
        if incarnation != self.incarnation {
            return Some(Verdict::OtherIncarnation);
        }
        if term < self.term {
            return Some(Verdict::StaleTerm);
        }
        self.term = term;
        None
    }

    fn raise_target(&mut self, revision: i64, now: Instant) {
        if revision > self.target.0 {
            self.target = (revision, now);
        }
        if self.oldest_target.is_none() && revision > self.delivered {
            self.oldest_target = Some((revision, now));
        }
    }
}

impl<'a> From<&'a BusMessage> for Position<'a> {
    fn from(message: &'a BusMessage) -> Self {
        Self {
            cluster_id: message.cluster_id,
            incarnation: &message.incarnation,
            term: message.term,
            revision: message.revision,
            previous: message.previous_revision,
            headers_only: message.headers_only,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn position_at(term: u64, previous: i64, revision: i64) -> Position<'static> {
        Position { cluster_id: 1, incarnation: "a", term, revision, previous, headers_only: false }
    }

    fn head(term: u64, revision: i64) -> Head {
        Head { cluster_id: 1, incarnation: "a".to_owned(), term, revision }
    }

    fn sequence_at(revision: i64) -> (Sequence, Instant) {
        let now = Instant::now();
        (Sequence::new(1, "a", revision, now), now)
    }

    #[test]
    fn delivers_next_revision_and_drops_old_ones() {
        let (mut seq, now) = sequence_at(10);
        assert_eq!(seq.message(&position_at(1, 8, 9), now), Verdict::Duplicate);
        assert_eq!(seq.message(&position_at(1, 10, 11), now), Verdict::Deliver);
        assert_eq!(seq.message(&position_at(1, 10, 11), now), Verdict::Duplicate);
        // Revisions need not be consecutive; only the previous revision matters.
        assert_eq!(seq.message(&position_at(1, 11, 15), now), Verdict::Deliver);
        assert_eq!(seq.revision(), 15);
    }

    #[test]
    fn a_gap_is_read_from_the_store() {
        let (mut seq, now) = sequence_at(10);
        assert_eq!(seq.message(&position_at(1, 12, 13), now), Verdict::Gap { from: 11, to: 12 });
        seq.advance(12);
        assert_eq!(seq.message(&position_at(1, 12, 13), now), Verdict::Deliver);
        // The overtaken message arrives too late.
        assert_eq!(seq.message(&position_at(1, 11, 12), now), Verdict::Duplicate);
    }

    #[test]
    fn a_message_without_events_is_a_gap() {
        let (mut seq, now) = sequence_at(10);
        let large = Position { headers_only: true, ..position_at(1, 10, 11) };
        assert_eq!(seq.message(&large, now), Verdict::Gap { from: 11, to: 11 });
        seq.advance(11);
        assert_eq!(seq.message(&large, now), Verdict::Duplicate);
    }

    #[test]
    fn lower_terms_other_incarnations_and_other_clusters_are_dropped() {
        let (mut seq, now) = sequence_at(10);
        assert_eq!(seq.head(&head(3, 10), now), Verdict::Duplicate);
        assert_eq!(seq.message(&position_at(2, 10, 11), now), Verdict::StaleTerm);
        assert_eq!(seq.head(&head(2, 99), now), Verdict::StaleTerm);
        assert_eq!(
            seq.message(&Position { incarnation: "b", ..position_at(9, 10, 11) }, now),
            Verdict::OtherIncarnation
        );
        assert_eq!(seq.message(&Position { cluster_id: 2, ..position_at(9, 10, 11) }, now), Verdict::OtherCluster);
        // None of them moved the term or the target.
        assert_eq!(seq.message(&position_at(3, 10, 11), now), Verdict::Deliver);
        assert_eq!(seq.due(now + MAX_LAG), None);
    }

    #[test]
    fn lagging_behind_a_head_becomes_a_gap() {
        let (mut seq, now) = sequence_at(10);
        seq.head(&head(1, 12), now);
        assert_eq!(seq.due(now + MAX_LAG / 2), None);
        assert_eq!(seq.deadline(), Some(now + MAX_LAG));
        // A newer head does not postpone it.
        seq.head(&head(1, 14), now + MAX_LAG / 2);
        assert_eq!(seq.due(now + MAX_LAG), Some(Missing::Gap { from: 11, to: 14 }));
        assert_eq!(seq.due(now + MAX_LAG), None);
        seq.advance(14);
        assert_eq!(seq.due(now + 3 * MAX_LAG), None);
    }

    #[test]
    fn catching_up_in_time_is_not_a_gap() {
        let (mut seq, now) = sequence_at(10);
        seq.head(&head(1, 11), now);
        seq.head(&head(1, 12), now + MAX_LAG / 2);
        assert_eq!(seq.message(&position_at(1, 10, 11), now + MAX_LAG / 2), Verdict::Deliver);
        // The timer for 12 started only with its own head.
        assert_eq!(seq.due(now + MAX_LAG), None);
        assert_eq!(seq.deadline(), Some(now + MAX_LAG / 2 + MAX_LAG));
        assert_eq!(seq.message(&position_at(1, 11, 12), now + MAX_LAG), Verdict::Deliver);
        assert_eq!(seq.deadline(), Some(now + MAX_LAG / 2 + HEAD_TIMEOUT));
    }

    #[test]
    fn a_read_index_raises_the_target_but_does_not_reset_the_head_timeout() {
        let (mut seq, now) = sequence_at(10);
        seq.expect(11, now);
        assert_eq!(seq.due(now + MAX_LAG), Some(Missing::Gap { from: 11, to: 11 }));
        seq.advance(11);
        assert_eq!(seq.due(now + HEAD_TIMEOUT), Some(Missing::HeadOverdue));
        assert_eq!(seq.due(now + 2 * HEAD_TIMEOUT), None);
        assert_eq!(seq.deadline(), None);
        seq.head(&head(1, 11), now + 3 * HEAD_TIMEOUT);
        assert!(!seq.is_head_overdue(now + 3 * HEAD_TIMEOUT));
        assert_eq!(seq.due(now + 4 * HEAD_TIMEOUT), Some(Missing::HeadOverdue));
    }

    /// What the network does with one message.
    #[derive(Clone, Debug)]
    enum Delivery {
        Arrives,
        Lost,
        Duplicated,
        Late(usize),
    }

    fn delivery() -> impl Strategy<Value = Delivery> {
        prop_oneof![
            4 => Just(Delivery::Arrives),
            1 => Just(Delivery::Lost),
            1 => Just(Delivery::Duplicated),
            1 => (1usize..6).prop_map(Delivery::Late),
        ]
    }

    proptest! {
        /// Despite lost, duplicated or late messages, each revision is delivered once and in order, and all are
        /// delivered after a head.
        #[test]
        fn delivers_each_revision_once_and_in_order(
            steps in prop::collection::vec((1i64..4, delivery(), any::<bool>(), 0u64..2), 1..60),
        ) {
            // The store's history: revisions with gaps, in rising terms.
            let mut history = Vec::new();
            let (mut revision, mut term) = (10, 1);
            let mut arrivals: Vec<(usize, Position<'static>)> = Vec::new();
            for (index, (jump, delivery, headers_only, term_increment)) in steps.iter().enumerate() {
                let previous = revision;
                revision += jump;
                term += term_increment;
                history.push(revision);
                let position = Position { headers_only: *headers_only, ..position_at(term, previous, revision) };
                match delivery {
                    Delivery::Arrives => arrivals.push((index, position)),
                    Delivery::Lost => {}
                    Delivery::Duplicated => arrivals.extend([(index, position), (index + 3, position)]),
                    Delivery::Late(by) => arrivals.push((index + by, position)),
                }
            }
            arrivals.sort_by_key(|(when, _)| *when);

            let (mut seq, now) = sequence_at(10);
            let mut delivered = Vec::new();
            let read = |seq: &mut Sequence, delivered: &mut Vec<i64>, from: i64, to: i64| {
                delivered.extend(history.iter().copied().filter(|r| (from..=to).contains(r)));
                seq.advance(to);
            };
            for (_, position) in arrivals {
                loop {
                    match seq.message(&position, now) {
                        Verdict::Deliver => { delivered.push(position.revision); break }
                        Verdict::Gap { from, to } => read(&mut seq, &mut delivered, from, to),
                        Verdict::Duplicate | Verdict::StaleTerm => break,
                        other => panic!("{other:?}"),
                    }
                }
            }
            seq.head(&head(term, revision), now);
            if let Some(Missing::Gap { from, to }) = seq.due(now + MAX_LAG) {
                read(&mut seq, &mut delivered, from, to);
            }
            prop_assert_eq!(delivered, history);
        }
    }
}
