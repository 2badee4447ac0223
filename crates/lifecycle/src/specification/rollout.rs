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
    /// The specification that its processes were last planned from.
    #[serde(default)]
    planned: Fields,
    /// The revision that it has failed to apply, and why. It does not try that revision again.
    #[serde(default)]
    pub(super) failure: Option<(u64, String)>,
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
pub struct Lag {
    /// Names the machine, the fields and the remedy.
    pub message: String,
    /// Whether the machine has tried the change.
    pub has_failed: bool,
}

impl Position {
    pub(super) fn new(revision: u64, published: Fields) -> Self {
        Self { revision, planned: published.clone(), published, applying: Fields::new(), failure: None }
    }

    pub(super) fn set_planned(&mut self, planned: Fields) {
        self.planned = planned;
    }

    /// The shared fields whose values in `current` have not reached the processes, as after an edit of `cluster.json`.
    pub(super) fn unapplied(&self, current: &Fields) -> Fields {
        fields::difference(&self.planned, current).into_iter().filter(|(field, _)| fields::is_shared(field)).collect()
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
        // An untried value must neither spread, nor become what a failed change returns to.
        if !position.unapplied(current).is_empty() {
            return step;
        }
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
        position.failure.take_if(|(revision, _)| *revision != rollout.revision);

        let mut missing = rollout.since(position.revision);
        missing.retain(|field, value| fields::value(current, field) != value);
        if missing.is_empty() {
            position.revision = rollout.revision;
            position.failure = None;
            rollout.machines.extend((rollout.revision > 0).then(|| (name.to_owned(), rollout.revision)));
            if rollout.turn.take_if(|machine| machine == name).is_some() {
                rollout.failure = None;
            }
        } else if rollout.turn.get_or_insert_with(|| name.to_owned()) == name {
            rollout.failure.clone_from(&position.failure);
            if position.failure.is_none() {
                position.applying.clone_from(&missing);
                *apply = missing;
            }
        }
        step
    }

    /// The changes after `revision`. Fields of single machines are left out, so that write access to the Secret does not
    /// extend to them.
    fn since(&self, revision: u64) -> Fields {
        let changes =
            self.changes.iter().filter(|(field, (changed, _))| *changed > revision && fields::is_shared(field));
        changes.map(|(field, (_, value))| (field.clone(), value.clone())).collect()
    }

