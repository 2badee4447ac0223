//! Says which failures a control plane survives. No I/O.

use std::collections::BTreeMap;

use serde::Serialize;

/// A machine of the control plane.
#[derive(Debug, Default, Serialize)]
pub struct Machine {
    /// The name of its Node, or its address until it has one.
    pub name: String,
    /// The address of its store member.
    pub address: String,
    /// Its failure domain.
    pub zone: Option<String>,
    /// Whether its API server is ready.
    pub ready: bool,
    /// Whether it has finished joining.
    pub registered: bool,
    /// Whether its store member has a certificate of another CA than this machine's.
    #[serde(skip)]
    pub has_other_keys: bool,
    /// The state of its store member.
    pub store: StoreRole,
    /// How many entries of the log its store member has yet to apply, compared with the most advanced one.
    pub lag: Option<u64>,
}

/// The state of a machine's store member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub enum StoreRole {
    /// It orders the writes.
    Leader,
    /// It votes.
    #[default]
    Follower,
    /// It is catching up, and has no vote yet.
    Learner,
    /// It does not respond.
    Unreachable,
    /// The machine is registered, but the store has no such member.
    Removed,
}

impl StoreRole {
    /// Whether it counts towards the size of the quorum.
    pub(crate) fn votes(self) -> bool {
        !matches!(self, Self::Learner | Self::Removed)
    }
}

/// The further losses that leave the store its quorum.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Tolerance {
    /// How many machines, whichever they are.
    pub(crate) machines: usize,
    /// The zones that are needed for the quorum. Any one of the others can be lost.
    pub(crate) required_zones: Vec<String>,
    /// Whether every machine has a zone.
    #[serde(skip)]
    has_zones: bool,
}

impl Tolerance {
    pub(crate) fn of(machines: &[Machine]) -> Self {
        let quorum = machines.iter().filter(|machine| machine.store.votes()).count() / 2 + 1;
        let ready = machines.iter().filter(|machine| machine.ready).count();
        let mut zones = BTreeMap::<_, usize>::new();
        for machine in machines.iter().filter(|machine| machine.ready) {
            *zones.entry(machine.zone.clone()).or_default() += 1;
        }
        let required = zones.into_iter().filter(|(_, size)| ready - size < quorum).filter_map(|(zone, _)| zone);
        Self {
            machines: ready.saturating_sub(quorum),
            required_zones: required.collect(),
            has_zones: machines.iter().all(|machine| machine.zone.is_some()),
        }
    }

    /// Says which losses are tolerated.
    pub fn describe(&self) -> String {
        let machines = match self.machines {
            0 => return "the loss of no machine".to_owned(),
            1 => "the loss of any 1 machine".to_owned(),
            count => format!("the loss of any {count} machines"),
        };
        match &self.required_zones[..] {
            [] if self.has_zones => format!("{machines}, or of any one zone"),
            [] => machines,
            zones => format!("{machines}, but not of zone {}", zones.join(" or ")),
        }
    }
}

/// A warning if the last machine added nothing.
pub(crate) fn even_count_warning(count: usize) -> Option<String> {
    let message =
        || format!("{count} control plane machines tolerate no more failures than {}; add one more", count - 1);
    (count > 0 && count.is_multiple_of(2)).then(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is the zone of a machine. Capitals are not ready, and `-` has no zone.
    fn describe(zones: &str) -> String {
        let machine = |zone: char| Machine {
            name: String::new(),
            address: String::new(),
            zone: (zone != '-').then(|| zone.to_ascii_lowercase().to_string()),
            ready: !zone.is_uppercase(),
            ..Machine::default()
        };
        Tolerance::of(&Vec::from_iter(zones.chars().map(machine))).describe()
    }

    #[test]
    fn a_majority_must_remain() {
        for (zones, expected) in [
            ("-", "no machine"),
            ("ab", "no machine"),
            ("---", "any 1 machine"),
            ("abc", "any 1 machine, or of any one zone"),
            ("abC", "no machine"),
            ("aab", "any 1 machine, but not of zone a"),
            ("aabb", "any 1 machine, but not of zone a or b"),
            ("aabbc", "any 2 machines, or of any one zone"),
            ("aabbC", "any 1 machine, but not of zone a or b"),
        ] {
            assert_eq!(describe(zones), format!("the loss of {expected}"), "{zones}");
        }
        assert_eq!([1, 2, 3, 4].map(|count| even_count_warning(count).is_some()), [false, true, false, true]);
    }
}
