//! Decides how a change reaches the machines of a control plane, one at a time. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::fields::{self, Fields};

/// The changes that any machine has made. It is written only if it is unchanged since it was read.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Rollout {
    revision: u64,
    /// The revision and the value of each field's last change.
    changes: BTreeMap<String, (u64, Value)>,
    /// The revision that each machine has.
    machines: BTreeMap<String, u64>,
    /// The only machine that may restart its services.
    turn: Option<String>,
    /// The revision that this machine has failed to apply, and why.
    failure: Option<(u64, String)>,
}

/// What one machine knows of the rollout.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) revision: u64,
    /// Its specification, without its own changes that it has yet to publish.
    published: Fields,
    /// The changes that it is applying. If that is interrupted, they must not count as its own.
    applying: Fields,
}

/// What a machine does next. It stores the position after it has written the rollout, and before it applies changes.
#[derive(Debug, PartialEq)]
pub(super) struct Step {
    pub(super) rollout: Rollout,
    pub(super) position: Position,
    pub(super) apply: Fields,
}

/// A machine that lacks a change.
#[derive(Debug, PartialEq)]
#[non_exhaustive]
pub struct Lag {
    /// Names the machine, the fields and the remedy.
    pub message: String,
    /// Whether the machine has tried the change.
    pub has_failed: bool,
}

impl Position {
    pub(super) fn new(revision: u64, published: Fields) -> Self {
        Self { revision, published, applying: Fields::new() }
    }
}

impl Rollout {
    /// The next step of the healthy machine `name`, which has the specification `current`.
    pub(super) fn next(
        &self,
        name: &str,
        registered: &BTreeSet<String>,
        position: &Position,
        current: &Fields,
    ) -> Step {
        let mut step = Step { rollout: self.clone(), position: position.clone(), apply: Fields::new() };
        let Step { rollout, position, apply } = &mut step;
        rollout.machines.retain(|machine, _| registered.contains(machine));
        if rollout.turn.take_if(|machine| !registered.contains(machine)).is_some() {
            rollout.failure = None;
        }
        // The Secret was deleted.
        if position.revision > self.revision {
            position.revision = 0;
        }
        let mut own = fields::difference(&position.published, current);
        own.retain(|field, value| fields::is_shared(field) && position.applying.get(field) != Some(value));
        if !own.is_empty() {
            rollout.revision += 1;
            rollout.changes.extend(own.into_iter().map(|(field, value)| (field, (self.revision + 1, value))));
        }
        position.published.clone_from(current);
        position.applying.clear();

        let mut missing = rollout.since(position.revision);
        missing.retain(|field, value| fields::value(current, field) != value);
        if missing.is_empty() {
            position.revision = rollout.revision;
            rollout.machines.extend((rollout.revision > 0).then(|| (name.to_owned(), rollout.revision)));
            if rollout.turn.take_if(|machine| machine == name).is_some() {
                rollout.failure = None;
            }
        } else if rollout.turn.get_or_insert_with(|| name.to_owned()) == name
            && rollout.failure.as_ref().is_none_or(|(revision, _)| *revision != rollout.revision)
        {
            rollout.failure = None;
            position.applying.clone_from(&missing);
            *apply = missing;
        }
        step
    }

