//! Which history of the cluster's data a machine has.
//!
//! `recover` and `restore` leave other machines behind that still have the cluster's keys and an earlier history, and
//! could form a quorum of their own. Both commands therefore start a new generation. Machines compare generations when
//! they meet, and one that is superseded stops for good.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddrV4},
    path::PathBuf,
};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use trireme_proto::trireme::agent::v1 as proto;

use super::{StateDir, read_json, write_json};

/// One history of a cluster's data. The default is that of a cluster that was never recovered or restored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    /// Only generations of the same lineage are compared. A copy of a cluster has its own.
    lineage: String,
    number: u64,
    /// Orders generations with the same number.
    id: u64,
    /// The command that started it.
    origin: String,
}

/// The contents of `generation.json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct History {
    /// The machine's generation.
    pub generation: Generation,
    /// The API servers of earlier generations, whose machines have to be told of this one.
    pub former_servers: BTreeSet<SocketAddrV4>,
}

/// A newer generation that this machine has met.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Successor {
    /// That generation.
    pub generation: Generation,
    /// The machine that had it.
    pub address: Ipv4Addr,
}

impl Generation {
    /// A generation that supersedes this one. The number follows the clock, so that it also supersedes those that were
    /// started since a backup was taken, and so the operator's last command wins.
    #[must_use]
    pub fn next(&self, command: &str, now: Timestamp) -> Self {
        Self {
            lineage: self.lineage.clone(),
            number: self.number.saturating_add(1).max(now.as_millisecond().try_into().unwrap_or_default()),
            id: rand::random(),
            origin: format!("{command} at {now:.0}"),
        }
    }

    /// The first generation of a separate cluster, which supersedes no other.
    pub fn of_copy(command: &str, now: Timestamp) -> Self {
        Self { lineage: format!("{:016x}", rand::random::<u64>()), ..Self::default().next(command, now) }
    }

    /// Whether machines of the `other` generation must stop.
    pub fn supersedes(&self, other: &Self) -> bool {
        self.lineage == other.lineage && (self.number, self.id) > (other.number, other.id)
    }
}

impl From<proto::Generation> for Generation {
    fn from(proto::Generation { lineage, number, id, origin, .. }: proto::Generation) -> Self {
        Self { lineage, number, id, origin }
    }
}

impl From<Generation> for proto::Generation {
    fn from(generation: Generation) -> Self {
        let mut message = Self::default();
        message.lineage = generation.lineage;
        message.number = generation.number;
        message.id = generation.id;
        message.origin = generation.origin;
        message
    }
}

impl Successor {
    /// Says why this machine has stopped, and what its operator can do.
    pub fn explain(&self) -> String {
        let Self { generation: Generation { origin, .. }, address } = self;
        format!(
            "this machine belongs to an earlier generation of the cluster, which {origin} has replaced; {address} runs the \
             new one. Its data is unchanged, and `trireme backup FILE --allow-stale` saves it. To make it part of the new \
             cluster, move its state directory aside and join again. To go back to its data instead, run `trireme down` \
             on the new cluster's machines, and then `trireme recover --yes` here"
        )
    }
}

impl StateDir {
    /// The machine's generation, and the machines that it left behind.
    pub fn history(&self) -> anyhow::Result<History> {
        Ok(read_json(&self.root.join("generation.json"))?.unwrap_or_default())
    }

    /// Moves the machine to a generation, and adds to the machines that have to be told of it.
    pub fn enter_generation(
        &self,
        generation: Generation,
        left_behind: impl IntoIterator<Item = SocketAddrV4>,
    ) -> anyhow::Result<()> {
        let mut former_servers = self.history()?.former_servers;
        former_servers.extend(left_behind);
        write_json(&self.root.join("generation.json"), &History { generation, former_servers })
    }

    /// The generation that has superseded this machine's, if it has met one.
    pub fn successor(&self) -> anyhow::Result<Option<Successor>> {
        let own = self.history()?.generation;
        Ok(read_json::<Successor>(&self.successor_file())?.filter(|met| met.generation.supersedes(&own)))
    }

    /// Records the generation of the machine at `address`, which supersedes this machine's.
    pub fn record_successor(&self, generation: Generation, address: Ipv4Addr) -> anyhow::Result<()> {
        write_json(&self.successor_file(), &Successor { generation, address })
    }

    /// A file of its own, so that the agent never overwrites a generation that `recover` has just started.
    fn successor_file(&self) -> PathBuf {
        self.root.join("successor.json")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn the_last_command_wins_and_exactly_one_of_two_generations_survives() {
        let original = Generation::default();
        let recovered_twice = original.next("recover", at(10)).next("recover", at(20));
        let restored_later = original.next("restore", at(30));
        assert!(restored_later.supersedes(&recovered_twice) && recovered_twice.supersedes(&original));
        assert!(restored_later.next("recover", at(-5)).supersedes(&restored_later), "the clock is behind");
        let [a, b] = [(); 2].map(|()| original.next("recover", at(10)));
        assert!(a.supersedes(&b) != b.supersedes(&a) && !a.supersedes(&a));
    }

    #[test]
    fn a_copy_and_its_original_leave_each_other_alone() {
        let original = Generation::default();
        let copy = Generation::of_copy("restore", at(10));
        assert!(!copy.supersedes(&original) && !copy.next("recover", at(20)).supersedes(&original));
        assert!(!original.next("recover", at(30)).supersedes(&copy));
    }

    #[test]
    fn a_machine_stays_superseded_until_it_starts_a_newer_generation() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let newer = Generation::default().next("`trireme recover` on b", at(10));
        state.record_successor(newer.clone(), [192, 0, 2, 2].into()).unwrap();
        let explanation = state.successor().unwrap().unwrap().explain();
        assert!(explanation.contains("`trireme recover` on b at 1970-01-01T00:00:10Z has replaced; 192.0.2.2"));
        state.enter_generation(newer.next("recover", at(0)), []).unwrap();
        assert_eq!(state.successor().unwrap(), None);
    }
}