    /// The changes that a machine joins with if its token has `revision`, and its revision then. If one of them has broken
    /// a machine, it waits for its turn like the others.
    pub(super) fn for_joining(&self, revision: u64) -> (Fields, u64) {
        if self.failure.is_some() { (Fields::new(), revision) } else { (self.since(revision), self.revision) }
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    /// The machines that lack a change. `responding` are those whose agents can be reached.
    pub(super) fn lags(&self, registered: &BTreeSet<String>, responding: &BTreeSet<String>) -> Vec<Lag> {
        let turn = self.turn.as_ref().filter(|machine| registered.contains(*machine));
        let lag = |name: &String| {
            let missing = self.since(self.machines.get(name).copied().unwrap_or_default());
            let fields = Some(fields::names(&missing)).filter(|fields| !fields.is_empty())?;
            let failure =
                self.failure.as_ref().filter(|(revision, _)| turn == Some(name) && *revision == self.revision);
            let remove = format!("run `trireme remove {name}` if it is lost for good");
            let state = match (turn, failure, responding.contains(name)) {
                (_, Some((_, reason)), _) => format!(
                    "it failed to apply that, so no other machine does. Revert the change with `trireme config`, or fix the \
                     cause and make the same change on {name}. The error was: {reason}"
                ),
                (Some(turn), _, false) if turn == name => format!(
                    "it stopped responding while it applied that, and the other machines wait for it; start it and its \
                     agent, or {remove}"
                ),
                (_, _, false) => format!("its agent does not respond; start the machine, or {remove}"),
                (Some(turn), ..) if turn == name => {
                    "it is applying that; `trireme status` there has details".to_owned()
                }
                (Some(turn), ..) => format!("it waits for {turn}"),
                (None, ..) => "it applies that once `trireme status` there finds nothing wrong with it".to_owned(),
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
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    const NAMES: [&str; 3] = ["a", "b", "c"];

    struct Machine {
        spec: Fields,
        position: Position,
        /// The changes for which it is restarting its services.
        restarting: Fields,
    }

    impl Machine {
        fn apply(&mut self, changes: Fields) {
            self.spec.extend(changes.clone());
            self.position.planned.extend(changes);
        }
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
                machine.position.failure = Some((self.rollout.revision, "broken".to_owned()));
                return;
            }
            machine.apply(changes);
            let step = self.rollout.next(NAMES[n], &self.registered, &machine.position, &machine.spec);
            self.rollout = step.rollout;
            machine.position = step.position;
            machine.restarting = step.apply;
        }

        fn settle(&mut self) {
            (0..30).for_each(|n| self.step(n % 3));
        }

        fn set(&mut self, n: usize, field: &str, value: impl Into<Value>) {
            self.machines[n].apply([(field.to_owned(), value.into())].into());
        }

        fn lags(&self, responding: &[&str]) -> Vec<Lag> {
            self.rollout.lags(&self.registered, &responding.iter().map(ToString::to_string).collect())
        }

        fn values(&self, field: &str) -> [&Value; 3] {
            self.machines.each_ref().map(|machine| fields::value(&machine.spec, field))
        }
    }

    #[test]
    fn a_machine_joins_with_the_changes_since_its_token_unless_one_has_failed() {
        let changes = [("console".to_owned(), (1, false.into())), ("recorder".to_owned(), (2, false.into()))];
        let mut rollout = Rollout { revision: 2, changes: changes.into(), ..Rollout::default() };
        assert_eq!(rollout.for_joining(1), ([("recorder".to_owned(), false.into())].into(), 2));
        rollout.failure = Some((2, "broken".to_owned()));
        assert_eq!(rollout.for_joining(1), (Fields::new(), 1));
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
                        cluster.machines[n].apply(changes);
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
            assert_eq!(cluster.lags(&NAMES), [], "seed {seed}");
        }
    }

    #[test]
    fn a_change_that_breaks_one_machine_goes_no_further_until_it_is_replaced() {
        let mut cluster = Cluster::new();
        cluster.set(0, "otlp", "bad");
        cluster.settle();
        assert_eq!(cluster.values("otlp").map(Value::as_str), [Some("bad"), None, None]);
        assert_eq!(cluster.machines.each_ref().map(|it| it.position.failure.is_some()), [false, true, false]);
        let lags = cluster.lags(&NAMES);
        assert!(lags[0].has_failed && lags[0].message.starts_with("b lacks the change to otlp"), "{lags:?}");
        assert!(!lags[1].has_failed && lags[1].message.ends_with("it waits for b"), "{lags:?}");

        cluster.set(2, "otlp", "good");
        cluster.settle();
        assert_eq!(cluster.values("otlp"), ["good"; 3]);
    }

    #[test]
    fn a_failed_change_is_not_repeated_while_the_failure_cannot_be_published() {
        let mut cluster = Cluster::new();
        cluster.set(0, "otlp", "bad");
        [0, 1, 1].into_iter().for_each(|n| cluster.step(n));
        let unwritten = cluster.rollout.clone();
        for _ in 0..10 {
            cluster.rollout = unwritten.clone();
            cluster.step(1);
            assert!(cluster.machines[1].restarting.is_empty());
        }
        assert!(unwritten.failure.is_none() && cluster.lags(&NAMES)[0].has_failed);
    }

    #[test]
    fn an_edit_of_the_file_spreads_only_once_it_is_applied() {
        let mut cluster = Cluster::new();
        cluster.machines[0].spec.insert("otlp".to_owned(), "edited".into());
        cluster.set(1, "controllers", 2);
        cluster.settle();
        assert_eq!(cluster.values("otlp").map(Value::as_str), [Some("edited"), None, None]);
        assert_eq!(cluster.values("controllers").map(Value::as_u64), [None, Some(2), Some(2)]);

        cluster.set(0, "otlp", "edited");
        cluster.settle();
        assert_eq!(cluster.values("otlp"), ["edited"; 3]);
        assert_eq!(cluster.values("controllers"), [2; 3]);
    }

    #[test]
    fn a_machine_that_is_off_is_not_said_to_apply_anything() {
        let mut cluster = Cluster::new();
        cluster.set(0, "controllers", 2);
        [0, 1].into_iter().for_each(|n| cluster.step(n));
        assert!(cluster.lags(&NAMES)[0].message.contains("is applying"));
        for (lag, name) in cluster.lags(&["a"]).iter().zip(["b", "c"]) {
            let Lag { message, .. } = lag;
            assert!(
                !message.contains("is applying") && message.contains(&format!("`trireme remove {name}`")),
                "{message}"
            );
            assert_eq!(message.contains("the other machines wait"), name == "b");
        }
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