    /// Whoever can write the Secret must not reach the fields of single machines.
    fn since(&self, revision: u64) -> Fields {
        let changes =
            self.changes.iter().filter(|(field, (changed, _))| *changed > revision && fields::is_shared(field));
        changes.map(|(field, (_, value))| (field.clone(), value.clone())).collect()
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    /// Records that the machine whose turn it is has failed to apply `revision`.
    pub(super) fn fail(&mut self, name: &str, revision: u64, reason: String) {
        if self.turn.as_deref() == Some(name) {
            self.failure = Some((revision, reason));
        }
    }

    pub(super) fn lags(&self, registered: &BTreeSet<String>) -> Vec<Lag> {
        let turn = self.turn.as_ref().filter(|machine| registered.contains(*machine));
        let lag = |name: &String| {
            let missing = self.since(self.machines.get(name).copied().unwrap_or_default());
            let fields = Some(Vec::from_iter(missing.into_keys()).join(", ")).filter(|fields| !fields.is_empty())?;
            let failure =
                self.failure.as_ref().filter(|(revision, _)| turn == Some(name) && *revision == self.revision);
            let state = match (turn, failure) {
                (_, Some((_, reason))) => format!(
                    "it failed to apply that, so no other machine does. Revert the change with `trireme config`, or fix the \
                     cause and make the same change on {name}. The error was: {reason}"
                ),
                (Some(turn), _) if turn == name => "it is applying that".to_owned(),
                (Some(turn), _) => format!("it waits for {turn}"),
                (None, _) => "it applies that once it is healthy and runs release 0.1.3 or later".to_owned(),
            };
            Some(Lag {
                message: format!("{name} lacks the change to {fields}: {state}"),
                has_failed: failure.is_some(),
            })
        };
        registered.iter().filter_map(lag).collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    const NAMES: [&str; 3] = ["a", "b", "c"];

    struct Machine {
        spec: Fields,
        position: Position,
        /// The changes for which it is restarting its services.
        restarting: Fields,
    }

    struct Cluster {
        rollout: Rollout,
        machines: [Machine; 3],
        registered: BTreeSet<String>,
    }

    impl Cluster {
        fn new() -> Self {
            let machine = |name: &str| {
                let spec = Fields::from([("zone".to_owned(), name.into())]);
                Machine { position: Position::new(0, spec.clone()), spec, restarting: Fields::new() }
            };
            Self {
                rollout: Rollout::default(),
                machines: NAMES.map(machine),
                registered: NAMES.map(str::to_owned).into(),
            }
        }

        /// The value `bad` breaks a machine.
        fn step(&mut self, n: usize) {
            let machine = &mut self.machines[n];
            let changes = std::mem::take(&mut machine.restarting);
            if changes.values().any(|value| value == "bad") {
                let revision = self.rollout.revision;
                return self.rollout.fail(NAMES[n], revision, "broken".to_owned());
            }
            machine.spec.extend(changes);
            let step = self.rollout.next(NAMES[n], &self.registered, &machine.position, &machine.spec);
            self.rollout = step.rollout;
            machine.position = step.position;
            machine.restarting = step.apply;
        }

        fn settle(&mut self) {
            (0..30).for_each(|n| self.step(n % 3));
        }

        fn set(&mut self, n: usize, field: &str, value: impl Into<Value>) {
            self.machines[n].spec.insert(field.to_owned(), value.into());
        }

        fn values(&self, field: &str) -> [&Value; 3] {
            self.machines.each_ref().map(|machine| fields::value(&machine.spec, field))
        }
    }

    #[test]
    fn machines_restart_one_at_a_time_and_end_with_the_same_fields() {
        for seed in 0..300 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut cluster = Cluster::new();
            for value in 0..60 {
                let n = random.random_range(0..3);
                match random.random_range(0..8) {
                    // A change waits for the state directory's lock.
                    0 if cluster.machines[n].restarting.is_empty() => {
                        cluster.set(n, ["controllers", "otlp"][random.random_range(0..2)], value);
                    }
                    // The power fails before or after the specification is written.
                    1 => cluster.machines[n].restarting.clear(),
                    2 => {
                        let changes = std::mem::take(&mut cluster.machines[n].restarting);
                        cluster.machines[n].spec.extend(changes);
                    }
                    _ => cluster.step(n),
                }
                assert!(cluster.machines.iter().filter(|it| !it.restarting.is_empty()).count() <= 1, "seed {seed}");
            }
            cluster.settle();
            for field in ["controllers", "otlp"] {
                let [a, b, c] = cluster.values(field);
                assert!(a == b && b == c, "seed {seed}: {field} is {a}, {b} and {c}");
            }
            assert_eq!(cluster.values("zone"), NAMES);
            assert_eq!(cluster.rollout.lags(&cluster.registered), [], "seed {seed}");
        }
    }

    #[test]
    fn a_change_that_breaks_one_machine_goes_no_further_until_it_is_replaced() {
        let mut cluster = Cluster::new();
        cluster.set(0, "otlp", "bad");
        cluster.settle();
        assert_eq!(cluster.values("otlp").map(Value::as_str), [Some("bad"), None, None]);
        let lags = cluster.rollout.lags(&cluster.registered);
        assert!(lags[0].has_failed && lags[0].message.starts_with("b lacks the change to otlp"), "{lags:?}");
        assert!(!lags[1].has_failed && lags[1].message.ends_with("it waits for b"), "{lags:?}");

        cluster.set(2, "otlp", "good");
        cluster.settle();
        assert_eq!(cluster.values("otlp"), ["good"; 3]);
    }

    #[test]
    fn the_turn_of_a_removed_machine_ends() {
        let mut cluster = Cluster::new();
        cluster.set(0, "controllers", 2);
        [0, 1, 2, 2].into_iter().for_each(|n| cluster.step(n));
        assert!(cluster.values("controllers")[2].is_null());
        cluster.registered.remove("b");
        [2, 2].into_iter().for_each(|n| cluster.step(n));
        assert_eq!(cluster.values("controllers")[2], 2);
    }
}
