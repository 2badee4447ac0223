//! Checks that every acknowledged write was seen exactly once and in order, that any other event can stem from a request
//! with an unknown outcome, and that the final state is that of the last write.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail};

/// The outcome of a write, as its writer saw it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WriteOutcome {
    /// Acknowledged at this resourceVersion, with this counter.
    Acknowledged { version: u64, counter: u64 },
    /// Deleted. The response to a deletion does not include its revision.
    Deleted,
    /// The outcome is unknown.
    Unknown,
}

/// An event that the watcher received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ObservedEvent {
    pub(crate) version: u64,
    pub(crate) name: String,
    pub(crate) counter: Option<u64>,
}

pub(crate) fn verify(
    outcomes: &BTreeMap<String, Vec<WriteOutcome>>,
    seen: &[ObservedEvent],
    present: &BTreeMap<String, u64>,
) -> anyhow::Result<()> {
    if let Some([a, b]) = seen.array_windows::<2>().find(|[a, b]| a.version >= b.version) {
        bail!("seen twice or out of order: {a:?}, then {b:?}");
    }
    for (name, outcomes) in outcomes {
        let seen = seen.iter().filter(|s| &s.name == name).map(|s| (s.version, s.counter)).collect();
        verify_object(outcomes, &seen, present.get(name).copied()).context(name.clone())?;
    }
    Ok(())
}

/// Checks one object's history: its writer's outcomes, its watch events and its final state.
fn verify_object(
    outcomes: &[WriteOutcome],
    seen: &BTreeMap<u64, Option<u64>>,
    present: Option<u64>,
) -> anyhow::Result<()> {
    let version = |outcome: &WriteOutcome| {
        if let WriteOutcome::Acknowledged { version, .. } = outcome { Some(*version) } else { None }
    };
    let mut accounted = BTreeSet::new();
    for (at, outcome) in outcomes.iter().enumerate() {
        match outcome {
            WriteOutcome::Acknowledged { version, counter } => {
                let Some(seen) = seen.get(version) else {
                    bail!("acknowledged at {version} and never seen by the watcher")
                };
                if *seen != Some(*counter) {
                    bail!("{counter} was acknowledged at {version}, but the watcher saw {seen:?}");
                }
                accounted.insert(*version);
            }
            WriteOutcome::Deleted => {
                // The deletion happened between the nearest writes with known revisions.
                let before = outcomes[..at].iter().rev().find_map(version).unwrap_or_default();
                let after = outcomes[at..].iter().find_map(version).unwrap_or(u64::MAX);
                let between = seen.range(before + 1..after);
                let Some((version, _)) = between.clone().find(|(v, c)| c.is_none() && !accounted.contains(*v)) else {
                    bail!("a deletion was acknowledged after {before} and before {after}, and never seen");
                };
                accounted.insert(*version);
            }
            WriteOutcome::Unknown => {}
        }
    }
    let unknown = outcomes.iter().filter(|outcome| **outcome == WriteOutcome::Unknown).count();
    let extra = seen.len() - accounted.len();
    if extra > unknown {
        bail!("the watcher saw {extra} unacknowledged writes, but only {unknown} had an unknown outcome");
    }
    match outcomes.last() {
        Some(WriteOutcome::Acknowledged { counter, version }) if present != Some(*counter) => {
            bail!("acknowledged {counter} at {version}, now {present:?}")
        }
        Some(WriteOutcome::Deleted) if present.is_some() => bail!("the deletion was acknowledged, now {present:?}"),
        _ => Ok(()),
    }
}

/// The checker must detect each kind of violation.
#[cfg(test)]
mod tests {
    use super::*;

    fn seen(version: u64, counter: u64) -> ObservedEvent {
        ObservedEvent { version, name: "a".into(), counter: Some(counter) }
    }

    fn outcomes(versions: &[u64]) -> BTreeMap<String, Vec<WriteOutcome>> {
        let outcomes = versions.iter().map(|v| WriteOutcome::Acknowledged { version: *v, counter: *v }).collect();
        BTreeMap::from([("a".to_owned(), outcomes)])
    }

    #[test]
    fn a_clean_history_passes() {
        let present = BTreeMap::from([("a".to_owned(), 3)]);
        verify(&outcomes(&[2, 3]), &[seen(2, 2), seen(3, 3)], &present).unwrap();
    }

    #[test]
    fn detects_each_kind_of_violation() {
        let present = BTreeMap::from([("a".to_owned(), 3)]);
        assert!(verify(&outcomes(&[2, 3]), &[seen(3, 3)], &present).is_err(), "gap");
        assert!(
            verify(&outcomes(&[2, 3]), &[seen(2, 2), seen(2, 2), seen(3, 3)], &present).is_err(),
            "duplicate event"
        );
        assert!(verify(&outcomes(&[3]), &[seen(2, 2), seen(3, 3)], &present).is_err(), "event without a write");
        assert!(verify(&outcomes(&[2, 3]), &[seen(2, 2), seen(3, 2)], &present).is_err(), "wrong value");
        assert!(verify(&outcomes(&[2, 3]), &[seen(2, 2), seen(3, 3)], &BTreeMap::new()).is_err(), "lost write");
    }

    #[test]
    fn detects_a_lost_deletion() {
        let deleted = |version| ObservedEvent { counter: None, ..seen(version, 0) };
        let outcomes = |outcome: &[WriteOutcome]| BTreeMap::from([("a".to_owned(), outcome.to_vec())]);
        let acknowledged = |version| WriteOutcome::Acknowledged { version, counter: version };
        let last = outcomes(&[acknowledged(2), WriteOutcome::Deleted]);
        verify(&last, &[seen(2, 2), deleted(3)], &BTreeMap::new()).unwrap();
        assert!(verify(&last, &[seen(2, 2)], &BTreeMap::new()).is_err(), "never seen");
        assert!(
            verify(&last, &[seen(2, 2), deleted(3)], &BTreeMap::from([("a".to_owned(), 2)])).is_err(),
            "still exists"
        );
        let between = outcomes(&[acknowledged(2), WriteOutcome::Deleted, acknowledged(5)]);
        let present = BTreeMap::from([("a".to_owned(), 5)]);
        verify(&between, &[seen(2, 2), deleted(3), seen(5, 5)], &present).unwrap();
        assert!(verify(&between, &[seen(2, 2), seen(5, 5), deleted(6)], &present).is_err(), "too late");
        let twice = outcomes(&[acknowledged(2), WriteOutcome::Deleted, WriteOutcome::Unknown, WriteOutcome::Deleted]);
        assert!(verify(&twice, &[seen(2, 2), deleted(3)], &BTreeMap::new()).is_err(), "one of two");
    }
}
